#!/usr/bin/env bash
# Cargo calls this in rustdoc's place. Set for cargo itself, the variable would cause a rebuild.
RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Z unstable-options --output-format=json --cap-lints=allow
