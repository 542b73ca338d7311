"""Registers in hiqlite, over the WebSocket of its remote client. Reads use `query_consistent`."""

import hashlib
import json
import random
import socket
import struct
import sys
from http.client import HTTPConnection, HTTPException

UPGRADE = b"Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: " + b"A" * 22
EXECUTE, CONSISTENT, LOCAL = 0, 3, 8
SQL = {
    "setup": (EXECUTE, "create table if not exists kv (k text primary key, v integer)"),
    "ready": (LOCAL, "select count(*) from kv"),
    "leader": (CONSISTENT, "select 1"),
    "read": (CONSISTENT, "select v from kv where k = '{key}'"),
    "write": (EXECUTE, "replace into kv values ('{key}', {value})"),
    "cas": (EXECUTE, "update kv set v = {value[1]} where k = '{key}' and v = {value[0]}"),
}


def exchange(message: bytes) -> bytes:
    stream.write(bytes([0x82, 0x80 | len(message), 0, 0, 0, 0]) + message)  # ours are all below 126 bytes
    stream.flush()
    opcode, size = stream.read(2)
    reply = stream.read(size)  # only errors have 126 bytes or more
    assert opcode == 0x82 and len(reply) == size < 126, f"refused: {reply.translate(None, bytes(range(32)))!r}"
    return reply


def query(kind: int, sql: str) -> tuple[int, int]:
    reply = exchange(struct.pack("<QIQ", 1, kind, len(sql)) + sql.encode() + bytes(8))
    assert reply[12] == 0, "not the leader" if reply[13] in (4, 5) else reply[13:]
    return int.from_bytes(reply[13:21], "little"), int.from_bytes(reply[-8:], "little", signed=True)  # rows, last cell


cluster, connected = json.loads(input())["value"], None
nodes = random.sample(list(cluster["nodes"]), len(cluster["nodes"]))  # Each error moves on to the next.
print('{"type": "ok"}')
for op in map(json.loads, sys.stdin):
    f, outcome, node = op["f"], "fail", cluster["node"] if op["f"] == "ready" else nodes[0]
    try:
        assert f in SQL, "unsupported"
        if f == "ready":  # A node whose Raft has stopped still answers local queries.
            (probe := HTTPConnection(cluster["nodes"][node], timeout=3)).request("GET", "/ready")
            assert (response := probe.getresponse()).status == 200, response.read().decode()
        if connected != node:
            stream = socket.create_connection(cluster["nodes"][node].split(":"), 3).makefile("rwb")
            stream.write(b"GET /stream/sqlite HTTP/1.1\r\nHost: hiqlite\r\n" + UPGRADE + b"==\r\n\r\n")
            stream.flush()
            assert b" 101 " in stream.readline() and b"\r\n" in stream, "not serving"  # This skips the headers.
            proof = hashlib.sha256(stream.read(34)[10:] + b"a-secret-of-the-interface").digest()
            exchange(struct.pack("<QQ24xQ", 0, 24, 32) + proof)
        if SQL[f][0] == EXECUTE:
            if connected != node:
                query(*SQL["leader"])
            outcome = "info"  # even "forward to leader" may come after the entry was in the log
        rows, cell = query(SQL[f][0], SQL[f][1].format(**op))
        connected, value = node, {"read": cell if rows else None, "leader": node}.get(f)
        print(json.dumps({"type": "fail" if f == "cas" and not rows else "ok", "value": value, "node": node}))
    except (OSError, ValueError, AssertionError, HTTPException) as error:
        connected, nodes = None, nodes[1:] + nodes[:1]
        print(json.dumps({"type": outcome, "error": str(error), "node": node}))
