# The guest kit: what minimal machines boot on this host, for hosts without apt, with licences and where the sources are.
#
# PROGRAM is mvm-ci. The kit is made in WORK, of links, which the archive replaces by their files.
set -eu
kit=$WORK/guests
# Under CROSS_RUNNER it warns that its watcher is gone, which the host cannot execute.
${CROSS_RUNNER-} "$PROGRAM" generate guests "$kit"

# After a failed download the kit has the host's own program, which may be for another processor.
for name in busybox busybox-static bash-static; do
    # These bytes are e_machine of an ELF file.
    if ! cmp --silent --ignore-initial=18 --bytes=2 "$PROGRAM" "$kit/$name"; then
        echo "could not make the guest kit: $(realpath "$kit/$name") is not for $ARCH" >&2
        exit 1
    fi
done

licences=$kit/licences
mkdir "$licences"
cp /usr/share/common-licenses/GPL-2 /usr/share/common-licenses/GPL-3 /usr/share/common-licenses/LGPL-2.1 "$licences/"
cp /usr/share/doc/bash/copyright "$licences/bash"
cp /usr/share/doc/libc6/copyright "$licences/glibc"

# Each of them says which package it is from.
system=$(. /etc/os-release && echo "$PRETTY_NAME")
kernel=$(grep --text --only-matching --max-count=1 'Linux version .* Debian [^ ]*' "$kit/vmlinux" | sed 's/.* Debian /Linux /')
busybox=$(${CROSS_RUNNER-} "$kit/busybox" | head -n 1)
bash=$(${CROSS_RUNNER-} "$kit/bash-static" --version | head -n 1)
cat >"$kit/README" <<END
The guest kit of mvm-ci: what its minimal machines boot on hosts without apt. docs/install.md says how to use it.

vmlinux and lib/modules   GPL-2     $kernel
busybox, busybox-static   GPL-2     $busybox
bash-static               GPL-3     $bash
in both static programs   LGPL-2.1  the GNU C Library

All are unchanged programs of $system, whose sources are at https://snapshot.debian.org and, on such a host,
come with: apt-get source linux busybox bash glibc
END
