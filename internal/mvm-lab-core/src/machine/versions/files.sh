# Adapts the mounted root of a machine, whose private disk is $disk, to the root in $image.
# Arguments: whether to move the data of Debian packages to the disk; files of other versions.

# A package may create its database when it is installed, as PostgreSQL does. The overlay would mix
# the changed files with those of the next image's database. A folder that is removed and created
# again is opaque: it shows no image's files.
if "$1"; then
    for source in "$image"/var/lib/*; do
        name=${source##*/}
        case $name in apt | dbus | dpkg | misc | pam | shells.state | systemd | ucf) continue ;; esac
        mark=$disk/versions/copying.$name
        if [ -e "$mark" ] || [ ! -e "$disk/layers/var/upper/lib/$name" ]; then
            : >"$mark"
            rm -rf "/var/lib/$name"
            cp -a "$source" "/var/lib/$name"
            sync
            rm "$mark"
        fi
    done
fi
shift
for file; do
    rm -f "$file"
    if [ -e "$image$file" ] || [ -L "$image$file" ]; then cp -a "$image$file" "$file"; fi
done
sync
