# sh tests/arm64/with-guests.sh COMMAND...
#
# Runs mvm-ci or a test program with emulated arm64 guests, on x86-64 Debian 12.
set -eu
root=$(dirname "$0")/../..
target=$(cd "$root" && realpath -m "${CARGO_TARGET_DIR:-target}")
export ARM64_FILES="$target/arm64"
(cd "$root" && sh packaging/cross.sh sh tests/arm64/kit.sh "$ARM64_FILES")
export MVM_CI_GUESTS="$ARM64_FILES/guests" PATH="$PATH:$target/cross/qemu/usr/bin"
exec "$@"
