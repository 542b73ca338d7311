"""Keeps with an exception what was observed, for the engine to decide the verdict.

Evidence has the JSON form of `mvm_verdict::Evidence`. That of the engine returns unchanged, except
for its message.
"""

from __future__ import annotations

import time
from bdb import BdbQuit
from typing import Any, Callable

from mvm_ci_driver.errors import MachineError, PollingConditionError, RequestedAssertionFailed

ATTRIBUTE = "_mvm_ci_evidence"
# A deterministic run replaces it by a clock whose reading never lets time pass.
clock: Callable[[], float] = time.monotonic


def attach(error: Exception, evidence: dict[str, Any] | None) -> Exception:
    """Returns `error`, which now carries the evidence."""
    if evidence is not None:
        setattr(error, ATTRIBUTE, (evidence, clock()))
    return error


def of_timeout(seconds: float | None, machine: str | None = None) -> dict[str, Any]:
    return {"code": "timeout", "machine": machine, "waited_ms": round((seconds or 0) * 1000)}


def timed_out(message: str, seconds: float | None, machine: str | None = None) -> Exception:
    """Returns the exception for a wait that has reached its limit."""
    return attach(RequestedAssertionFailed(message), of_timeout(seconds, machine))


def report(error: BaseException, message: str, place: str | None = None) -> dict[str, Any]:
    """Describes an exception that ends a script or a subtest. `place` identifies a failed check."""
    evidence, since = _find(error)
    # Evidence with a time is in the run's log already, and must keep its subject.
    if evidence["code"] in ("assertion", "timeout") and evidence.get("at_ms") is None:
        evidence = {"subject": place, **evidence}
    age = 0 if since is None else max(0, clock() - since)
    return {"evidence": {**evidence, "message": message}, "age_ms": round(age * 1000)}


def _find(error: BaseException | None) -> tuple[dict[str, Any], float | None]:
    """Returns the evidence of an exception or its explicit causes, and the time of that."""
    known = set()
    while error is not None and id(error) not in known:
        known.add(id(error))
        if ATTRIBUTE in vars(error):
            return vars(error)[ATTRIBUTE]
        if isinstance(error, KeyboardInterrupt):
            return {"code": "interrupted"}, None
        is_mistake = isinstance(error, (MachineError, BdbQuit))
        if is_mistake and not isinstance(error, PollingConditionError):
            return {"code": "test-error"}, None
        error = error.__cause__
    return {"code": "assertion"}, None
