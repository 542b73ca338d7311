#!/bin/bash
# Shows three bugs of beanstalkd. Run it in an empty directory; it needs strace and faketime.
trap '' PIPE

start() {
    mkdir -p "$data"
    "$@" beanstalkd -l 127.0.0.1 -p 21300 -b "$data" -f 0 &
    until { exec 3<>/dev/tcp/127.0.0.1/21300; } 2>/dev/null; do kill -0 $! || exit; sleep 0.1; done
}
ask() { cat <<<"$1"$'\r' >&3 && read -r reply <&3 && echo "$reply"; }
put() { ask "put 0 0 60 ${#1}"$'\r\n'"$1"; }
restart_and_peek() {
    wait
    start
    ask 'peek 1' | grep FOUND | tee reply
    if grep -q ^FOUND reply; then head -c 7 <&3 | od -An -c; fi
    kill $!; wait
}

echo 'Killed before the body of a job:'
data=$PWD/body # 2,560 writes fill the file with zeros, one has its version, and a job takes four.
start strace -o trace -P "$data/binlog.1" -e inject=write:signal=KILL:when=2565
put hello
restart_and_peek

echo 'Killed after the removal of a log file:'
data=$PWD/compaction
start strace -D -o trace -P "$data/binlog.1" -e inject=/unlink:signal=TERM
put hello
large=$(printf %60000s)
for id in {2..1000}; do put "$large" && ask "delete $id" || break; done &>/dev/null
restart_and_peek

echo 'The clock is set back:'
data=$PWD/clock
echo +0 >offset
start strace -D -o trace -e fsync -E LD_PRELOAD="${LIBFAKETIME:-/usr/\$LIB/faketime/libfaketime.so.1}" \
    -E FAKETIME_TIMESTAMP_FILE=offset -E FAKETIME_NO_CACHE=1
for offset in +0 -60; do
    echo $offset >offset
    for _ in {1..10}; do put hello; done | tail -1
    echo "$(grep -c fsync trace) calls of fsync so far"
done
kill $!; wait
