# A suite of the full tier, with one build and a job for each part: see CONTRIBUTING.md.
name: full

on:
  schedule:
    - cron: "17 1 * * *"
    - cron: "17 2 * * 0"
  workflow_dispatch:
    inputs:
      suite:
        description: Suite to run
        type: choice
        options: [weekly, nightly, release]
  # For release.yml.
  workflow_call:
    inputs:
      suite:
        type: string
        required: true

permissions: {}

concurrency:
  group: full-${{ inputs.suite || github.event.schedule }}-${{ github.ref }}
  cancel-in-progress: false

# A runner may have as little as 14 GB of disk.
env:
  CARGO_INCREMENTAL: "0"
  MVM_CI_CACHE_GIB: "3"

jobs:
  build:
    name: Build the programs and list the parts
    runs-on: ubuntu-24.04
    # The same image as below, because the parts run the programs that this job builds.
    container: rust:1.100.0-bookworm@sha256:ade39a710ef85f3506cffcfec3e8a24ba090badef1dff2fb798f71d878833fea
    timeout-minutes: 60
    permissions:
      contents: read # to check out the sources
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0
      - name: Prepare
        run: |
          # The checkout belongs to another user than this container's.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      - uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
        # A release does not depend on a cache.
        if: inputs.suite != 'release'
      - name: Build and list
        id: list
        env:
          SUITE: ${{ inputs.suite || (github.event.schedule == '17 2 * * 0' && 'weekly' || 'nightly') }}
        run: |
          if [ "$SUITE" = weekly ]; then
            # In a younger repository, all files are new.
            old=$(git rev-list -1 --first-parent --before='8 days ago' HEAD)
            set -- --analyses-since "${old:-$(git hash-object -t tree /dev/null)}"
          fi
          parts=$(cargo xtask test --full --list --json --suite "$SUITE" "$@")
          printf 'parts<<END\n%s\nEND\n' "$parts" >>"$GITHUB_OUTPUT"
      - run: sh .github/pack-programs.sh
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: programs
          path: programs.tar
          retention-days: 3

  part:
    name: ${{ matrix.part }}
    needs: build
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.build.outputs.parts) }}
    runs-on: ubuntu-24.04
    container:
      # One scenario installs our packages on Debian 12, so they must be built there.
      image: rust:1.100.0-bookworm@sha256:ade39a710ef85f3506cffcfec3e8a24ba090badef1dff2fb798f71d878833fea
      # Machines use /dev/kvm, image builds mount file systems, and killed processes need a parent
      # that reaps them.
      options: --privileged --init
    timeout-minutes: 240
    env:
      PART: ${{ matrix.part }}
    permissions:
      contents: read # to check out the sources
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          # `semver` and the upgrades read the latest release from the history.
          fetch-depth: 0
      - name: Prepare
        run: |
          # The checkout belongs to another user than this container's.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          rustup target add aarch64-unknown-linux-gnu
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: programs
      - run: tar --extract --file programs.tar && rm programs.tar
      - name: Install micromamba, with which the tests install Gitea and Kubernetes
        working-directory: /tmp
        run: |
          curl -fsSL -o micromamba.tar.bz2 https://conda.anaconda.org/conda-forge/linux-64/micromamba-2.9.0-0.tar.bz2
          echo "8761c382127e6363bd9e0a2451aa3ef90d071a79133f736e2f759a3bf13040dd  micromamba.tar.bz2" | sha256sum --check
          tar --extract --file micromamba.tar.bz2 --directory /usr/local bin/micromamba
      - name: Name the logs
        id: logs
        # The name of an artifact cannot contain / or :.
        run: echo "name=logs-$PART" | tr '/:' '__' >>"$GITHUB_OUTPUT"
      - name: Test
        # Enough for the set-up and the longest part, and leaves time to upload the logs.
        timeout-minutes: 220
        run: target/debug/xtask test --full --no-build --part "$PART"
      - name: Upload the logs and reports
        if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ steps.logs.outputs.name }}
          path: |
            target/tests/**/*.log
            target/tests/full/runs/**/report.html
            target/tests/full/runs/**/*.json
            target/tests/full/runs/**/*.jsonl
