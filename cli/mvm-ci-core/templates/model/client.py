"""Books seats in PostgreSQL, at the isolation level in its argument.

It has a few lines of PostgreSQL's protocol, so that it needs no package. Yours can use a driver.
"""

import json
import socket
import struct
import sys
from typing import Any


class Conflict(Exception):
    """The server rolled the transaction back."""


class Connection:
    def __init__(self, address: str) -> None:
        host, port = address.rsplit(":", 1)
        self.link = socket.create_connection((host, int(port)), timeout=4)
        self.input = self.link.makefile("rb")
        self.exchange(b"", b"\0\3\0\0user\0postgres\0\0")

    def query(self, text: str) -> list[Any]:
        """Runs statements, and returns the rows, each of which must be one column of JSON."""
        return self.exchange(b"Q", text.encode() + b"\0")

    def exchange(self, tag: bytes, body: bytes) -> list[Any]:
        self.link.sendall(tag + struct.pack("!i", len(body) + 4) + body)
        rows, fields = [], {}
        while len(header := self.input.read(5)) == 5:
            tag, body = header[:1], self.input.read(int.from_bytes(header[1:], "big") - 4)
            if tag == b"D" and body[2:6] == struct.pack("!i", len(body) - 6):
                rows.append(json.loads(body[6:]))
            elif tag == b"E":
                fields = {field[:1]: field[1:] for field in body.decode().split("\0")}
            elif tag == b"Z" and not fields:
                return rows
            elif tag == b"Z" and fields["C"] in ("40001", "40P01"):
                raise Conflict(fields["M"])
            elif tag == b"Z":
                break
        raise OSError(fields.get("M", "the server closed the connection"))


def perform(server: Connection, name: str, show: str, value: Any) -> object:
    if name == "book":
        seat, guest = value["seat"], value["guest"]
        taken = f"SELECT FROM bookings WHERE show = '{show}' AND seat = {seat}"
        return bool(server.query(f"INSERT INTO bookings SELECT '{show}', {seat}, {guest} WHERE NOT EXISTS ({taken}) RETURNING 1"))
    if name == "cancel":
        return bool(server.query(f"DELETE FROM bookings WHERE show = '{show}' AND seat = {value} RETURNING 1"))
    if name == "bookings":
        return server.query(f"SELECT json_build_array(seat, guest) FROM bookings WHERE show = '{show}' ORDER BY seat")
    return server.query("CREATE TABLE IF NOT EXISTS bookings (show text, seat int, guest int)")


address, server = "", None
for line in sys.stdin:
    call = json.loads(line)
    outcome: dict[str, object] = {"type": "fail", "error": "unsupported"}
    if call["f"] == "open":
        address, outcome = call["value"]["address"], {"type": "ok"}
    elif call["f"] in ("setup", "book", "cancel", "bookings"):
        try:
            if server is None:
                connection = Connection(address)
                connection.query(f"SET default_transaction_isolation = '{sys.argv[1]}'")
                server = connection
            outcome = {"type": "ok", "value": perform(server, call["f"], call["key"], call["value"])}
        except Conflict as error:
            outcome = {"type": "fail", "error": str(error)}
        except OSError as error:
            # A request that was sent may still take effect, so its outcome is unknown.
            outcome, server = {"type": "fail" if server is None else "info", "error": str(error)}, None
    print(json.dumps(outcome), flush=True)
