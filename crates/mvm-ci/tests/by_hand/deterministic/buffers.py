# Much data on every kind of socket. With SMALL, QEMU's sockets have the smallest buffers that a host can have.
import ctypes
import os
import socket

PIDFD_GETFD = 438

start_all()
for pid in [node.pid for node in machines]:
    if "SMALL" not in os.environ:
        continue
    process = os.pidfd_open(pid)
    for number in os.listdir(f"/proc/{pid}/fd"):
        if os.readlink(f"/proc/{pid}/fd/{number}").startswith("socket:"):
            copy = ctypes.CDLL(None).syscall(PIDFD_GETFD, process, int(number), 0)
            if copy < 0:
                print("the host does not let a process change the sockets of another")
                break
            with socket.socket(fileno=copy) as end:
                end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)

n1.succeed("seq 150000 > /data/big; sync; cp /data/big /tmp/shared/big")
sent = n1.succeed("cat /data/big")
n1.succeed("httpd -h /data")
t.assertEqual(n2.succeed("wget -qO- http://n1/big"), sent)
t.assertEqual(n2.succeed("cat /tmp/shared/big"), sent)
