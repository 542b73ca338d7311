"""Timestamps from tsoracle: one gRPC call for each connection, at the client's own machine first."""

import json
import re
import socket
import sys

FIELDS = {":method": "POST", ":scheme": "http", ":authority": "tso", ":path": "/tsoracle.v1.TsoService/GetTs"}
FIELDS |= {"content-type": "application/grpc", "te": "trailers"}
HEADERS = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in FIELDS.items()).encode()


def frame(kind: int, flags: int, stream: int, body: bytes) -> bytes:
    return len(body).to_bytes(3, "big") + bytes([kind, flags, 0, 0, 0, stream]) + body


def get_ts(server: socket.socket) -> dict[int, int]:
    """Returns the reply's fields by number, or none if the server refuses."""
    request = frame(1, 4, 1, HEADERS) + frame(0, 1, 1, b"\0\0\0\0\2\x08\1")  # count = 1
    server.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b"") + request)
    replies, data = server.makefile("rb"), b""
    while len(head := replies.read(9)) == 9 and head[3] not in (3, 7):  # RST_STREAM, GOAWAY
        body = replies.read(int.from_bytes(head[:3], "big"))
        if head[3] == 0:
            data += body
        elif head[3:5] == b"\4\0":  # settings
            server.sendall(frame(4, 1, 0, b""))
        elif head[3] == 1 and head[4] & 1:  # trailers
            varints = re.findall(rb"[\x80-\xff]*[\x00-\x7f]", data[5:])
            numbers = [sum((byte & 127) << 7 * i for i, byte in enumerate(varint)) for varint in varints]
            return {tag >> 3: number for tag, number in zip(numbers[::2], numbers[1::2])}
    raise ConnectionError("the call was cut off")


def generate(f: str) -> dict[str, object]:
    for node in sorted(cluster["nodes"], key=lambda name: name != cluster["node"]):
        sent = False
        try:
            with socket.create_connection(cluster["nodes"][node].split(":"), 1.5) as server:
                sent = True
                if fields := get_ts(server):
                    value = node if f == "leader" else fields[1] << 18 | fields.get(2, 0)
                    return {"type": "ok", "value": value, "node": node, "epoch": fields.get(5, 0)}
        except OSError as error:
            if sent and f != "leader":
                return {"type": "info", "error": str(error), "node": node}
    return {"type": "fail", "error": "no server grants a timestamp"}


cluster = json.loads(input())["value"]
print('{"type": "ok"}')
for op in map(json.loads, sys.stdin):
    known = op["f"] in ("setup", "leader", "generate")
    print(json.dumps(generate(op["f"]) if known else {"type": "fail", "error": "unsupported"}))
