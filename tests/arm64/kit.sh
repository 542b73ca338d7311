# sh packaging/cross.sh sh tests/arm64/kit.sh FOLDER
#
# Makes FOLDER/guests, a guest kit with an arm64 agent, FOLDER/redis.tar, an arm64 container image,
# and FOLDER/waiter.
set -eu
folder=$1
kit=$folder/guests
triple=aarch64-unknown-linux-gnu

# unpack FOLDER PACKAGE...
unpack() (
    mkdir -p "$1"
    cd "$1"
    shift
    apt-get download "$@" >&2
    for package in *.deb; do dpkg-deb --extract "$package" .; done
    rm ./*.deb
)

make_kit() (
    kernel=$(apt-cache depends linux-image-cloud-arm64 | sed -n 's/^ *Depends: //p')
    unpack "$kit" $kernel busybox-static bash-static
    cd "$kit"
    mv boot/vmlinuz-* vmlinux
    mv bin/busybox bin/bash-static .
    # The host lacks the libraries of the dynamically linked one.
    ln busybox busybox-static
)

make_image() (
    unpack "$folder/image/root" $(apt-get --simulate --no-install-recommends install redis-server |
        awk '$1 == "Inst" && $2 ~ /^(lib|redis|zlib)/ { print $2 }')
    cd "$folder/image"
    tar -cf layer.tar --owner=0 --group=0 --exclude=./usr/share --exclude=gconv -C root .
    printf '{"architecture":"arm64","os":"linux","config":{},"rootfs":{"type":"layers","diff_ids":["sha256:%.64s"]}}' \
        "$(sha256sum layer.tar)" >config.json
    echo '[{"Config":"config.json","RepoTags":["redis:arm64"],"Layers":["layer.tar"]}]' >manifest.json
    tar -cf redis.tar manifest.json config.json layer.tar
    mv redis.tar ..
)

if [ ! -f "$folder/redis.tar" ]; then
    rm -rf "$kit" "$folder/image"
    make_kit
    make_image
fi

"${CROSS_PREFIX}gcc" -static -o "$folder/waiter" tests/arm64/waits/wait.c

fetch_compiler() (
    export APT_CONFIG="$CROSS_HOST_APT_CONFIG"
    rm -rf "$folder/rust.new"
    unpack "$folder/rust.new" rustc-web libstd-rust-web-dev:arm64 $(apt-cache depends --recurse --important rustc-web |
        grep -E '^(libstd-rust-web|libllvm|libz3|libedit|libxml2|libicu|libbsd)[^:]*$')
    mv "$folder/rust.new" "$folder/rust"
)

# Debian's compiler stands in, unless `rustup target add` has brought the standard library. It is
# older than the workspace requires, so only tests use it.
flags=
if [ ! -d "$(rustc --print target-libdir --target $triple)" ]; then
    [ -d "$folder/rust" ] || fetch_compiler
    export RUSTC="$folder/rust/usr/bin/rustc" LD_LIBRARY_PATH="$folder/rust/usr/lib/x86_64-linux-gnu"
    flags=--ignore-rust-version
fi

# As the build script of mvm-machine-core builds it.
CARGO_ENCODED_RUSTFLAGS=-Ctarget-feature=+crt-static cargo build $flags --profile agent --target $triple \
    --package mvm-agent --bin mvm-agent --no-default-features --features daemon --target-dir "$folder/build"
cp "$folder/build/$triple/agent/mvm-agent" "$kit/"
