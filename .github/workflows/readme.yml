# The README's commands in a fresh clone. The gate has another build, and more packages.
name: readme

on:
  schedule:
    - cron: "47 1 * * *"
  workflow_dispatch:

permissions: {}

concurrency:
  group: readme-${{ github.ref }}
  cancel-in-progress: true

jobs:
  readme:
    name: Demo and tests
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100.0-bookworm@sha256:ade39a710ef85f3506cffcfec3e8a24ba090badef1dff2fb798f71d878833fea
      # Killed processes need a parent that reaps them.
      options: --init
    timeout-minutes: 60
    permissions:
      contents: read # to check out the sources
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: cargo xtask demo
      - run: cargo xtask test
      - run: cargo xtask test --quick
