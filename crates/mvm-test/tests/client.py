"""A workload client with registers in its own memory. With `--forget`, it loses all writes."""

import json
import sys

values = {}
for line in sys.stdin:
    call = json.loads(line)
    answer = {"type": "ok"}
    if call["f"] in ("leader", "cas"):
        answer = {"type": "fail", "error": "unsupported"}
    elif call["f"] == "read":
        answer["value"] = values.get(call["key"])
    elif call["f"] == "write" and "--forget" not in sys.argv:
        values[call["key"]] = call["value"]
    print(json.dumps(answer), flush=True)
