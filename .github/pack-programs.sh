#!/bin/sh
# Packs what `xtask test --full --no-build` needs into programs.tar, because an artifact alone loses
# file modes. Paths are compiled into the programs, so unpack it in a checkout with the same path.
set -eu
list=target/tests/programs.json
{
    printf '%s\n' $list target/tmp target/debug/xtask target/debug/mvm-ci
    grep -o '"executable":"[^"]*' $list | cut -d '"' -f 4 | xargs -d '\n' realpath --relative-to=.
} | sort -u | tar --create --file programs.tar --no-recursion --files-from -
