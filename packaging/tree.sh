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

cp -R README.md CHANGELOG.md docs scenarios packaging/hunt "$documents/"
cp LICENSE-APACHE LICENSE-MIT "$documents/licences/"
python3 packaging/licences.py >"$documents/licences/libraries.txt"
