#!/usr/bin/env bash
# `cargo test --doc` calls this in rustdoc's place, for one built library at a time. Unless the
# library's JSON is current, it writes a script that produces it, so that these can run in parallel.
set -eu
name=${CARGO_PKG_NAME//-/_}
output=$XTASK_JSON_DIRECTORY/$name
command=("${0%/*}/rustdoc.sh" --out-dir "$XTASK_JSON_DIRECTORY")
for argument; do
    [[ $argument == --test ]] || command+=("$argument")
    [[ $argument != "$name"=*.rlib ]] || library=${argument#*=}
done
stamp=$(stat --format '%n %y' "$library" "$0" "${command[0]}")
if [[ -e $output.json && -e $output.stamp && $(<"$output.stamp") == "$stamp" ]]; then
    exit
fi
{
    # These are for `env!`. Cargo's other variables can hold a registry's token.
    for variable in ${!CARGO_PKG_@} ${!CARGO_MANIFEST_@} ${!OUT_DIR@} ${!MVM_AGENT_@} ${!MVM_STEPPER_@} ${!MVM_VOIDSTAR_@}; do
        declare -p "$variable"
    done
    echo "${command[*]@Q} && echo ${stamp@Q} > ${output@Q}.stamp"
} >"$XTASK_JSON_DIRECTORY/pending/$name"
