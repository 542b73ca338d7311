# The steps of the topology's operations. The argument names a function.
set -e
cd /data/mvm-ci

post() {
    wget -qO- --header 'Content-Type: application/json' "$2" "$3" "http://127.0.0.1:3020/api/v1/$1"
}

# Reports the property $1, which holds if the command after $2 succeeds.
always() {
    message=$1 details=$2
    shift 2
    "$@" && holds=true || holds=false
    printf '{"antithesis_assert":{"message":"%s","assert_type":"always","hit":true,"condition":%s,"details":"%s"}}\n' \
        "$message" $holds "$details" >>"$ANTITHESIS_OUTPUT_DIR/sdk.jsonl"
}

# Prints the key of an earlier job if this node leads: only the leader's copy is acknowledged.
backup() {
    key=$(cat /proc/sys/kernel/random/uuid)
    post jobs --post-data '{"kind":"process","payload":{"script":":"},"idempotency_key":"'$key'"}' >/dev/null
    reply=$(post backups --post-data '{}')
    case $reply in *backup_node_${MVM_TARGET_NUMBER}_*) echo $key ;; esac
}

# Old backups may be removed at any time, but later ones have their jobs.
check_backups() {
    found=0
    for file in state_machine/backups/*.sqlite; do
        cp "$file" /tmp/backup 2>/dev/null || continue
        result=$(sqlite3 'file:/tmp/backup?immutable=1' 'PRAGMA integrity_check' \
            "SELECT count(*) FROM jobs WHERE idempotency_key = '$MVM_BEGUN'" | xargs)
        always 'each backup is intact' "$file" [ "${result% [01]}" = ok -a "$result" != ok ]
        [ "$result" != 'ok 1' ] || found=1
    done
    [ -z "$MVM_BEGUN" ] || always 'an acknowledged backup has the earlier jobs' "$MVM_BEGUN" [ $found = 1 ]
}

# A log is shortened at 10 MiB if less than 64 MiB are free. The key finds the same job each time,
# so no database grows. A failed request ends the step only if the node was killed.
purge_log() {
    set -- store/log/*.log
    test -e "$1"
    printf '{"kind":"process","idempotency_key":"large","payload":{"script":":%60000s"}}' '' >/tmp/large
    while [ -e "$1" ]; do
        rm -f /data/ballast # New log files would soon leave too little for a job.
        fallocate -l $(($(stat -f -c '%a * %S' /data) - (62 << 20))) /data/ballast
        for _ in $(seq 20); do post jobs --post-file /tmp/large >/dev/null || pidof mvm-ci >/dev/null; done
    done
}

"$1"
