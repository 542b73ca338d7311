# shellcheck shell=bash
# The steps of a sandbox in its guest. Arguments: WORKSPACE FUNCTION [ARGUMENT]...
set -eu
workspace=$1
shift

refuse() {
    echo "$1" >&2
    exit 64
}

# OWNER BYTES: removes the shared directory, which no host serves, and unpacks an archive of this
# size from the source disk.
enter() {
    umount -l /.mvm/tmp/shared
    if (($2)); then
        # Given the disk itself, tar would read all of it. With -m, sources are newer than any
        # output in a cache.
        dd if=/dev/vdb bs=64k count=$((($2 + 65535) / 65536)) status=none | tar -x -m -o -C "$workspace" --strip-components=1 ||
            refuse "could not unpack the source; is disk_mib large enough?"
    fi
    [[ $1 == 0:0 ]] || chown -R -h "$1" "$workspace"
}

# DEVICE: mounts a cache's disk, or prints "damaged".
open_cache() {
    mkdir -p "/.mvm/run/$1"
    mount -t ext4 -o noinit_itable "/dev/$1" "/.mvm/run/$1" || echo damaged
}

# DEVICE TARGET OWNER: mounts a subdirectory of the open disk, which hides lost+found from the job.
mount_cache() {
    local place=/.mvm/run/$1 parent=$2 missing=()
    while [[ $parent && ! -e $parent ]]; do
        missing+=("$parent")
        parent=${parent%/*}
    done
    mkdir -p "$place/content" "$2" || refuse "could not create the directory $2 for a cache"
    # An image with another user may have filled it.
    [[ $(stat -c %u:%g "$place/content") == "$3" ]] || chown -R -h "$3" "$place/content"
    ((${#missing[@]} == 0)) || chown "$3" "${missing[@]}"
    mount -o bind "$place/content" "$2" || refuse "could not mount a cache at $2"
}

# DIRECTORY OWNER [PATH TEXT]...: replaces copies in this directory of the workspace by links.
restore_links() {
    local owner=$2
    cd "$workspace/$1"
    while shift 2 && (($#)); do
        [[ -e $1 ]] || continue
        rm -r "./$1"
        ln -s -- "$2" "./$1"
        chown -h "$owner" "./$1"
    done
}

# DIRECTORY: moves the files in this directory of the workspace over the checkout and the caches.
place_inputs() {
    shopt -s nullglob dotglob
    cd "$workspace"
    # Build tools must not take them for older than their sources, or than each other.
    touch "$1"
    find "$1" ! -type l -exec touch -r "$1" {} +
    merge "$1" .
    rm -r "$1"
}

# SOURCE TARGET: a link in the target is replaced, and never followed.
merge() {
    local path target first moved=() replaced=()
    for path in "$1"/*; do
        target=$2/${path##*/}
        if [[ -L $target || ! -d $target ]]; then
            moved+=("$path") replaced+=("$target")
        elif [[ -d $path && ! -L $path ]]; then
            merge "$path" "$target"
        else
            refuse "the artifact \"${target#./}\" of a needed job is a file, but the commit or a cache has a directory there"
        fi
    done
    # The size of a program's arguments is limited.
    for ((first = 0; first < ${#moved[@]}; first += 500)); do
        rm -f "${replaced[@]:first:500}"
        mv "${moved[@]:first:500}" "$2" ||
            refuse "could not put the artifacts of needed jobs into \"$2\"; is cache_mib large enough?"
    done
}

# Lets the image's user open /dev/kvm, or prints "missing".
share_kvm() {
    chmod 666 /dev/kvm || echo missing
}

# PID_FILE: waits for a line of input, and then sends SIGTERM to all processes of the container. It
# must run outside the container, and starts no process, because the job may have left no room.
terminate() {
    local init
    read -r
    until read -r init <"$1"; [[ ${init-} ]]; do
        read -r -t 0.1 || true
    done 2>/dev/null
    # SIGSTKFLT: see TERMINATE_ALL in the agent.
    kill -16 "$init"
}

# DEVICE: makes the file system consistent, and prints "full" if less than half of its blocks or
# inodes is free.
close_cache() {
    local place=/.mvm/run/$1
    sync -f "$place"
    fstrim "$place"
    mount -o remount,ro "/dev/$1" "$place"
    if (($(stat -f -c '%a * 2 < %b || %d * 2 < %c' "$place"))); then
        echo full
    fi
}

# PATTERN...: writes the matches to the source disk as an archive, and prints warnings.
pack() {
    local pattern path matched parent outermost=() IFS=
    local -A paths=()
    shopt -s globstar nullglob dotglob
    cd "$workspace"
    for pattern; do
        matched='' pattern=${pattern#./}
        for path in ./${pattern%/}; do
            [[ -e $path || -L $path ]] || continue
            matched=yes
            cd -P "${path%/*}"
            if [[ $PWD/ == "$workspace"/* ]]; then
                paths[${path%/}]=yes
            else
                echo "the artifact \"${path#./}\" is not kept, because a link leads out of the workspace"
            fi
            cd "$workspace"
        done
        [[ $matched ]] || echo "no file matches the artifact path \"$pattern\""
    done
    # tar recurses into folders, so drop paths below another match.
    for path in "${!paths[@]}"; do
        parent=$path
        while [[ $parent == */* ]]; do
            parent=${parent%/*}
            [[ ${paths[$parent]-} ]] && continue 2
        done
        outermost+=("$path")
    done
    if ((${#outermost[@]})); then
        tar -c -f /dev/vdb "${outermost[@]}"
    else
        head -c 1024 /dev/zero >/dev/vdb
    fi
    sync /dev/vdb
}

"$@"
