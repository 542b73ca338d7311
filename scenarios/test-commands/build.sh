#!/bin/sh
# Makes the images `server` and `client` in the OCI layout build/, from the host's BusyBox.
set -eu
umask 022
cd "$(dirname "$0")"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

busybox=$(command -v busybox) || { echo 'install the package busybox' >&2; exit 1; }
install -D "$busybox" "$work/base/bin/busybox"
# With the C library even if BusyBox is static, so that tests can add programs.
for library in $(ldd "$busybox" /bin/sh 2>/dev/null | grep -o '/[^ ]* '); do
    install -D "$library" "$work/base$library"
done
for name in $(busybox --list | grep -vx busybox); do ln -s busybox "$work/base/bin/$name"; done
mkdir -m 1777 "$work/base/tmp" "$work/base/data"
cp common.sh "$work/base"

# Usage: image TAG DIRECTORY PLACE
image() {
    cp -a "$work/base" "$work/$1"
    mkdir -p "$work/$1$3"
    cp -r "$2/." "$work/$1$3"
    tar -cf "$work/layer.tar" -C "$work/$1" --owner=0 --group=0 --sort=name --mtime=@0 .
    umoci new --image "build:$1"
    umoci raw add-layer --image "build:$1" "$work/layer.tar"
}

rm -rf build
umoci init --layout build
image server server /server
image client commands /opt/antithesis/test/v1/log
