#!/bin/bash
# Starts a sentinel and a Redis server. REDIS_MASTER names the first master; REDIS_ROLE=replica makes this server follow it.
set -eu
if [ $# -gt 0 ]; then exec "$@"; fi

# Redis writes its role into its file, and a sentinel its epoch, so each file is made only once.
create() {
    if [ -e "$1" ]; then return; fi
    printf '%s\n' 'protected-mode no' 'dir /data' "${@:2}" >"$1.new"
    sync "$1.new"
    mv "$1.new" "$1"
}

master=${REDIS_MASTER:-127.0.0.1}
follow=
if [ "${REDIS_ROLE:-}" = replica ]; then follow="replicaof $master 6379"; fi
create redis.conf 'appendonly yes' 'repl-diskless-sync-delay 0' "$follow"
create sentinel.conf 'sentinel resolve-hostnames yes' "sentinel monitor main $master 6379 2" \
    'sentinel down-after-milliseconds main 3000' 'sentinel failover-timeout main 10000'
redis-sentinel /data/sentinel.conf &
exec redis-server /data/redis.conf
