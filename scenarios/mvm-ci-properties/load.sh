# The load that the workload's clients lack: jobs for the nodes' workers, and large log entries.

# Sends a request to a random node. Faults make many requests fail.
request() {
    path=$1
    shift
    timeout 3 wget -qO- --header 'Content-Type: application/json' "$@" \
        "http://node$((RANDOM % 3 + 1)):3020$path" 2>/dev/null
}

# Submits a script with more fields, and prints the job's id.
submit() {
    request /api/v1/jobs --post-data '{"kind":"process","payload":{"script":"'"$1"'"},'"$2"'}' |
        sed -n 's/.*"id": *"\([^"]*\)".*/\1/p'
}

# Writes a log entry of $1 bytes. The key finds the same job each time, so no database grows.
write_entry() {
    if [ ! -e "/tmp/$1" ]; then
        printf '{"kind":"process","idempotency_key":"%s","payload":{"script":":%*s"}}' \
            "$1" "$1" '' >"/tmp/$1"
    fi
    request /api/v1/jobs --post-file "/tmp/$1" >/dev/null
}

submit_round() {
    cancelled=$(submit 'sleep 8' '"losses_max":1')
    first=$(submit 'sleep 6' '"losses_max":3')
    submit 'sleep 8' '"losses_max":3'
    submit 'sleep 8' '"losses_max":1'
    submit 'sleep 8' '"timeout_ms":1000,"attempts_max":2'
    submit 'echo done' '"dependencies":["'"$first"'"]'
    sleep 2
    request "/api/v1/jobs/$cancelled/cancel" --post-data '{}'
}

wait_until_idle() {
    until request /queue/stats | grep '"claimed":0' | grep -q '"in_progress":0'; do sleep 0.5; done
}

case $1 in
fill)
    for _ in $(seq 180); do
        until write_entry 60000; do sleep 1; done
    done
    ;;
entries)
    # A power loss can tear only an entry that spans sectors.
    while :; do write_entry 6000 || sleep 1; done
    ;;
jobs)
    while :; do
        submit_round >/dev/null
        # The workload's final drain must see an empty queue between two rounds.
        wait_until_idle
        sleep 2
        # A job may have been between two attempts.
        wait_until_idle
        sleep 2
    done
    ;;
esac
