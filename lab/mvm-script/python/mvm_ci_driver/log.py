"""The test's log: lines, nested groups and subtests, which appear in the engine's reports."""

import sys
import time
from contextlib import contextmanager
from enum import IntEnum
from typing import Any, Dict, Iterator, Optional, Tuple, Type

from mvm_ci_driver import evidence
from mvm_ci_driver.engine import Engine


class LogLevel(IntEnum):
    DEBUG = 1
    INFO = 2
    WARNING = 3
    ERROR = 4


class Logger:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._depth = 0
        # The exceptions that leave a subtest without failing it. The pytest plugin sets them.
        self._skips: Tuple[Type[BaseException], ...] = ()
        self.log_level = LogLevel.DEBUG

    def set_log_level(self, level: LogLevel) -> None:
        """Hides `debug`, `info` and `warning` messages below this level."""
        self.log_level = level

    def log(self, message: str, attributes: Optional[Dict[str, str]] = None) -> None:
        machine = (attributes or {}).get("machine")
        self._say("info", message, machine)

    def info(self, message: str, *args: Any, **kwargs: Any) -> None:
        if self.log_level <= LogLevel.INFO:
            self._say("info", message)

    def debug(self, message: str, *args: Any, **kwargs: Any) -> None:
        if self.log_level <= LogLevel.DEBUG:
            self._say("debug", message)

    def warning(self, message: str, *args: Any, **kwargs: Any) -> None:
        if self.log_level <= LogLevel.WARNING:
            self._say("warning", message)

    def error(self, message: str, *args: Any, **kwargs: Any) -> None:
        """As in the NixOS test driver, this ends the test as failed."""
        self._say("error", message)
        sys.exit(1)

    def log_serial(self, message: str, machine: str) -> None:
        self._say("debug", message, machine)

    def log_test_error(self, message: str, *args: Any, **kwargs: Any) -> None:
        self._say("error", message)

    def print_serial_logs(self, enable: bool) -> None:
        self._engine.tell("test", {"log_consoles": {"on": enable}})

    @contextmanager
    def nested(self, message: str, attributes: Optional[Dict[str, str]] = None) -> Iterator[None]:
        self.log(message, attributes)
        self._depth += 1
        began = time.monotonic()
        try:
            yield
        finally:
            self._depth -= 1
            self.log(f"(finished: {message}, in {time.monotonic() - began:.2f} seconds)", attributes)

    @contextmanager
    def subtest(self, name: str, attributes: Optional[Dict[str, str]] = None) -> Iterator[None]:
        """A named part of the test, reported as its own test case. Its failure ends the test."""
        self._engine.tell("test", {"subtest_began": {"name": name}})
        try:
            yield
        except BaseException as error:
            is_exit = isinstance(error, SystemExit) and error.code in (None, 0)
            is_failure = not is_exit and not isinstance(error, self._skips)
            self._ended(name, evidence.report(error, describe(error)) if is_failure else None)
            raise
        self._ended(name, None)

    def _ended(self, name: str, error: Optional[Dict[str, Any]]) -> None:
        self._engine.tell("test", {"subtest_ended": {"name": name, "error": error}})

    def _say(self, level: str, message: str, machine: Optional[str] = None) -> None:
        text = "  " * self._depth + str(message)
        self._engine.tell("test", {"log": {"level": level, "text": text, "machine": machine}})


def describe(error: BaseException) -> str:
    text = str(error)
    name = type(error).__name__
    return f"{name}: {text}" if text else name
