"""A script in a deterministic run: it takes turns with the engine, and its clocks show virtual
time.

The script sends {"wait_until": NANOSECONDS} when it waits. The engine then sends one answer, or
nothing but "now" if that time comes first.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import math
import operator
import random
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from mvm_ci_driver import evidence
from mvm_ci_driver.engine import LOOK_SECONDS, Engine
from mvm_ci_driver.errors import MachineError

NANOSECONDS = 10**9
NEVER = 2**64 - 1
# The Unix time at which a run begins on the lab's clock.
EPOCH = 1_798_761_600 * NANOSECONDS
# A script that polls the clock or the lab this many times while no time passes is in a busy wait,
# and is made to sleep.
SPINS_MAX = 100
SPIN_SECONDS = 0.01


class SteppedEngine(Engine):
    """An engine without a reading thread."""

    _now = 0
    _spins = 0
    _folder: Path | None = None
    _modules: frozenset[str] = frozenset()

    def _listen(self) -> None:
        pass

    def ask(self, area: str, what: Any) -> Any:
        self.record_modules()
        self._spin()
        return super().ask(area, what)

    def wait(self, area: str, what: Any) -> Any:
        self.record_modules()
        self._spin()
        return super().wait(area, what)

    def now(self) -> int:
        """Returns the nanoseconds since the run began."""
        self._spin()
        return self._now

    def sleep(self, seconds: Any, /) -> None:
        """Replaces `time.sleep`, with its errors."""
        duration = seconds if isinstance(seconds, float) else operator.index(seconds)
        if math.isnan(duration) or duration < 0:
            raise ValueError("sleep length must be non-negative")
        self.record_modules()
        end = min(self._now + math.ceil(duration * NANOSECONDS), NEVER)
        if end == self._now:
            self._spin()
        while self._now < end:
            self._turn(end)

    def watch_modules(self, script: str) -> None:
        """Makes the modules that are imported from the script's directory from now on inputs of the
        run.
        """
        self._folder, self._modules = Path(script).absolute().parent.resolve(), frozenset(sys.modules)

    def record_modules(self) -> None:
        """Reports the new ones. It is called before time passes, because a replay may stop at any
        moment.
        """
        if self._folder is None or len(sys.modules) == len(self._modules):
            return
        new, self._modules = sys.modules.keys() - self._modules, frozenset(sys.modules)
        for name in sorted(new):
            file = Path(getattr(sys.modules[name], "__file__", None) or "/")
            is_ours = name.partition(".")[0] in ("mvm_ci", "mvm_ci_driver", "test_driver")
            if not is_ours and file.parent.resolve().is_relative_to(self._folder) and file.is_file():
                self.tell("test", {"imported": {"name": name, "hash": hashlib.sha256(file.read_bytes()).hexdigest()}})

    def _spin(self) -> None:
        self._spins += 1
        if self._spins > SPINS_MAX:
            self.sleep(SPIN_SECONDS)

    def _await(self, future: Future[Any], meanwhile: Callable[[], None] | None) -> None:
        while not future.done():
            self._turn(NEVER if meanwhile is None else self._now + int(LOOK_SECONDS * NANOSECONDS))
            if meanwhile is not None and not future.done():
                meanwhile()

    def _turn(self, until: int) -> None:
        if self._gone is not None:
            raise MachineError(self._gone)
        self._send({"wait_until": until})
        line = self._lines.readline()
        if not line:
            raise MachineError("the engine is gone")
        message = json.loads(line)
        if message["now"] > self._now:
            self._now, self._spins = message["now"], 0
        if "id" in message:
            self._hear(message)


def refusal(what: str) -> Callable[..., Any]:
    """Returns a replacement for a function that would let the host schedule the script."""

    def refuse(*_arguments: object, **_named: object) -> None:
        raise MachineError(f"a deterministic run cannot have {what} in its script; `machine.exec_async()` runs commands side by side")

    return refuse


def begin(descriptor: int, seed: int) -> Engine:
    """Returns the engine, and puts the modules `time`, `random` and `threading` on it."""
    engine = SteppedEngine(descriptor)
    # The timeouts of `subprocess` must stay on host time. It has already imported its clock by
    # name.
    vars(subprocess)["time"] = SimpleNamespace(sleep=time.sleep)
    for name, start in [("time", EPOCH), ("monotonic", 0), ("perf_counter", 0)]:
        setattr(time, f"{name}_ns", lambda start=start: start + engine.now())
        setattr(time, name, lambda start=start: (start + engine.now()) / NANOSECONDS)
    time.sleep = engine.sleep
    evidence.clock = lambda: engine._now / NANOSECONDS
    threading.Thread.start = refusal("threads")  # type: ignore[method-assign]
    threading.Condition.wait = refusal("waits for threads")  # type: ignore[method-assign]
    asyncio.BaseEventLoop.run_forever = refusal("asyncio")  # type: ignore[method-assign]
    random.seed(seed)
    return engine
