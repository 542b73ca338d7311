#!/bin/sh
# Lets all users open /dev/kvm until the next boot. Run it as root. Tests name another root directory.
set -eu
root=${1-}
[ -e "$root/dev/kvm" ] || exit 0
# This is enough without udev, as in a container.
chmod a+rw "$root/dev/kvm"
[ -e "$root/run/udev/control" ] || exit 0
# Installing a package can make udev apply its rules again, which would revert the mode.
mkdir -p "$root/run/udev/rules.d"
echo 'KERNEL=="kvm", MODE="0666"' >"$root/run/udev/rules.d/99-mvm-ci-kvm.rules"
udevadm control --reload-rules
udevadm trigger --name-match=kvm --settle
