#!/bin/bash
# Usage: build.sh DIR
#
# Makes an OCI layout in DIR/layout with the tags etcd, redis, postgres, java and large, and unpacks Debian's registry into DIR/registry.
# Everything comes from the packages of the host's release. They are only unpacked, so this needs no root and starts no service.
set -euo pipefail
umask 022
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "${1:?usage: build.sh DIR}"
out=$(cd "$1" && pwd)
work=$(mktemp -d "$out/partial.XXXXXX")
trap 'rm -rf "$work"' EXIT
trap 'exit 143' TERM
cd "$work"

# The host's package lists may be missing or old.
mkdir -p lists/partial debs
apt=(-o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" -o "APT::Sandbox::User=$(id -un)")
apt-get "${apt[@]}" -qq update

dependencies() {
    LC_ALL=C apt-cache "${apt[@]}" depends "$@" | sed -En 's/^  (Pre)?Depends: ([^<])/\2/p'
}

# Prints the packages and all libraries that they need, except PostgreSQL's large JIT compiler.
with_libraries() {
    local known='' found
    found=$(printf '%s\n' "$@" | sort -u)
    while [ "$found" != "$known" ]; do
        known=$found
        # shellcheck disable=SC2086
        found=$({ echo "$known"; dependencies $known | sed -n '/^libllvm/d; /^z\?lib/p'; } | sort -u)
    done
    echo "$known"
}

# Usage: unpack TREE PACKAGE...
unpack() {
    local tree=$1 folder package
    shift
    mkdir -p "$tree"/usr/{bin,sbin,lib,lib64} "$tree"/etc
    for folder in bin sbin lib lib64; do ln -s "usr/$folder" "$tree/$folder"; done
    (cd debs && apt-get "${apt[@]}" -qq download "$@")
    for package in "$@"; do
        dpkg-deb --fsys-tarfile debs/"$package"_*.deb |
            tar -x -C "$tree" --keep-directory-symlink --no-same-owner --exclude=./usr/share/{doc,man,info,locale}
    done
}

# Usage: image TAG TREE... -- OPTION...
# Each tree becomes a layer whose files belong to root. The options are those of `umoci config`.
image() {
    local name=layout:$1
    shift
    umoci new --image "$name"
    while [ "$1" != -- ]; do
        tar -c -f layer.tar -C "$1" --owner=0 --group=0 --numeric-owner --sort=name .
        umoci raw add-layer --image "$name" layer.tar
        shift
    done
    shift
    umoci config --image "$name" --os linux --architecture "$(dpkg --print-architecture)" "$@"
    echo "made $name"
}

umoci init --layout layout
path=/usr/local/bin:/usr/sbin:/usr/bin

# No shell, no /tmp and no /etc/passwd.
mapfile -t packages < <(with_libraries etcd-server etcd-client)
unpack etcd "${packages[@]}"
image etcd etcd -- --config.env "PATH=$path" --config.cmd etcd --config.exposedports 2379/tcp

mapfile -t packages < <(with_libraries bash coreutils dash grep sed util-linux)
unpack base "${packages[@]}"
ln -sf dash base/usr/bin/sh
mkdir -m 1777 base/tmp
printf '%s\n' root:x:0:0::/root:/bin/bash postgres:x:999:999::/var/lib/postgresql:/bin/bash >base/etc/passwd
printf '%s\n' root:x:0: postgres:x:999: >base/etc/group

# The packages redis-server and redis-sentinel have only links to the program in redis-tools.
mapfile -t packages < <(with_libraries redis-server redis-sentinel redis-tools)
unpack redis "${packages[@]}"
install -D -m 755 "$here/redis.sh" redis/usr/local/bin/entrypoint
image redis base redis -- --config.env "PATH=$path" --config.entrypoint entrypoint \
    --config.volume /data --config.workingdir /data --config.exposedports 6379/tcp --config.exposedports 26379/tcp

version=$(dependencies postgresql | sed -En 's/^postgresql-([0-9]+)$/\1/p')
mapfile -t packages < <(with_libraries "postgresql-$version" "postgresql-client-$version" tzdata)
unpack postgres "${packages[@]}"
rm -rf "postgres/usr/lib/postgresql/$version/lib/"{bitcode,llvmjit*}
install -D -m 755 "$here/postgres.sh" postgres/usr/local/bin/entrypoint
image postgres base postgres -- --config.env "PATH=$path:/usr/lib/postgresql/$version/bin" \
    --config.env PGDATA=/var/lib/postgresql/data --config.volume /var/lib/postgresql/data \
    --config.entrypoint entrypoint --config.cmd postgres --config.stopsignal SIGINT --config.exposedports 5432/tcp

mapfile -t packages < <(with_libraries "$(dependencies default-jre-headless | grep '^openjdk-')")
unpack java "${packages[@]}"
home=$(cd java && find usr/lib/jvm -mindepth 1 -maxdepth 1 -type d -name "java-*")
# Relative links to its settings in /etc let this Java run on the host too, where it compiles the server.
find "java/$home" -type l -lname '/etc/*' | while read -r link; do ln -sfnr "java$(readlink "$link")" "$link"; done
"java/$home/bin/java" -m jdk.compiler/com.sun.tools.javac.Main -d java/app "$here/Starts.java"
image java base java -- --config.env "PATH=$path:/$home/bin" --config.user 1000:1000 --config.workingdir /app \
    --config.entrypoint java --config.cmd Starts --config.exposedports 8080/tcp

# For `cargo xtask bench containers`. Git only brings it to 400 MB of files.
unpack git git
image large base etcd redis postgres java git -- --config.cmd /bin/sh

unpack registry docker-registry
umoci gc --layout layout
rm -rf "$out/layout" "$out/registry"
mv layout registry "$out"
