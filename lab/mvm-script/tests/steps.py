"""Ends subtests in every possible way, and checks the result that the engine receives."""

from __future__ import annotations

import sys
from contextlib import suppress

from mvm_ci_driver.log import Logger


class Engine:
    """Stores the error of the last subtest."""

    def __init__(self) -> None:
        self.error: str | None = None

    def tell(self, _area, what):
        if "subtest_ended" in what:
            error = what["subtest_ended"]["error"]
            self.error = error and error["evidence"]["message"]


engine = Engine()


def error_of(body) -> str | None:
    with suppress(SystemExit, ZeroDivisionError), Logger(engine).subtest("a step"):
        body()
    return engine.error


assert error_of(lambda: None) is None
assert error_of(lambda: sys.exit(3)) == "SystemExit: 3"
assert error_of(lambda: sys.exit(0)) is None
assert error_of(lambda: 1 / 0) == "ZeroDivisionError: division by zero"
assert error_of(sys.exit) is None
