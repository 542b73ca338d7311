"""The service of guest.rs, with the Python SDK."""

import socket

from antithesis import assertions, random


def check(request):
    details = {"request": request}
    assertions.always(request != "always", "always", details)
    assertions.always_or_unreachable(request != "optional", "optional", details)
    if request == "unreachable":
        assertions.unreachable("unreachable", details)
    if request == "never sent":
        assertions.always(True, "missed: always", {})
        assertions.always_or_unreachable(True, "missed: optional", {})
        assertions.sometimes(True, "missed: sometimes", {})
        assertions.reachable("missed: reachable", {})


assertions.reachable("reachable", {})
assertions.sometimes(True, "sometimes", {})
assertions.sometimes(False, "missed: sometimes false", {})
listener = socket.create_server(("", 80))
while True:
    with listener.accept()[0] as connection, connection.makefile() as lines:
        if request := lines.readline().strip():
            check(request)
            connection.sendall(f"random {random.get_random()}\n".encode())
