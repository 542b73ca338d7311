#!/bin/bash
# Kills nats-server inside an update of a stream. Run it in an empty directory; it needs strace.
echo "listen: 127.0.0.1:14222, jetstream { store_dir: '$PWD', sync_interval: always }" >conf

start() {
    "$@" nats-server -c conf 2>>log &
    until { exec 3<>/dev/tcp/127.0.0.1/14222; } 2>/dev/null; do kill -0 $! || exit; sleep 0.1; done
    printf 'CONNECT {"verbose":false}\r\nSUB reply 1\r\n' >&3
}
ask() {
    printf 'PUB %s reply %d\r\n%s\r\n' "$1" ${#2} "$2" >&3
    echo "$1:" "$(grep -m1 '^{' <&3 | grep -oE '"(messages|seq|description)":[^,}]*')"
}

start
ask '$JS.API.STREAM.CREATE.S' '{"name":"S"}'
ask S hello
kill $!; wait

start strace -f -o trace -P "$PWD/jetstream/\$G/streams/S/meta.sum.tmp" -e inject=/rename:signal=KILL
ask '$JS.API.STREAM.INFO.S' ''
ask '$JS.API.STREAM.UPDATE.S' '{"name":"S","max_msgs":1000}'
wait

start
ask '$JS.API.STREAM.INFO.S' ''
grep checksums log
ask '$JS.API.STREAM.CREATE.S' '{"name":"S"}'
kill $!; wait
