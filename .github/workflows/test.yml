name: test

on:
  push:
    branches: [main]
  pull_request:
  # For release.yml and site.yml.
  workflow_call:

permissions: {}

concurrency:
  # With the caller's name, so that a call does not cancel the run of the same push.
  group: test-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    name: Test
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read # to check out the sources
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install Rust
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
          rustup default "$version"
      - uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
      - name: Allow KVM
        run: sudo sh packaging/action/open-kvm.sh
      - run: .ci/run
      - name: Check the links of the site
        run: cargo xtask site --no-rustdoc
      - name: Test the action
        # The one that was checked out.
        uses: ./ # zizmor: ignore[self-repository]
        with:
          program: target/debug/mvm-ci
          tests: scenarios/simple-network
