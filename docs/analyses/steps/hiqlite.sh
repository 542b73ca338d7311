#!/bin/bash
# Shows two bugs of hiqlite. Run it in an empty directory; it needs curl, and the example's client.
client=$(dirname "$0")/../../../scenarios/hiqlite-workload/client.py
trap 'kill -9 "${pids[@]}" 2>/dev/null' EXIT

await() { for _ in {1..600}; do "$@" &>/dev/null && return; sleep 0.1; done; echo "no luck: $*"; exit 1; }
get() { curl -fsm2 --noproxy '*' -H 'X-API-SECRET: a-secret-of-the-interface' -H 'Accept: application/json' "127.0.0.1:1820$1/$2"; }
start() {
    mkdir -p "data$1/state_machine_cache"; touch "data$1/state_machine_cache/cache_index.meta"
    HQL_DATA_DIR=data$1 hiqlite serve --config-file conf --node-id "$1" -l error &>"log$1" &
    pids[$1]=$!
}
send() { # COUNT OPERATION
    { echo '{"value": {"node": "n", "nodes": {"n": "127.0.0.1:1820'"$leader"'"}}}'; yes "$2" | head -"$1"; } |
        python3 "$client" | tail -1 | grep -q '"ok"'
}
write() { await send "$1" '{"f": "write", "key": "k", "value": 1}'; }
caught_up() { [ "$(get "$1" cluster/metrics/sqlite | grep -o '"last_applied":{[^}]*}[^}]*')" = \
    "$(get "$leader" cluster/metrics/sqlite | grep -o '"last_applied":{[^}]*}[^}]*')" ]; }
new_cluster() {
    mkdir "$1" && cd "$1" || exit
    cat >conf <<END
[hiqlite]
nodes = ['1 127.0.0.1:18101 127.0.0.1:18201', '2 127.0.0.1:18102 127.0.0.1:18202', '3 127.0.0.1:18103 127.0.0.1:18203']
listen_addr_api = "127.0.0.1"
listen_addr_raft = "127.0.0.1"
secret_raft = "a-secret-of-the-raft"
secret_api = "a-secret-of-the-interface"
enc_key_active = "lab"
enc_keys = ["lab/YS1rZXktb2YtdGhlLWxhYi13aXRoLTMyLWxldHRlcnM="]
log_sync = "immediate"
logs_until_snapshot = $2
END
    for n in 1 2 3; do start $n; done
    for n in 1 2 3; do await get $n ready; done
    leader=$(get 1 cluster/metrics/sqlite | grep -oP '"current_leader":\K.')
    follower=$((leader % 3 + 1))
    await send 1 '{"f": "setup"}'
    write 80
    await caught_up $follower
}
client=$(realpath "$client")

echo "Only the first page of a log's last change reaches the disk:"
new_cluster power 10000
wal=$(echo data$follower/logs/*.wal)
cp "$wal" before
write 1
await caught_up $follower
kill -9 "${pids[@]}"; wait 2>/dev/null
dd if=before of="$wal" bs=4096 skip=1 seek=1 conv=notrunc status=none
start $follower
await grep Integrity log$follower
grep Integrity log$follower
kill -9 "${pids[@]}" 2>/dev/null; wait 2>/dev/null

echo 'A follower catches up from a snapshot:'
cd .. && new_cluster snapshot 100
kill -STOP "${pids[follower]}"
write 500
kill -CONT "${pids[follower]}"
stopped() { write 1; grep 'quit RaftCore' log$follower; }
await stopped
stopped
