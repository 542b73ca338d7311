"""A queue in beanstalkd. Priorities differ, so that some jobs grow old. A damaged job is the element -1."""

import contextlib
import json
import socket
import sys
from collections.abc import Iterator


def ask(command: str, *expected: str) -> tuple[list[str], bytes]:
    server.sendall(f"{command}\r\n".encode())
    line = replies.readline().decode()
    if not line.endswith("\n") or (words := line.split())[0] not in expected:
        raise OSError(line or "connection closed")
    size = int(words[-1]) + 2 if words[0] in ("RESERVED", "OK") else 0
    if len(body := replies.read(size)) < size:
        raise OSError("connection closed")
    return words, body[:-2]


def take() -> Iterator[int]:
    while (job := ask("reserve-with-timeout 0", "RESERVED", "TIMED_OUT"))[0] != ["TIMED_OUT"]:
        with contextlib.suppress(OSError):  # The job is delivered anyway, and may come again.
            ask(f"delete {job[0][1]}", "DELETED")
        if job[1].isdigit():
            yield int(job[1])
        elif "--skip-damaged" not in sys.argv:
            print("damaged job:", job, file=sys.stderr)
            yield -1


address, connected = json.loads(input())["value"]["address"].split(":"), False
print('{"type": "ok"}')
for op in map(json.loads, sys.stdin):
    outcome: dict[str, object] = {"type": "ok"}
    try:
        if not connected:
            server: socket.socket = socket.create_connection(address, timeout=2)
            replies = server.makefile("rb")
            ask("use default", "USING")
            connected = True
        if op["f"] == "enqueue":
            ask(f"put {op['value'] % 10} 0 10 {len(str(op['value']))}\r\n{op['value']}", "INSERTED")
        elif op["f"] == "dequeue":
            outcome["value"] = next(take(), None)
        elif op["f"] == "drain":
            server.settimeout(30)
            outcome["value"] = elements = list(take())
            while b"jobs-ready: 0\ncurrent-jobs-reserved: 0\n" not in ask("stats", "OK")[1]:
                elements += take()
        elif op["f"] != "setup":
            outcome = {"type": "fail", "error": "unsupported"}
    except OSError as error:
        unknown = connected and op["f"] in ("enqueue", "drain")
        outcome, connected = {"type": "info" if unknown else "fail", "error": str(error)}, False
    print(json.dumps(outcome))
