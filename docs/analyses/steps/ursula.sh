#!/bin/bash
# Shows that Ursula stops after a torn append on two of three nodes. Run it in an empty directory;
# it needs curl. The argument lists the nodes with a torn append: with `1`, the group recovers.
trap 'kill -9 $(jobs -p); wait 2>/dev/null' EXIT

call() { curl -sLm2 --noproxy '*' -H 'Content-Type: text/plain' "${@:3}" "127.0.0.1:1443$1/$2"; }
await() { local end=$((SECONDS + 90)); until "$@" &>/dev/null; do ((SECONDS < end)) || return; sleep 0.2; done; }
start() {
    for n in 1 2 3; do
        cat >$n.toml <<END
server = { listen = "127.0.0.1:1443$n", admin_listen = "127.0.0.1:1444$n", cluster_id = "lab" }
[raft]
group_count = 1
peers = [$(printf '{ node_id = %s, url = "http://127.0.0.1:1443%s" },' 1 1 2 2 3 3)]
wal = { path = "data$n", fsync = "always" }
END
        ursula server --config $n.toml --node-id $n &>>log$n &
    done
}

start
await call 1 hunt/k -fX PUT && await call 1 hunt/k -fd first || exit
for n in 1 2 3; do await call $n __ursula/ready -f || exit; done
kill -9 $(jobs -p); wait 2>/dev/null

# The size of the file has reached the disk, and the data of an unacknowledged append has not.
for n in ${1-1 2}; do truncate -s +64 data$n/raft-log/core-0/*.seg; done
start
await call 3 hunt/k -fd second && echo 'an append succeeds' || call 3 hunt/k -d second
