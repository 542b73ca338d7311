# Checks the dependencies against the RustSec database. deny.toml has the settings.
name: advisories

on:
  schedule:
    - cron: "43 4 * * *"
  workflow_dispatch:

permissions: {}

concurrency:
  group: advisories-${{ github.ref }}
  cancel-in-progress: true

jobs:
  advisories:
    name: Advisories (${{ matrix.workspace }})
    strategy:
      fail-fast: false
      matrix:
        # Every folder with a Cargo.lock.
        workspace: [., fuzz, guests]
    runs-on: ubuntu-24.04
    container: rust:1.100.0-bookworm@sha256:ade39a710ef85f3506cffcfec3e8a24ba090badef1dff2fb798f71d878833fea
    timeout-minutes: 30
    permissions:
      contents: read # to check out the sources
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install cargo-deny
        # Cargo verifies the checksum of each crate.
        run: cargo install cargo-deny --locked --version 0.22.3
      - name: Check
        working-directory: ${{ matrix.workspace }}
        run: cargo deny --all-features check advisories
