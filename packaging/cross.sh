# sh packaging/cross.sh COMMAND...
#
# Runs a command on x86-64 Debian with tools for arm64: cargo can build for aarch64-unknown-linux-gnu,
# apt downloads arm64 packages, and $CROSS_RUNNER runs arm64 programs. The packages
# gcc-aarch64-linux-gnu and libc6-dev-arm64-cross must be installed, and that target of rustup. QEMU is
# unpacked into the target folder, because installing it could replace the host's.
set -eu
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}/cross")

# configure_apt NATIVE ALL: apt uses these architectures, and package lists of our own.
configure_apt() {
    mkdir -p "$tools/apt/lists/partial"
    export APT_CONFIG="$tools/apt/$1.conf"
    cat >"$APT_CONFIG" <<END
APT::Architecture "$1";
APT::Architectures "$2";
APT::Sandbox::User "";
Dir::State "$tools/apt";
Dir::State::status "/dev/null";
Dir::Cache "$tools/apt";
END
}

# unpack FOLDER PACKAGE...: the folder gets its name when it is complete.
unpack() (
    folder=$tools/$1
    shift
    rm -rf "$folder.new"
    mkdir "$folder.new"
    cd "$folder.new"
    apt-get download "$@" >&2
    for package in *.deb; do dpkg-deb --extract "$package" .; done
    rm ./*.deb
    mv "$folder.new" "$folder"
)

configure_apt amd64 amd64,arm64
export CROSS_HOST_APT_CONFIG="$APT_CONFIG"
if [ -z "$(find "$tools/apt" -name updated -mtime -1)" ]; then
    # Without this option a network error is a success, and the lists would be missing for a day.
    if apt-get update --error-on=any >&2; then touch "$tools/apt/updated"; fi
fi
[ -d "$tools/qemu" ] || unpack qemu qemu-user-static

configure_apt arm64 arm64
export CROSS_PREFIX=aarch64-linux-gnu- CROSS_RUNNER=qemu-aarch64-static
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER="${CROSS_PREFIX}gcc"
export PATH="$PATH:$tools/qemu/usr/bin" QEMU_LD_PREFIX=/usr/aarch64-linux-gnu
exec "$@"
