"""Streams as subjects of one JetStream stream. Polls are direct gets, which any replica serves."""

import json
import re
import socket
import sys
import uuid
from collections.abc import Iterator
from typing import Any

STREAM = {"name": "S", "subjects": ["s.*"], "allow_direct": True}
HELLO = 'CONNECT {"verbose": false, "headers": true, "no_responders": true}'


def ask(subject: str, value: object) -> Iterator[tuple[dict[str, str], Any]]:
    reply, body = f"{inbox}.{uuid.uuid4()}", json.dumps(value)
    server.sendall(f"PUB {subject} {reply} {len(body)}\r\n{body}\r\n".encode())
    while words := lines.readline().decode().split():
        if "MSG" in words[0] and len(data := lines.read(size := int(words[-1]) + 2)) == size and words[1] == reply:
            head, _, payload = data[:-2].decode().rpartition("\r\n\r\n")
            if head.startswith("NATS/1.0 503"):  # The request went to nobody.
                missing = single and not subject.endswith("NAMES") and "S" not in streams()
                raise ConnectionRefusedError("missing: the stream" if missing else "no responders")
            if re.match(r"NATS/1.0 (?!204|404)", head) or '"error":' in payload:  # These two end a batch.
                raise OSError(payload or head)
            yield dict(re.findall(r"(\S+): (\S+)", head)), json.loads(payload or "null")
    raise OSError("connection closed")


def poll(key: str, start: int, previous: str = "0") -> Iterator[list[int]]:
    for headers, value in ask("$JS.API.DIRECT.GET.S", {"seq": start or 1, "next_by_subj": f"s.{key}", "batch": 200}):
        if value is None or headers["Nats-Last-Sequence"] != previous:  # The end, or a dropped reply.
            return
        yield [int(previous := headers["Nats-Sequence"]), value]


def api(request: str, value: object) -> Any:
    return next(ask(f"$JS.API.STREAM.{request}", value))[1]


def streams() -> list[str]:
    return api("NAMES", {})["streams"] or []


def maintain(operation: str) -> None:
    """Purges and erases only its own messages, which lie between those of the workload."""
    if operation == "update":
        api("UPDATE.S", stream | {"description": inbox})
    elif operation == "step-down":
        api("LEADER.STEPDOWN.S", {})
    elif operation == "erase":
        api("MSG.DELETE.S", {"seq": next(ask("s.erased", 0))[1]["seq"]})
    else:
        next(ask("s.purged", 0))
        api("PURGE.S", {"filter": "s.purged"})


cluster, inbox = json.loads(input())["value"], ""
address, single = cluster["address"].split(":"), len(cluster["nodes"]) == 1
stream = STREAM | {"num_replicas": len(cluster["nodes"])}
print('{"type": "ok"}')
for op in map(json.loads, sys.stdin):
    outcome: dict[str, object] = {"type": "ok"}
    try:
        if not inbox:
            server: socket.socket = socket.create_connection(address, timeout=3)
            lines, inbox = server.makefile("rb"), f"_INBOX.{uuid.uuid4()}"
            server.sendall(f"{HELLO}\r\nSUB {inbox}.* 1\r\n".encode())
        if op["f"] == "setup":
            if not single:
                api("CREATE.S", stream)
            elif "CREATED" not in streams():  # Creating a lost stream again would repair it.
                api("CREATE.S", stream)
                api("CREATE.CREATED", {"name": "CREATED"})
        elif op["f"] == "step":
            maintain(op["key"])
        elif op["f"] == "leader" and not single:
            outcome["value"] = api("INFO.S", {})["cluster"].get("leader")
        elif op["f"] == "send":
            outcome["value"] = next(ask(f"s.{op['key']}", op["value"]))[1]["seq"]
        elif op["f"] == "poll":
            outcome["value"] = list(poll(op["key"], op["value"]["from"]))
        else:
            outcome = {"type": "fail", "error": "unsupported"}
    except ConnectionRefusedError as error:
        outcome = {"type": "fail", "error": str(error)}
    except (OSError, ValueError, LookupError, TypeError) as error:
        outcome, inbox = {"type": "info" if op["f"] == "send" else "fail", "error": repr(error)}, ""
    print(json.dumps(outcome))
