"""Finds the tests that a script defines and never runs.

Each test's body gets a first statement that sets a flag. So it does not matter who calls it, a
coroutine or generator counts only once it starts, and other code runs at full speed.
"""

from __future__ import annotations

import ast
import mmap
import re
import unittest
from types import CodeType
from typing import Any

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
        self.defined: set[int] = set()

    def compile(self, source: bytes, path: str) -> CodeType:
        """Compiles a script, whose globals must have this object as `GLOBAL`."""
        tree = ast.parse(source, path)
        self._instrument(tree, None, True)
        # Shared memory also shows the calls in forked processes.
        self.started = mmap.mmap(-1, len(self._functions) + 1)
        return compile(tree if self._functions else source, path, "exec", dont_inherit=True)

    def not_run(self) -> list[str]:
        """Returns the tests that never started. Skipped ones count only if none did."""
        names = []
        skipped = self._skipped if any(self.started[:]) else set()
        for number, (owner, name) in enumerate(self._functions):
            if (owner, name) in skipped:
                continue
            is_test = owner is None or owner in self._classes or (owner, name) in self._inherited
            if is_test and number in self.defined and not self.started[number]:
                names.append(name if owner is None else f"{owner}.{name}")
        return names

    def skip(self, case: unittest.TestCase) -> None:
        """Notes a test that was skipped when its turn came, as by its `setUp`."""
        self._skipped.update((base.__name__, case._testMethodName) for base in type(case).__mro__)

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
            return [node, _statement(f"define_class({node.name})", node)]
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
        has_docstring = ast.get_docstring(node) is not None
        node.body.insert(int(has_docstring), _statement(f"started[{number}] = 1", node))
        return [node, _statement(f"defined.add({number})", node)]


def _is_no_test(decorator: ast.expr) -> bool:
    """Whether a decorator marks a function as a declaration or an attribute."""
    return ast.unparse(decorator).endswith(("overload", "abstractmethod", "property", ".setter"))


def _statement(member: str, place: ast.AST) -> ast.stmt:
    statement = ast.parse(f"{GLOBAL}.{member}").body[0]
    for node in ast.walk(statement):
        ast.copy_location(node, place)
    return statement
