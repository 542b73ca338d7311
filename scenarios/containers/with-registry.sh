#!/bin/bash
# Usage: with-registry.sh DIR COMMAND...
#
# Serves the images that images/build.sh made in DIR from Debian's registry on loopback, and runs the command with its address in REGISTRY.
set -euo pipefail
built=$(cd "${1:?usage: with-registry.sh DIR COMMAND...}" && pwd)
shift
work=$(mktemp -d)
cat >"$work/config.yml" <<END
version: 0.1
storage: {filesystem: {rootdirectory: "$built/storage"}}
http: {addr: "127.0.0.1:0"}
END
touch "$work/log"
"$built/registry/usr/bin/docker-registry" serve "$work/config.yml" >"$work/log" 2>&1 &
server=$!
trap 'kill "$server" 2>/dev/null; rm -rf "$work"' EXIT
trap 'exit 143' TERM

until REGISTRY=$(grep -Po 'listening on \K127\.0\.0\.1:[0-9]+' "$work/log"); do
    if [ "$SECONDS" -gt 60 ] || ! kill -0 "$server" 2>/dev/null; then
        echo "the registry did not start: $(cat "$work/log")" >&2
        exit 2
    fi
    sleep 0.1
done
for name in etcd redis postgres java; do
    skopeo --insecure-policy copy --quiet --dest-tls-verify=false --dest-no-creds \
        "oci:$built/layout:$name" "docker://$REGISTRY/$name:debian" || exit 2
done

# mvm-ci must pull the images, so it may not ask Docker or Podman for them.
REGISTRY=$REGISTRY MVM_CI_IMAGE_ENGINES='' "$@"
