name: nix

on:
  push:
    branches: [main]
  pull_request:

permissions: {}

concurrency:
  group: nix-${{ github.ref }}
  cancel-in-progress: true

jobs:
  vm-cluster:
    name: Test the cluster on NixOS
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read # to check out the sources
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # It also lets builds use KVM.
      - uses: cachix/install-nix-action@630ae543ea3a38a9a4166f03376c02c50f408342 # v31.11.0
      - name: VM Cluster Tests
        run: nix-build tests/vm-cluster-test.nix
