# Functions for the servers and the test commands. There is no SDK for the shell.

send() {
    echo "$1" >>"$ANTITHESIS_OUTPUT_DIR/sdk.jsonl"
}

# Usage: assertion TYPE MESSAGE HIT CONDITION
assertion() {
    send '{"antithesis_assert":{"assert_type":"'"$1"'","must_hit":true,"id":"'"$2"'","message":"'"$2"'","hit":'"$3"',"condition":'"$4"',"details":'"${details:-null}"'}}'
}

# Usage: catalog always|sometimes MESSAGE
catalog() {
    assertion "$1" "$2" false false
}

# Usage: assert always|sometimes MESSAGE COMMAND...
assert() {
    local type="$1" message="$2" condition=true
    shift 2
    "$@" || condition=false
    assertion "$type" "$message" true $condition
}

# Usage: call HOST REQUEST
call() {
    timeout 3 wget -qO- "http://$1/cgi-bin/$2" 2>/dev/null
}

# Usage: retry SECONDS COMMAND...
retry() {
    local end=$(($(date +%s) + $1))
    shift
    until "$@"; do
        [ "$(date +%s)" -lt $end ] || return
        sleep 0.5
    done
}

# Appends a new entry, and notes it if the primary acknowledges it.
append() {
    read -r entry </proc/sys/kernel/random/uuid
    [ "$(call primary "append?$entry")" = ok ] && echo "$entry" >>/data/acknowledged
}

# Reads the whole log into $log.
read_log() {
    log=$(call primary read) && [ "${log%end}" != "$log" ]
}

# Usage: log_has ENTRY...
log_has() {
    for entry; do
        case $log in *"$entry"*) ;; *) return 1 ;; esac
    done
}
