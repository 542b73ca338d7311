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
    container: rust:1.95.0-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1
    timeout-minutes: 30
    permissions:
      contents: read # to check out the sources
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install cargo-deny
        # Cargo verifies the checksum of each crate.
        run: cargo install cargo-deny --locked --version 0.19.0
      - name: Check
        working-directory: ${{ matrix.workspace }}
        run: cargo deny --all-features check advisories
