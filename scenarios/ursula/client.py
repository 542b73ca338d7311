"""Ursula's byte streams as streams (default reads) or sets (`consistency=leader`), in records of 16 bytes."""

import json
import sys
from http.client import HTTPConnection, HTTPException


def call(method: str, path: str, body: bytes = b"") -> tuple[int, bytes, int]:
    """Returns status, body and the next record's number. An append is `info` unless a reply rules it out."""
    node = cluster["node"]
    for _ in range(3):
        server = idle.pop(node, None) or HTTPConnection(cluster["nodes"][node], timeout=4)
        if not server.sock:
            server.connect()
        result.update(node=node, type="info" if method == "POST" else "fail")
        server.request(method, path, body, {"Content-Type": "application/octet-stream"})
        reply = server.getresponse()
        status, data, idle[node] = reply.status, reply.read(), server
        if status == 307 or (400 <= status < 500 and status != 408) or (status == 503 and b'"NO_LEADER"' in data):
            result["type"] = "fail"
        if status < 300 or (status == 404 and b'_NOT_FOUND"' in data):
            return status, data, int(reply.headers.get("Stream-Next-Offset", 0)) // 16
        if status != 307:
            break
        address = cluster["addresses"][reply.headers["Location"].split("/")[2]]
        node = next(name for name, other in cluster["nodes"].items() if other == address)
    raise HTTPException(f"{status} {data!r}")


cluster = json.loads(input())["value"]
idle: dict[str, HTTPConnection] = {}
print('{"type": "ok"}')
for op in map(json.loads, sys.stdin):
    f, path = op["f"], f"/hunt/{op.get('key') or 'k0'}"
    result: dict[str, object] = {"type": "fail"}
    try:
        if f in ("send", "add"):
            while (answer := call("POST", path, b"%15d\n" % op["value"]))[0] == 404:
                call("PUT", path)
            result["value"] = answer[2] - 1 if f == "send" else None
        elif f in ("poll", "read"):
            start, level = (op["value"]["from"], "local") if f == "poll" else (0, "leader")
            status, data, _ = call("GET", f"{path}?offset={start * 16:020}&consistency={level}")
            values = [] if status == 404 else [int(word) for word in data.split()]
            result["value"] = list(enumerate(values, start)) if f == "poll" else values
        elif f in ("setup", "leader"):
            call("PUT", path)  # only the leader takes it
            result["value"] = result["node"]
        elif f == "ready":
            call("GET", "/__ursula/ready")
        else:
            raise HTTPException("unsupported")
        result["type"] = "ok"
    except (OSError, HTTPException) as error:
        result["error"] = str(error)
    print(json.dumps(result))
