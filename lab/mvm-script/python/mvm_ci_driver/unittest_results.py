"""Watches the results of unittest, whose runners catch the exceptions of tests."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Callable
from unittest import TestCase, TestResult


@contextmanager
def watched(
    fail: Callable[[BaseException], None], skip: Callable[[TestCase], None], expect: Callable[[TestCase], None]
) -> Iterator[None]:
    """Reports the failures, skips and expected failures that any `TestResult` records meanwhile."""
    listeners: dict[str, Callable[..., Any]] = {
        "addError": lambda test, err: fail(err[1]),
        "addFailure": lambda test, err: fail(err[1]),
        "addSubTest": lambda test, subtest, err: err and fail(err[1]),
        "addUnexpectedSuccess": lambda test: fail(AssertionError(f"{test} was expected to fail")),
        "addExpectedFailure": lambda test, err: expect(test),
        "addSkip": lambda test, reason: isinstance(test, TestCase) and skip(test),
    }
    originals = {name: getattr(TestResult, name) for name in listeners}

    def wrapped(name: str) -> Callable[..., Any]:
        def method(result: TestResult, *arguments: Any, **named: Any) -> Any:
            listeners[name](*arguments, **named)
            return originals[name](result, *arguments, **named)

        return method

    for name in listeners:
        setattr(TestResult, name, wrapped(name))
    try:
        yield
    finally:
        for name, original in originals.items():
            setattr(TestResult, name, original)
