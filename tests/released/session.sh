#!/bin/sh
# A session with the commands, JSON fields and exit codes of the first release.
# It needs mvm-ci on the PATH, and in MVM_CI_SERVER a new node that has slots and the label linux.
set -eux

field() { python3 -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' "$1"; }
ends_with() {
    expected=$1 code=0
    shift
    "$@" || code=$?
    test "$code" = "$expected"
}

test "$(mvm-ci cluster status --json | field healthy)" = True
test "$(mvm-ci job submit --follow -- echo hello)" = hello

build=$(mvm-ci job submit --script 'echo built' --label linux --time-limit 10m --attempts 3)
mvm-ci job wait "$build"
test "$(mvm-ci job logs "$build")" = built

broken=$(mvm-ci job submit --after "$build" -- false)
ends_with 1 mvm-ci job wait "$broken"
test "$(mvm-ci job list --state failed --since 1h --json | field id)" = "$broken"
test "$(mvm-ci job retry "$broken" --json | field state)" = pending
ends_with 1 mvm-ci job wait "$broken"

deploy() { mvm-ci job submit --kind deploy --payload '{"commit": "c633108"}' --concurrency deploy=1 --idempotency-key once "$@"; }
waiting=$(deploy)
test "$(deploy --json | field id)" = "$waiting"
test "$(mvm-ci job cancel "$waiting" --json | field state)" = cancelled
ends_with 5 mvm-ci job cancel "$build"
ends_with 2 mvm-ci job list --state sleepy

mvm-ci schedule add leap --cron '30 2 29 2 *' -- true
test "$(mvm-ci schedule list --json | field name)" = leap
mvm-ci schedule remove leap
ends_with 5 mvm-ci schedule show leap

mvm-ci cluster drain 1 --wait
test "$(mvm-ci cluster resume 1 --json | field draining)" = False
mvm-ci cluster backup now
test -s "$(mvm-ci cluster backup fetch --json | field file)"
