# The container image OUT, which `podman load` and `docker load` read: Debian 12 with the package DEB, made without a daemon.
#
# It runs nodes, and tests in jobs. A job has no network, so the image has the guest kit GUESTS.
# VERSION becomes its tag, beside `latest`.
set -eu
work=$(mktemp --directory)
trap 'rm -rf "$work"' EXIT
# Without root, mmdebstrap reads the package as another user.
chmod 755 "$work"
install -m 644 "$DEB" "$work/mvm-ci.deb"
gzip --decompress <"$GUESTS" >"$work/guests.tar"

mmdebstrap --variant=minbase --format=tar \
    --include="$work/mvm-ci.deb" --include=ca-certificates,git,squashfs-tools,systemd-standalone-sysusers \
    --hook-dir=/usr/share/mmdebstrap/hooks/file-mirror-automount \
    --customize-hook='chroot "$1" install -d -m 700 -o mvm-ci -g mvm-ci /var/lib/mvm-ci /var/cache/mvm-ci' \
    --customize-hook='mkdir -p "$1/usr/share/mvm-ci"' \
    --customize-hook="tar-in '$work/guests.tar' /usr/share/mvm-ci" \
    bookworm "$work/layer.tar"

# The node listens for other hosts, so it starts only with MVM_CI_AUTH or MVM_CI_TOKENS.
created=$(date --utc --date="@$SOURCE_DATE_EPOCH" +%Y-%m-%dT%H:%M:%SZ)
layer=$(sha256sum "$work/layer.tar" | cut -d ' ' -f 1)
cat >"$work/config.json" <<END
{
  "architecture": "$DEBIAN_ARCH",
  "os": "linux",
  "created": "$created",
  "config": {
    "User": "mvm-ci",
    "Env": [
      "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
      "MVM_CI_DATA_DIR=/var/lib/mvm-ci",
      "MVM_CI_CACHE=/var/cache/mvm-ci",
      "MVM_CI_LISTEN=0.0.0.0:3020"
    ],
    "Entrypoint": ["mvm-ci"],
    "Cmd": ["serve"],
    "WorkingDir": "/tmp",
    "ExposedPorts": { "3020/tcp": {}, "9000/tcp": {}, "27288/tcp": {} },
    "Volumes": { "/var/lib/mvm-ci": {} }
  },
  "rootfs": { "type": "layers", "diff_ids": ["sha256:$layer"] },
  "history": [{ "created": "$created", "created_by": "cargo xtask package --container" }]
}
END
# A tag has neither ~ nor +.
tag=$(echo "$VERSION" | tr '~+' '--')
cat >"$work/manifest.json" <<END
[{ "Config": "config.json", "RepoTags": ["localhost/mvm-ci:$tag", "localhost/mvm-ci:latest"], "Layers": ["layer.tar"] }]
END
tar --create --file="$OUT" --directory="$work" --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner \
    manifest.json config.json layer.tar
