# A hunt on four runners of GitHub. Copy this file to .github/workflows, and set OWNER and `tests`.
# See docs/guides/hunt-on-many-hosts.md.
name: hunt

on:
  schedule:
    - cron: "23 1 * * *"
  workflow_dispatch:

permissions: {}

jobs:
  shard:
    strategy:
      # With `true`, the first shard that does not pass stops the others.
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: OWNER/mvm-ci@v0 # zizmor: ignore[unpinned-uses]
        with:
          tests: tests/cluster
          arguments: --for 1h
          shard: auto

  merge:
    needs: shard
    # Also after a shard failed or lost its runner. A skipped job would count as a passed check.
    if: always()
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: OWNER/mvm-ci@v0 # zizmor: ignore[unpinned-uses]
        with:
          merge: true
