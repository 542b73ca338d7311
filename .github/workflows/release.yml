# A tag such as v0.1.0 runs the gate and the release suite, and builds the packages. If all succeed,
# it drafts a release, uploads the wheels to PyPI and publishes the release.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions: {}

concurrency:
  group: release
  cancel-in-progress: false

jobs:
  test:
    name: Test
    uses: ./.github/workflows/test.yml # zizmor: ignore[self-repository]
    permissions:
      contents: read # to check out the sources

  full:
    name: Test packaging, installation and upgrades
    uses: ./.github/workflows/full.yml # zizmor: ignore[self-repository]
    with:
      suite: release
    permissions:
      contents: read # to check out the sources

  build:
    name: Build packages for ${{ matrix.arch }}
    strategy:
      matrix:
        arch: [x86_64, aarch64]
    runs-on: ubuntu-24.04
    env:
      ARCH: ${{ matrix.arch }}
    # Programs that are built on Debian 12 run on every newer system.
    container:
      # The build of our container image mounts file systems.
      options: --privileged
      image: rust:1.100.0-bookworm@sha256:ade39a710ef85f3506cffcfec3e8a24ba090badef1dff2fb798f71d878833fea
    timeout-minutes: 90
    permissions:
      contents: read # to check out the sources
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Build
        run: |
          # The checkout belongs to another user than this container's.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup target add "$ARCH-unknown-linux-gnu"
          # A container image needs a host of its own architecture.
          if [ "$ARCH" = "$(uname -m)" ]; then set -- --container; fi
          cargo xtask package --arch "$ARCH" "$@"
          mv target/package/SHA256SUMS "target/package/$ARCH.sums"
      - name: Compare the tag with the version
        run: test -f "target/package/mvm-ci-${GITHUB_REF_NAME#v}-$ARCH-linux.tar.gz"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: packages-${{ matrix.arch }}
          path: target/package/*
          if-no-files-found: error

  draft:
    name: Draft the release
    needs: [test, full, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write # to create a release
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: packages-*
          merge-multiple: true
          path: packages
      - name: Check the packages
        run: cd packages && cat ./*.sums >SHA256SUMS && rm ./*.sums && sha256sum --check SHA256SUMS
      - name: Create a draft with the packages
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes packages/*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}

  pypi:
    name: Upload the wheels to PyPI
    needs: draft
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: pypi
    permissions:
      id-token: write # for trusted publishing
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: packages-*
          merge-multiple: true
          path: packages
      - name: Select the wheels
        run: mkdir dist && mv packages/*.whl dist/
      - uses: pypa/gh-action-pypi-publish@dc37677b2e1c63e2034f94d8a5b11f265b73ba33 # v1.14.2

  publish:
    name: Publish the release
    needs: pypi
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write # to publish the release and move a tag
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          # With all tags.
          fetch-depth: 0
      - name: Publish, and move the major tag
        run: sh .github/publish.sh
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
