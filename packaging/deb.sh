# The Debian package OUT, of VERSION, for a program for DEBIAN_ARCH that needs GLIBC and QEMU_PACKAGE.
#
# TREE holds what lies below /usr on any system; WORK is a folder to build in.
set -eu
root=$WORK/deb
control=$root/DEBIAN
documents=$root/usr/share/doc/mvm-ci
mkdir -p "$control" "$root/etc/mvm-ci" "$root/usr/lib/systemd/system" "$root/usr/lib/sysusers.d"
cp -R "$TREE/." "$root/usr/"

cp packaging/systemd/*.service "$root/usr/lib/systemd/system/"
cp packaging/systemd/mvm-ci.sysusers "$root/usr/lib/sysusers.d/mvm-ci.conf"
cp packaging/systemd/node.toml packaging/systemd/worker.env "$root/etc/mvm-ci/"
# What an administrator has changed there stays on an upgrade.
printf '/etc/mvm-ci/%s\n' node.toml worker.env >"$control/conffiles"

cp packaging/debian/copyright "$documents/"
cat >"$documents/changelog" <<END
mvm-ci ($VERSION) unstable; urgency=medium

  * What changed is in CHANGELOG.md.

 -- $(sed -n 's/^Maintainer: //p' packaging/debian/control)  $(date --utc --rfc-email --date="@$SOURCE_DATE_EPOCH")
END
gzip -9n "$documents/changelog"

cp packaging/debian/postinst packaging/debian/prerm packaging/debian/postrm "$control/"
chmod -R u+rwX,go+rX,go-w "$root"
# It gets a token.
chmod 600 "$root/etc/mvm-ci/worker.env"
chmod 755 "$control/postinst" "$control/prerm" "$control/postrm"
size=$(du --summarize --apparent-size --block-size=1024 "$root" | cut -f1)
sed "s/@VERSION@/$VERSION/; s/@GLIBC@/$GLIBC/; s/@SIZE@/$size/; s/@ARCH@/$DEBIAN_ARCH/; s/@QEMU@/$QEMU_PACKAGE/" \
    packaging/debian/control >"$control/control"
(cd "$root" && find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum) >"$control/md5sums"
dpkg-deb --build --root-owner-group "$root" "$OUT"
