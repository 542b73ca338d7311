"""Sets in the journal of a workflow that logs each message. A message's number holds the key and the element."""

import json
import sys
from http.client import HTTPConnection, HTTPException
from typing import Any

ELEMENTS = 1_000_000


def call(path: str, body: object = None) -> Any:
    server.request("POST" if body else "GET", f"/api/v1/workflows{path}", json.dumps(body) if body else None)
    if (reply := server.getresponse()).status >= 300:
        raise HTTPException(f"{reply.status} {reply.read().decode()}")
    return json.load(reply)


server, workflow = HTTPConnection(json.loads(input())["value"]["address"], timeout=4), None
print('{"type": "ok"}')
for op in map(json.loads, sys.stdin):
    outcome: dict[str, object] = {"type": "ok"}
    try:
        workflow = workflow or call("")[0]["id"]
        if op["f"] == "add":
            weight = int(op["key"][1:]) * ELEMENTS + op["value"]
            call(f"/{workflow}/messages", {"type": "apple", "data": json.dumps({"weight": weight})})
        elif op["f"] == "read":
            logged = [divmod(int(line["text"].split()[-1]), ELEMENTS) for line in call(f"/{workflow}/logs")]
            outcome["value"] = [element for key, element in logged if f"k{key}" == op["key"]]
        elif op["f"] != "setup":
            outcome = {"type": "fail", "error": "unsupported"}
    except (OSError, HTTPException, IndexError) as error:
        outcome = {"type": "info" if workflow and op["f"] == "add" else "fail", "error": repr(error)}
        workflow = None
        server.close()
    print(json.dumps(outcome))
