#!/bin/sh
# Builds hiqlite's server into build/VERSION beside this script. Usage: build.sh VERSION
set -eu
version=$1
out=$(cd "$(dirname "$0")" && pwd)/build/$version
# Outside any workspace, or cargo would take the package for a member.
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
trap 'exit 143' TERM
cd "$copy"
# This downloads the source. Each mirror of the registry has a directory of its own.
cargo info "hiqlite@$version"
set -- "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"hiqlite-$version"
cp -r "$1" .
# The published crate lacks two sample files that the server includes.
touch REFERENCE_CONFIG.toml REFERENCE_CONFIG_PROXY.toml
cargo install --path "hiqlite-$version" --features server --locked --force --root "$out"
