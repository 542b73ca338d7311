# What the archive and the Debian package have in common, as it lies below /usr: the program, its manual, completions, documents.
#
# PROGRAM is the program as it was built, TREE the folder to fill. cross.sh sets CROSS_*.
set -eu
share=$TREE/share
documents=$share/doc/mvm-ci
bash=$share/bash-completion/completions
zsh=$share/zsh/vendor-completions
fish=$share/fish/vendor_completions.d
mkdir -p "$TREE/bin" "$documents/licences" "$bash" "$zsh" "$fish"

# Symbols are a fifth of it.
"${CROSS_PREFIX-}strip" -o "$TREE/bin/mvm-ci" "$PROGRAM"

${CROSS_RUNNER-} "$PROGRAM" generate man "$share/man/man1"
gzip -9n "$share/man/man1"/*.1

${CROSS_RUNNER-} "$PROGRAM" generate completions "$TREE/completions"
mv "$TREE/completions/mvm-ci.bash" "$bash/mvm-ci"
mv "$TREE/completions/_mvm-ci" "$zsh/"
mv "$TREE/completions/mvm-ci.fish" "$fish/"
rmdir "$TREE/completions"

# In a clone, only tracked files: the scenarios build other projects' programs beside their sources.
list() {
    if [ -e "$sources/.git" ]; then git ls-files -z -- "$@"; else find "$@" ! -type d -print0; fi
}
sources=$PWD
documents=$(realpath "$documents")
list README.md CHANGELOG.md docs scenarios | xargs -0 cp -P --parents -t "$documents"
(cd packaging && list hunt | xargs -0 cp -P --parents -t "$documents")
cp LICENSE-APACHE LICENSE-MIT "$documents/licences/"
python3 packaging/licences.py >"$documents/licences/libraries.txt"
