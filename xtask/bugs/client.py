"""Each id is the number that a server gives to a change. The argument selects the server."""

import base64
import http.client
import json
import random
import socket
import struct
import sys
import time
import uuid
from typing import Any

SYSTEM = sys.argv[1]
PAUSE = 0.02  # Between changes, so that an emulated server is not always busy.


class Nats:
    """Sequence numbers of a stream. As a queue, it loses each message once that is handled."""

    def __init__(self, host: str, port: int) -> None:
        self.link = socket.create_connection((host, port), 4)
        self.replies, self.inbox = self.link.makefile("rb"), uuid.uuid4()
        self.link.sendall(f'CONNECT {{"verbose": false}}\r\nSUB {self.inbox} 1\r\n'.encode())

    def ask(self, subject: str, **fields: object) -> Any:
        body = json.dumps(fields) if fields else ""
        self.link.sendall(f"PUB {subject} {self.inbox} {len(body)}\r\n{body}\r\n".encode())
        for line in self.replies:
            if line.startswith(b"MSG"):
                return json.loads(self.replies.readline())
            if line.startswith(b"PING"):
                self.link.sendall(b"PONG\r\n")
        raise OSError("connection closed")

    def setup(self) -> Any:
        retention = "workqueue" if SYSTEM == "queue" else "limits"
        return self.ask("$JS.API.STREAM.CREATE.S", name="S", retention=retention)["created"]

    def generate(self) -> Any:
        if SYSTEM == "queue":
            state = self.ask("$JS.API.STREAM.INFO.S")["state"]
            for handled in range(state["first_seq"], state["last_seq"] + 1):
                self.ask("$JS.API.STREAM.MSG.DELETE.S", seq=handled, no_erase=True)
        answer = self.ask("S", work=1)
        if "error" in answer:  # It has the `seq` 0.
            raise ValueError(answer["error"])
        return answer["seq"]

    def step(self) -> str:
        return str(self.ask("$JS.API.STREAM.PURGE.S")["purged"])


class Etcd:
    """Revisions of puts and deletions."""

    def __init__(self, host: str, port: int) -> None:
        self.link = http.client.HTTPConnection(host, port, timeout=30)
        self.link.connect()

    def ask(self, method: str, **fields: object) -> Any:
        self.link.request("POST", f"/v3/kv/{method}", json.dumps(fields).encode())
        return json.load(self.link.getresponse())

    def generate(self) -> int:
        key = base64.b64encode(b"k%d" % random.randrange(8)).decode()
        answer = self.ask(
            "txn",
            compare=[{"key": key, "target": "VERSION", "version": 0}],
            success=[{"request_put": {"key": key}}],
            failure=[{"request_delete_range": {"key": key}}],
        )
        return int(answer["header"]["revision"])

    def step(self) -> Any:
        revision = self.ask("range", key="AA==")["header"]["revision"]
        return self.ask("compaction", revision=revision, physical=True)["header"]["revision"]


class ZooKeeper:
    """Versions of the root node."""

    def __init__(self, host: str, port: int) -> None:
        self.link = socket.create_connection((host, port), 4)
        self.replies = self.link.makefile("rb")
        self.ask(struct.pack(">12xi8xi17x", 30_000, 16))  # A new session: timeout and password.

    def ask(self, request: bytes) -> bytes:
        self.link.sendall(struct.pack(">i", len(request)) + request)
        return self.replies.read(*struct.unpack(">i", self.replies.read(4)))

    def generate(self) -> Any:
        # Request 1 is a setData (5) of "/" to no bytes, at any version. An error has no Stat.
        answer = self.ask(struct.pack(">iiicii", 1, 5, 1, b"/", 0, -1))
        return struct.unpack_from(">48xi", answer)[0]


connect = {"stream": Nats, "queue": Nats, "etcd": Etcd, "zookeeper": ZooKeeper}[SYSTEM]
host, port = json.loads(input())["value"]["address"].split(":")
server = None
print('{"type": "ok"}')
for op in map(json.loads, sys.stdin):
    outcome = {"type": "fail", "error": "unsupported"}
    try:
        if hasattr(connect, op["f"]):
            server = server or connect(host, int(port))
            time.sleep(PAUSE if op["f"] == "generate" else 0)
            outcome = {"type": "ok", "value": getattr(server, op["f"])()}
    except (OSError, ValueError, LookupError, struct.error, http.client.HTTPException) as error:
        outcome, server = {"type": "info" if server else "fail", "error": repr(error)}, None
    print(json.dumps(outcome))
