#!/bin/bash
# Cuts off the leader of tsoracle, and sets its clock back by OFFSET, which is -30 by default.
# Run it in an empty directory; it needs ip, curl, protoc and faketime.
[ $$ = 1 ] || exec unshare --map-root-user --net --mount --pid --kill-child bash "$0" "$@"
mount -t tmpfs none /run
ip link add switch up type bridge

members=$(for n in 1 2 3; do echo "$n=10.0.0.$n:50552/10.0.0.$n:50551/10.0.0.$n:50553"; done | paste -sd,)
for n in 3 2 1; do
    ip netns add node$n
    ip link add cable$n up master switch type veth peer eth0 netns node$n
    ip -n node$n -batch - <<<"address add 10.0.0.$n/24 dev eth0"$'\nlink set eth0 up\nlink set lo up'
    [ $n = 1 ] && first="--bootstrap --members $members"
    echo +0 >offset$n
    ip netns exec node$n env LD_PRELOAD="${LIBFAKETIME:-/usr/\$LIB/faketime/libfaketimeMT.so.1}" \
        FAKETIME_TIMESTAMP_FILE=offset$n FAKETIME_NO_CACHE=1 FAKETIME_DONT_FAKE_MONOTONIC=1 \
        tsoracle serve openraft --id $n --listen 127.0.0.1:50551 --raft-addr 10.0.0.$n:50552 \
        --raft-dir data$n --allow-insecure-peer $first &>log$n &
done

milliseconds() {
    printf '\0\0\0\0\2\10\1' | ip netns exec "node$1" curl -sm2 --noproxy '*' --http2-prior-knowledge \
        -H 'content-type: application/grpc' --data-binary @- 127.0.0.1:50551/tsoracle.v1.TsoService/GetTs |
        tail -c +6 | protoc --decode_raw | sed -n 's/^1: //p' | grep .
}
find_leader() {
    while ((SECONDS < 60)); do
        for leader; do time=$(milliseconds "$leader") && return; done
        sleep 0.1
    done
    echo 'no leader; see the logs'; exit 1
}

find_leader 1 2 3
old=$leader
echo "${1:--30}" >"offset$old"
ip link set "cable$old" down
find_leader $(seq 3 | grep -v "$old")
echo "the new leader, node $leader, grants $time ms"
echo "then the old leader, node $old, grants $(milliseconds "$old" || echo no) ms"
