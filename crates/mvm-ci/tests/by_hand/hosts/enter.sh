# Usage: unshare --mount sh enter.sh ROOT allowed|denied SUITE
#
# Runs check.sh as a new user of ROOT, with user namespaces allowed or denied.
set -eu
# After a chroot, the kernel would refuse all user namespaces.
mount --rbind "$1" "$1"
cd "$1"
shift
PATH=/usr/local/bin:/usr/bin:/usr/sbin
pivot_root . mnt
cd /
umount --lazy /mnt

chmod -R a+rX /opt/hosts /usr/local/bin
useradd --create-home --home-dir /srv/user user
cd /srv/user
restrict=
if [ "$1" = denied ]; then
    restrict='python3 /opt/hosts/restrict.py'
fi
exec env -i HOME=/srv/user PATH=/usr/local/bin:/usr/bin ${http_proxy:+"http_proxy=$http_proxy"} \
    $restrict setpriv --reuid user --regid user --keep-groups bash /opt/hosts/check.sh "$@"
