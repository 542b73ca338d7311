"""The connection to the engine: one JSON object per line, over an inherited socket.

A request is {"id": N, "ask": {AREA: {VERB: ARGUMENTS}}}, its response {"id": N, "value": ...} or
{"id": N, "error": {"kind", "message", "evidence"}}. Several threads may send requests at once.
After Ctrl-C, {"cancel": N} cancels a pending request. Beside AREA, "opened" lists the files that the
script has read since its last request.
"""

import json
import os
import socket
import sys
import threading
from concurrent.futures import Future, wait
from contextlib import suppress
from importlib.util import source_from_cache
from typing import Any, Callable, Dict, Optional, Set, Tuple

from mvm_ci_driver import evidence
from mvm_ci_driver.errors import MachineError, RequestedAssertionFailed

# The interval at which a wait checks whether a polling condition is due.
LOOK_SECONDS = 0.25

KINDS = {
    "assertion": RequestedAssertionFailed,
    "machine": MachineError,
    "value": ValueError,
}


class Engine:
    def __init__(self, descriptor: int) -> None:
        self._socket = socket.socket(fileno=descriptor)
        # Child processes must not keep the socket open.
        self._socket.set_inheritable(False)
        self._lines = self._socket.makefile("r", encoding="utf-8", newline="\n")
        # Never held while sending: the reader thread needs it, and the engine may wait for that
        # thread.
        self._lock = threading.Lock()
        self._sending = threading.Lock()
        self._waiting: Dict[int, "Future[Any]"] = {}
        self._next = 0
        self._opened: Set[str] = set()
        self._gone: Optional[str] = None
        # Changes with each move of `mvm-ci debug`. Each copy numbers its own faults and commands.
        self.copy: int = 0
        self.on_event: Callable[[Dict[str, Any]], None] = lambda event: None
        self.before_each: Callable[[], None] = lambda: None
        os.register_at_fork(after_in_child=self._forked)
        self._listen()

    def _listen(self) -> None:
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def close(self) -> None:
        """Ends the connection, for a process that outlives it."""
        self._socket.shutdown(socket.SHUT_RDWR)
        self._reader.join()
        self._lines.close()
        self._socket.close()

    def watch_files(self) -> None:
        """Reports the files that are read from now on, other than those of the system and Python."""
        driver, library = os.path.dirname(os.path.dirname(__file__)), os.path.dirname(os.__file__)
        ignored = ("/etc/", "/proc/", "/sys/", "/usr/lib/", "/usr/share/", driver, library)

        def audit(event: str, arguments: Tuple[Any, ...]) -> None:
            if event == "open" and arguments[2] & os.O_ACCMODE == os.O_RDONLY:
                with suppress(OSError, TypeError, ValueError):
                    path = os.path.abspath(os.fsdecode(arguments[0]))
                    path = source_from_cache(path) if "/__pycache__/" in path else path
                    is_installed = "/site-packages/" in path or "/dist-packages/" in path
                    if not is_installed and not path.startswith(ignored) and os.path.isfile(path):
                        self._opened.add(path)

        sys.addaudithook(audit)

    def check_copy(self, copy: int, handle: object) -> None:
        """Refuses the handle of a discarded copy, whose number may now mean something else."""
        if copy != self.copy:
            raise ValueError(f"{handle!r} is from before the last move, which discarded it")

    def ask(self, area: str, what: Any) -> Any:
        """Sends a request of the script, after checking the polling conditions that are due."""
        self.before_each()
        return self.tell(area, what)

    def wait(self, area: str, what: Any) -> Any:
        """Sends a wait request, and checks polling conditions while it waits."""
        self.before_each()
        return self.tell(area, what, self.before_each)

    def tell(self, area: str, what: Any, meanwhile: Optional[Callable[[], None]] = None) -> Any:
        future: "Future[Any]" = Future()
        with self._lock:
            if self._gone is not None:
                raise MachineError(self._gone)
            self._next += 1
            number = self._next
            self._waiting[number] = future
            opened = [self._opened.pop() for _ in range(len(self._opened))]
        try:
            self._send({"id": number, "ask": {area: what, "opened": opened} if opened else {area: what}})
            self._await(future, meanwhile)
            return future.result()
        except BaseException:
            if not future.done():
                self._send({"cancel": number})
            raise
        finally:
            with self._lock:
                self._waiting.pop(number, None)

    def _await(self, future: "Future[Any]", meanwhile: Optional[Callable[[], None]]) -> None:
        while meanwhile is not None and not wait([future], LOOK_SECONDS).done:
            meanwhile()

    def _send(self, message: Dict[str, Any]) -> None:
        # File names may contain bytes that are not UTF-8.
        line = json.dumps(message, ensure_ascii=False, allow_nan=False).encode(errors="replace") + b"\n"
        try:
            with self._sending:
                self._socket.sendall(line)
        except OSError as error:
            raise MachineError(f"the engine is gone: {error}") from None

    def _read(self) -> None:
        # The engine may close with requests unread.
        with suppress(OSError):
            for line in self._lines:
                self._hear(json.loads(line))
        with self._lock:
            self._gone = "the engine is gone"
            waiting = list(self._waiting.values())
        for future in waiting:
            if not future.done():
                future.set_exception(MachineError(self._gone))

    def _hear(self, message: Dict[str, Any]) -> None:
        if "event" in message:
            self.on_event(message["event"])
            return
        with self._lock:
            future = self._waiting.get(message["id"])
        if future is None:
            return
        error = message.get("error")
        if error is None:
            future.set_result(message.get("value"))
        else:
            exception = KINDS[error["kind"]](error["message"])
            future.set_exception(evidence.attach(exception, error.get("evidence")))

    def _forked(self) -> None:
        """Disables the connection in a forked child, because responses go to the parent."""
        self._lock = threading.Lock()
        self._gone = "machines answer only the script's own process, not processes that it forked; use threads instead"
