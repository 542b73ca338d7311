#!/bin/bash
# Shows four known bugs of etcd 3.5.1. Run it in an empty directory; it needs etcdctl, curl and strace.
url=http://127.0.0.1:22379
export ETCDCTL_ENDPOINTS=$url

start() {
    "$@" etcd --data-dir data --listen-client-urls $url --advertise-client-urls $url \
        --listen-peer-urls http://127.0.0.1:22380 --backend-batch-interval 1m 2>>log &
    until etcdctl get k &>/dev/null; do kill -0 $! || exit; done
}
restart() { kill -KILL $!; wait 2>/dev/null; start "$@"; }
revision() { etcdctl get k -w fields | sed -n 's/^"Revision" : //p'; }

start
etcdctl put k 1 >/dev/null
echo '15220: the event must precede the progress notification'
curl -sNm 2 $url/v3/watch -d '{"create_request":{"key":"aw==","start_revision":1}}{"progress_request":{}}' |
    sed '/created/d; s/.*events.*/event/; s/.*header.*/progress/'

echo "14685: the revision must stay $(revision)"
etcdctl defrag >/dev/null
restart
revision

echo '18089: the watch must deliver DELETE'
etcdctl del k >/dev/null
etcdctl compact --physical "$(revision)" >/dev/null
timeout 2 etcdctl watch k --rev "$(revision)"

echo '14370: the acknowledged value must be 2'
restart strace -Df -o trace -P "$PWD"/data/member/wal/*.wal -e inject=write:delay_enter=1s
etcdctl put k 2
restart
etcdctl get k --print-value-only
kill $!; wait
