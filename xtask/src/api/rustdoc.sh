#!/usr/bin/env bash
# Cargo calls this in rustdoc's place, and gets JSON. `cargo test --doc` hands over libraries that
# are already built, whereas `cargo doc` checks all dependencies again, so both calls are accepted.
arguments=()
for argument; do
    case $argument in
    --test) arguments+=(--out-dir "$XTASK_JSON_DIRECTORY") ;;
    *) arguments+=("$argument") ;;
    esac
done
# Set for cargo itself, the variable would cause a rebuild.
RUSTC_BOOTSTRAP=1 exec rustdoc "${arguments[@]}" -Z unstable-options --output-format=json --cap-lints=allow
