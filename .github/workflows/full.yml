# The full tier of tests, which takes hours: see CONTRIBUTING.md.
name: full

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions: {}

concurrency:
  group: full-${{ github.ref }}
  cancel-in-progress: false

jobs:
  full:
    name: Full tier
    runs-on: ubuntu-24.04
    container:
      # One scenario installs our packages on Debian 12, so they must be built there.
      image: rust:1.95.0-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1
      # Machines use /dev/kvm, image builds mount file systems, and killed processes need a parent that reaps them.
      options: --privileged --init
    timeout-minutes: 360
    # A runner may have as little as 14 GB of disk.
    env:
      CARGO_INCREMENTAL: "0"
      MVM_CI_CACHE_GIB: "3"
    permissions:
      contents: read # to check out the sources
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Prepare
        run: |
          # The checkout belongs to another user than this container's.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          # The tests install Gitea with it.
          curl -fsSL -o /usr/local/bin/micromamba https://github.com/mamba-org/micromamba-releases/releases/download/2.0.5-0/micromamba-linux-64
          chmod +x /usr/local/bin/micromamba
      - name: Test
        # Less than the job's limit, which leaves time to upload the logs.
        timeout-minutes: 345
        run: cargo xtask test --full
      - name: Upload the logs and reports
        if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: logs
          path: |
            target/tests/**/*.log
            target/tests/full/runs/**/report.html
            target/tests/full/runs/**/*.json
            target/tests/full/runs/**/*.jsonl
