"""Timestamps from tsoracle by gRPC. Each call goes to the client's own machine first."""

import json
import re
import socket
import sys
from collections.abc import Iterator

FIELDS = {":method": "POST", ":scheme": "http", ":authority": "tso", ":path": "/tsoracle.v1.TsoService/GetTs"}
FIELDS |= {"content-type": "application/grpc", "te": "trailers"}
REQUEST = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in FIELDS.items()).encode()
DATA, HEADERS, SETTINGS = 0, 1, 4


def frame(kind: int, flags: int, stream: int, body: bytes = b"") -> bytes:
    return len(body).to_bytes(3, "big") + bytes([kind, flags, 0, 0, 0, stream]) + body


def calls(node: str) -> Iterator[dict[int, int]]:
    """Asks for one timestamp at each step. Yields the reply's fields by number, or none if the server refuses."""
    while True:  # A new connection after 128 calls avoids flow control.
        with socket.create_connection(cluster["nodes"][node].split(":"), 1.5) as server, server.makefile("rb") as reply:
            server.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0))
            for stream in range(1, 256, 2):
                server.sendall(frame(HEADERS, 4, stream, REQUEST) + frame(DATA, 1, stream, b"\0\0\0\0\2\x08\1"))
                data, kind, flags = b"", 0, 0
                while not (kind == HEADERS and flags & 1):
                    *size, kind, flags, _, _, _, _ = reply.read(9)
                    body = reply.read(int.from_bytes(size, "big"))
                    if kind == DATA:
                        data += body
                    elif (kind, flags) == (SETTINGS, 0):
                        server.sendall(frame(SETTINGS, 1, 0))
                varints = re.findall(rb"[\x80-\xff]*[\x00-\x7f]", data[5:])
                numbers = [sum((byte & 127) << 7 * i for i, byte in enumerate(varint)) for varint in varints]
                yield {tag >> 3: number for tag, number in zip(numbers[::2], numbers[1::2])}


def generate(f: str) -> dict[str, object]:
    for node in sorted(servers, key=lambda name: name != cluster["node"]):
        try:
            if fields := next(servers[node]):
                value = node if f == "leader" else fields[1] << 18 | fields.get(2, 0)
                return {"type": "ok", "value": value, "node": node}
        except (OSError, ValueError):  # A timestamp that nobody received has no effect.
            servers[node] = calls(node)
    return {"type": "fail", "error": "no server grants a timestamp"}


cluster = json.loads(input())["value"]
servers = {node: calls(node) for node in cluster["nodes"]}
print('{"type": "ok"}')
for op in map(json.loads, sys.stdin):
    known = op["f"] in ("setup", "leader", "generate")
    print(json.dumps(generate(op["f"]) if known else {"type": "fail", "error": "unsupported"}))
