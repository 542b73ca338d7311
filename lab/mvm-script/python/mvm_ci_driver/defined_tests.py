"""Finds the tests that a script defines and never runs to their end.

Each test's body is put in a `with` block that sets flags. So it does not matter who calls it, a
coroutine or generator counts only once it starts, and other code runs at full speed.
"""

from __future__ import annotations

import ast
import mmap
import re
import unittest
from contextlib import ExitStack
from types import CodeType
from typing import Any, Callable

# The script's global that holds its `DefinedTests`.
GLOBAL = "__mvm_ci_tests__"
FUNCTION = re.compile(r"test($|[_A-Z0-9])|runTest$")
CLASS = re.compile(r"Tests?($|[_A-Z0-9])")


class DefinedTests:
    def __init__(self) -> None:
        # The class and name of each function that may be a test. Its index is its number.
        self._functions: list[tuple[str | None, str]] = []
        self._classes: set[str] = set()
        self._inherited: set[tuple[str, str]] = set()
        self._skipped: set[tuple[str, str]] = set()
        self._expected_to_fail: set[tuple[str, str]] = set()
        self.defined: set[int] = set()

    def compile(self, source: bytes, path: str) -> CodeType:
        """Compiles a script, whose globals must have this object as `GLOBAL`."""
        tree = ast.parse(source, path)
        self._instrument(tree, None, True)
        # Shared memory also shows the calls in forked processes.
        self._started, self._returned, self._raised = (mmap.mmap(-1, len(self._functions) + 1) for _ in range(3))
        return compile(tree if self._functions else source, path, "exec", dont_inherit=True)

    def running(self, number: int) -> ExitStack:
        """Notes the start of a test, and returns the context that notes its end."""

        def ended(_type: Any, error: BaseException | None, _traceback: Any) -> None:
            is_exit = isinstance(error, SystemExit) and error.code in (None, 0)
            is_normal = error is None or is_exit or isinstance(error, (unittest.SkipTest, GeneratorExit))
            (self._returned if is_normal else self._raised)[number] = 1

        self._started[number] = 1
        context = ExitStack()
        context.push(ended)
        return context

    def not_run(self) -> list[str]:
        """Returns the tests that never started. Skipped ones count only if none did."""
        skipped = self._skipped if any(self._started[:]) else set()
        return self._names(lambda number: number in self.defined and not self._started[number], skipped)

    def only_raised(self) -> list[str]:
        """Returns the tests that ended with an exception, and never returned."""
        return self._names(lambda number: self._raised[number] and not self._returned[number], self._expected_to_fail)

    def _names(self, is_wanted: Callable[[int], Any], exempt: set[tuple[str, str]]) -> list[str]:
        names = []
        for number, (owner, name) in enumerate(self._functions):
            if (owner, name) in exempt:
                continue
            is_test = owner is None or owner in self._classes or (owner, name) in self._inherited
            if is_test and is_wanted(number):
                names.append(name if owner is None else f"{owner}.{name}")
        return names

    def skip(self, case: unittest.TestCase) -> None:
        """Notes a test that was skipped when its turn came, as by its `setUp`."""
        self._skipped.update(_methods_of(case))

    def expect_failure(self, case: unittest.TestCase) -> None:
        """Notes a test that failed under `expectedFailure`."""
        self._expected_to_fail.update(_methods_of(case))

    def define_class(self, new: Any) -> None:
        """Notes a test class, and the methods that it has from other classes of the script."""
        if not isinstance(new, type):
            return
        if CLASS.match(new.__name__) or issubclass(new, unittest.TestCase):
            owners = {name: base for base in reversed(new.__mro__) for name in vars(base)}
            self._inherited.update((base.__name__, name) for name, base in owners.items())
            for name, member in vars(new).items():
                if FUNCTION.match(name) and any(getattr(it, "__unittest_skip__", False) for it in (new, member)):
                    self._skipped.add((new.__name__, name))

    def _instrument(self, parent: ast.AST, owner: str | None, is_certain: bool) -> None:
        """Visits the statements in `parent`. If only an early exit can skip them, `is_certain`."""
        for field in ("body", "orelse", "finalbody", "handlers", "cases"):
            block = getattr(parent, field, [])
            block[:] = [new for node in block for new in self._rewrite(node, owner, is_certain)]

    def _rewrite(self, node: ast.AST, owner: str | None, is_certain: bool) -> list[ast.AST]:
        if isinstance(node, ast.ClassDef):
            is_case = any(ast.unparse(base).endswith("TestCase") for base in node.bases)
            if is_case or CLASS.match(node.name):
                self._classes.add(node.name)
            self._instrument(node, node.name, is_certain)
            return [node, _statement(f"{GLOBAL}.define_class({node.name})", node)]
        if not isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
            self._instrument(node, owner, is_certain and isinstance(node, ast.With))
            return [node]
        self._instrument(node, None, False)
        if not FUNCTION.match(node.name) or any(map(_is_no_test, node.decorator_list)):
            return [node]
        number = len(self._functions)
        self._functions.append((owner, node.name))
        if is_certain:
            self.defined.add(number)
        first = int(ast.get_docstring(node) is not None)
        block = _statement(f"with {GLOBAL}.running({number}): pass", node)
        block.body += node.body[first:]
        node.body[first:] = [block]
        return [node, _statement(f"{GLOBAL}.defined.add({number})", node)]


def _methods_of(case: unittest.TestCase) -> list[tuple[str, str]]:
    return [(base.__name__, case._testMethodName) for base in type(case).__mro__]


def _is_no_test(decorator: ast.expr) -> bool:
    """Whether a decorator marks a function as a declaration or an attribute."""
    return ast.unparse(decorator).endswith(("overload", "abstractmethod", "property", ".setter"))


def _statement(source: str, place: ast.AST) -> Any:
    statement = ast.parse(source).body[0]
    for node in ast.walk(statement):
        ast.copy_location(node, place)
    return statement
