"""Builds a host and, behind a veth pair, its internet. `namespace.rs` runs it in new user, network and mount namespaces.

Every address of either side, including the host's loopback, has these servers:

    80, 81  HTTP; responds with "hello from ADDRESS"
    7       echoes until the client closes its half, then sends "end"
    9       sends "bye" and resets the connection, after the client's first byte
    19      sends zeros without end

The host resolves the names in NAMES. Its name server fails for broken.test, and knows no other name.
"""

import contextlib
import ctypes
import os
import socket
import struct
import subprocess
import sys
import tempfile
import threading

NAMES = {"host.test": "11.0.0.1", "public.test": "11.0.0.2", "member.test": "11.0.0.3", "lan.test": "172.16.0.2"}
CLONE_NEWNET = 0x40000000


def http(client):
    with client.makefile("rb") as request:
        while request.readline().strip():
            pass
    client.sendall(f"HTTP/1.0 200 OK\r\n\r\nhello from {client.getsockname()[0]}\n".encode())


def echo(client):
    while data := client.recv(65536):
        client.sendall(data)
    client.sendall(b"end")


def reset(client):
    client.recv(1)
    client.sendall(b"bye")
    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def zeros(client):
    while True:
        client.sendall(bytes(65536))


def spawn(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def start_servers():
    def serve(client, handler):
        with client, contextlib.suppress(ConnectionError):
            handler(client)

    def accept(listener, handler):
        while True:
            spawn(serve, listener.accept()[0], handler)

    for port, handler in {80: http, 81: http, 7: echo, 9: reset, 19: zeros}.items():
        spawn(accept, socket.create_server(("", port)), handler)


def serve_names(server):
    while True:
        query, client = server.recvfrom(512)
        server.sendto(query[:2] + (b"\x81\x82" if b"broken" in query else b"\x81\x83") + query[4:], client)


def replace(path, text):
    with tempfile.NamedTemporaryFile("w") as file:
        print(text, file=file, flush=True)
        subprocess.run(["mount", "--bind", file.name, path], check=True)


def start_resolver():
    replace("/etc/hosts", "127.0.0.1 localhost\n" + "\n".join(f"{address} {name}" for name, address in NAMES.items()))
    replace("/etc/resolv.conf", "nameserver 127.0.0.1\nsearch .")
    # systemd-resolved and nscd would look names up outside of the namespace.
    replace("/etc/nsswitch.conf", "hosts: files dns")
    if os.path.isdir("/var/run/nscd"):
        subprocess.run(["mount", "-t", "tmpfs", "none", "/var/run/nscd"], check=True)
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("127.0.0.1", 53))
    spawn(serve_names, server)


def configure(device, *addresses):
    lines = [f"address add {address}/24 dev {device}" for address in addresses]
    lines += ["link set lo up", f"link set {device} up"]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(lines), text=True, check=True)


def start_internet():
    """Moves only the calling thread into another namespace."""
    if ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
        raise OSError("could not create a second network namespace")
    subprocess.run(f"ip link add name far type veth peer name near netns {os.getpid()}".split(), check=True)
    configure("far", "11.0.0.2", "11.0.0.3", "172.16.0.2")
    start_servers()


internet = threading.Thread(target=start_internet)
internet.start()
internet.join()
configure("near", "11.0.0.1", "172.16.0.1")
start_servers()
start_resolver()
socket.create_connection(("public.test", 7), timeout=60).close()
print("ready", flush=True)
sys.stdin.read()
