"""Runs a user's model for mvm-ci, whose search and generator send requests as lines of JSON.

A request is `[METHOD, ARGUMENT, ...]` for `Host`, and its response `{"Ok": VALUE}` or
`{"Err": MESSAGE}`. States are kept as pickles, so that a model may change `self` in place.
"""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import enum
import faulthandler
import inspect
import json
import os
import pickle
import random
import sys
import traceback
import types
from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from typing import Any

MODULE = "__model__"
# So many steps run twice, to find a model whose results do not follow from its state.
REPEATED_STEPS = 2000
TWINS_MAX = 6
OUTCOMES_MAX = 1000
STATE_BYTES_MAX = 128 << 20
SHOWN_MAX = 200
SURVEY_KEYS, KEY_DRAWS = 20, 150
# The final reads of a key are complete once so many draws bring no new one.
READ_DRAWS, FINAL_READS_MAX = 60, 200
FINAL_CHANGES = 5

# Histories keep larger integers as strings or floats.
INTEGERS = range(-(2**63), 2**63)
IMPURE = (
    "equal states gave different outcomes; a method must not depend on the order of a dict or a set, "
    "on attributes of the class, on globals, on the time or on random numbers"
)

Operation = tuple[str, Any]


class ModelError(Exception):
    """A model breaks a rule of this interface."""


class NoChoice(BaseException):
    """`choose` got no options, so this outcome is impossible."""


def frozen(value: Any, is_loose: bool) -> object:
    """Returns a key that equal states share, whatever the order of their dicts and sets.

    A loose one also ignores the entries that a `defaultdict` adds when it is read.
    """
    kind = type(value)
    if value is None or kind in (int, str):
        return value
    if kind in (list, tuple, set, frozenset):
        items = (frozen(item, is_loose) for item in value)
        return kind, tuple(items) if kind in (list, tuple) else frozenset(items)
    if is_loose and kind is collections.defaultdict and value.default_factory:
        return frozen({key: item for key, item in value.items() if item != value.default_factory()}, is_loose)
    if kind in (dict, collections.defaultdict, collections.Counter):
        return kind, frozenset(frozen(item, is_loose) for item in value.items())
    if all(base.__module__ == MODULE and "__slots__" not in vars(base) for base in kind.__mro__[:-1]):
        return kind, frozen(getattr(value, "__dict__", None), is_loose)
    return pickle.dumps(value)


def key_of(state: bytes, is_loose: bool = False) -> object:
    try:
        return frozen(pickle.loads(state), is_loose)
    except RecursionError:
        return state


def matches(expected: Any, actual: Any) -> bool:
    """Compares a model's result with JSON."""
    if isinstance(expected, enum.Enum):
        return matches(expected.value, actual)
    if type(expected) is int and expected not in INTEGERS:
        return actual in (str(expected), float(expected))
    if expected is None or isinstance(expected, (int, float, str)):
        # In Python, True equals 1.
        return bool(expected == actual) and isinstance(expected, bool) == isinstance(actual, bool)
    if expected is ...:
        return True
    if isinstance(expected, dict):
        names = [key if isinstance(key, str) else json.dumps(key) for key in expected]
        if not isinstance(actual, dict) or set(names) != set(actual):
            return False
        return all(matches(item, actual[name]) for name, item in zip(names, expected.values()))
    if isinstance(expected, (list, tuple, collections.deque, AbstractSet)):
        if not isinstance(actual, list) or len(actual) != len(expected):
            return False
        if isinstance(expected, AbstractSet):
            table = [[matches(item, other) for other in actual] for item in expected]
            return all(map(any, table)) and all(map(any, zip(*table)))
        return all(map(matches, expected, actual))
    if dataclasses.is_dataclass(expected):
        return matches(vars(expected), actual)
    raise ModelError(f"a result must be like JSON, a set or `...`, but it has {expected!r}")


def small_integer(digits: str) -> int:
    if int(digits) not in INTEGERS:
        raise ModelError(f"draw returned {digits}, which needs more than 64 bits with its sign; make it a string")
    return int(digits)


def shown(value: Any) -> str:
    """Returns JSON where that is possible, since the system's results are shown so."""
    try:
        text = json.dumps(value, separators=(",", ":"), ensure_ascii=False)
    except (TypeError, ValueError):
        text = repr(value)
    text = "".join(letter if letter.isprintable() else " " for letter in text)
    return text if len(text) <= SHOWN_MAX else text[:SHOWN_MAX] + "..."


class Method:
    """The rule of one operation."""

    def __init__(self, function: types.FunctionType) -> None:
        self.function = function
        self.line: int = inspect.unwrap(function).__code__.co_firstlineno
        parameters = list(inspect.signature(function).parameters.values())[1:]
        names = [parameter.name for parameter in parameters]
        self.needs_value = any(it.default is it.empty and it.name != "choose" for it in parameters)
        self.chooses = "choose" in names
        self.parameters = [name for name in names if name != "choose"]

    def arguments(self, value: Any) -> dict[str, Any]:
        names = self.parameters
        if not names or (value is None and not self.needs_value):
            return {}
        if len(names) == 1 or not isinstance(value, (dict, list)):
            return {names[0]: value}
        if isinstance(value, dict):
            return value
        if len(value) > len(names):
            raise ModelError(f"the value has more items than the parameters {', '.join(names)}")
        return dict(zip(names, value))

    def outcomes(self, state: bytes, value: Any) -> list[tuple[Any, bytes]]:
        """Returns the result and the next state for each way in which the method may choose."""
        outcomes: list[tuple[Any, bytes]] = []
        scripts: list[list[int]] = [[]]
        script: list[int] = []
        taken: list[int] = []

        def choose(options: Iterable[Any]) -> Any:
            listed = list(options)
            if not listed:
                raise NoChoice
            if len(taken) < len(script):
                taken.append(script[len(taken)])
            else:
                scripts.extend([*taken, other] for other in range(1, len(listed)))
                taken.append(0)
            if taken[-1] >= len(listed):
                raise ModelError(IMPURE)
            return listed[taken[-1]]

        for _ in range(OUTCOMES_MAX):
            script, taken, model = scripts.pop(), [], pickle.loads(state)
            # The model may keep or change its arguments.
            arguments = self.arguments(pickle.loads(pickle.dumps(value)) if isinstance(value, (dict, list)) else value)
            if self.chooses:
                arguments["choose"] = choose
            try:
                result = self.function(model, **arguments)
                outcomes.append((result, pickle.dumps(model)))
            except NoChoice:
                pass
            if not scripts:
                return outcomes
        raise ModelError(f"it has more than {OUTCOMES_MAX} ways to choose")


class Host:
    """The requests."""

    def __init__(self) -> None:
        self.path, self.line = "", 1
        self.operation: Operation | None = None
        self.methods: dict[str, Method] = {}
        self.repeats_left = REPEATED_STEPS
        # The state of each key after the operations that have succeeded, in the order of their ends.
        self.guesses: dict[str | None, bytes] = {}
        self.unique = 0
        self.reads: list[str] = []
        self.reads_in_a_row = 0

    def load(self, path: str, source: str) -> dict[str, Any]:
        self.path = path
        module = sys.modules[MODULE] = types.ModuleType(MODULE)
        module.__file__ = path
        sys.path.insert(0, os.path.dirname(os.path.abspath(path)))
        exec(compile(source, path, "exec", dont_inherit=True), vars(module))  # noqa: S102 - the model is code
        self.model: Any = vars(module).get("Model")
        if not isinstance(self.model, type):
            raise ModelError("the file must define a class named Model")
        for name, function in inspect.getmembers(self.model, inspect.isfunction):
            if not name.startswith("_"):
                self.methods[name] = Method(function)
        self.drawing = self.methods.pop("draw", None)
        self.line = min((method.line for method in self.methods.values()), default=1)
        keys = getattr(self.model, "keys", 0)
        if type(keys) is not int or not 0 <= keys <= 20:
            raise ModelError("keys must be the number of objects in use at a time, from 1 to 20; no operation has that name")
        self.initial = pickle.dumps(self.model())
        self.surroundings, self.step_count = self.outside(), 0
        return {"keys": keys, "lines": {name: method.line for name, method in self.methods.items()}}

    def outcomes(self, state: bytes, name: str, value: Any) -> list[tuple[Any, bytes]]:
        method = self.methods.get(name.replace("-", "_"))
        if method is None:
            return [(..., state)]
        self.line, self.operation = method.line, (name, value)
        return method.outcomes(state, value)

    def outside(self) -> dict[str, bytes]:
        """Returns the data that no method may change, since it is not part of a state."""
        found = {"the module random": pickle.dumps(random.getstate())}
        for owner in (sys.modules[MODULE], *self.model.__mro__[:-1]):
            for name, value in vars(owner).items():
                if not name.startswith("__"):
                    with contextlib.suppress(Exception):
                        found[name] = pickle.dumps(value)
        return found

    def check_outside(self) -> None:
        for name, value in self.outside().items():
            if self.surroundings.get(name) != value:
                self.operation = None
                raise ModelError(
                    f"a method has changed {name}, which is outside self; set the state in __init__, and not on the "
                    "class or in globals, and take the parameter choose instead of random numbers"
                )

    def describe(self, error: BaseException) -> str:
        """Returns the message for an exception, with its place in the model."""
        frames = traceback.extract_tb(error.__traceback__)
        line = next((frame.lineno for frame in reversed(frames) if frame.filename == self.path), self.line)
        text = str(error) if isinstance(error, ModelError) else f"{type(error).__name__}: {error}"
        if isinstance(error, SyntaxError) and error.filename == self.path:
            line, text = error.lineno, f"SyntaxError: {error.msg}"
        if self.operation is not None:
            text += f", in {self.operation[0]} with the value {shown(self.operation[1])}"
        return f"{self.path}:{line}: {text}"

    # Checking.

    def begin(self, calls: list[list[Any]]) -> None:
        """Each call is a name, a value, and a list with its result if that is known."""
        self.calls = calls
        self.states: list[bytes] = []
        self.numbers: dict[object, int] = {}
        self.pickles: dict[bytes, int] = {}
        # Other forms of states, such as with another order in a dict, that are still to be compared.
        self.twins: list[tuple[int, bytes]] = []
        self.twin_counts = collections.Counter[int]()
        self.steps = collections.defaultdict[int, dict[int, list[int]]](dict)
        self.size = 0
        self.number(self.initial)

    def number(self, state: bytes) -> int:
        number = self.pickles.get(state)
        if number is None:
            number = self.pickles[state] = self.numbers.setdefault(key_of(state), len(self.states))
            if number == len(self.states):
                self.states.append(state)
            elif self.twin_counts[number] < TWINS_MAX:
                self.twin_counts[number] += 1
                self.twins.append((number, state))
            self.size += len(state)
            if self.size > STATE_BYTES_MAX:
                raise ModelError("the states of the search exceed the memory limit; use keys, or a smaller state")
        return number

    def successors(self, state: bytes, call: int) -> list[int]:
        name, value, known = self.calls[call]
        outcomes = self.outcomes(state, name, value)
        return sorted({self.number(after) for result, after in outcomes if not known or matches(result, known[0])})

    def step(self, state: int, calls: list[int]) -> list[list[int]]:
        results = [self.successors(self.states[state], call) for call in calls]
        self.steps[state].update(zip(calls, results))
        self.step_count += 1
        if self.step_count & (self.step_count - 1) == 0:
            self.check_outside()
        if self.repeats_left > 0:
            self.repeats_left -= len(calls)
            self.compare(self.states[state], dict(zip(calls, results)))
        return results

    def compare(self, state: bytes, steps: dict[int, list[int]]) -> None:
        if any(self.successors(state, call) != states for call, states in steps.items()):
            raise ModelError(IMPURE)

    def confirm(self) -> bool:
        """Compares a twin with the form that the search has used. Returns whether it was the last."""
        if self.twins:
            number, twin = self.twins.pop()
            self.compare(twin, self.steps[number])
        if not self.twins:
            self.check_outside()
        return not self.twins

    def explain(self, state: int, call: int) -> tuple[str, list[str]]:
        name, value, _ = self.calls[call]
        results = [shown(result) for result, _ in self.outcomes(self.states[state], name, value)]
        return shown(getattr(pickle.loads(self.states[state]), "__dict__", {})), results

    # Drawing.

    def draw_in(self, state: bytes, numbers: random.Random) -> Operation:
        if self.drawing is None:
            raise ModelError("a workload needs a method draw(self, random, unique)")
        self.line, self.operation = self.drawing.line, None
        self.unique += 1
        offered = {"random": numbers, "unique": self.unique}
        arguments = {name: offered[name] for name in self.drawing.parameters if name in offered}
        drawn = self.drawing.function(pickle.loads(state), **arguments)
        drawn = (drawn, None) if isinstance(drawn, str) else drawn
        if not (isinstance(drawn, (tuple, list)) and len(drawn) == 2 and isinstance(drawn[0], str)):
            raise ModelError(f"draw must return a name, or a name and a value, but it returned {drawn!r}")
        return drawn[0], json.loads(json.dumps(drawn[1], allow_nan=False), parse_int=small_integer)

    def survey(self) -> dict[str, bool]:
        """Runs the model alone. Returns the operations that it draws, and whether each only reads."""
        numbers = random.Random(0)
        operations: dict[str, bool] = {}
        results = collections.defaultdict[str, set[str]](set)
        for _ in range(SURVEY_KEYS):
            state = self.initial
            for _ in range(KEY_DRAWS):
                name, value = self.draw_in(state, numbers)
                result, after = numbers.choice(self.outcomes(state, name, value) or [(None, state)])
                results[name].add(repr(result))
                is_same = after == state or key_of(after, is_loose=True) == key_of(state, is_loose=True)
                has_rule = name.replace("-", "_") in self.methods
                operations[name], state = operations.get(name, has_rule) and is_same, after
        declared = getattr(self.model, "reads", None)
        if declared is None and not any(operations.values()):
            raise ModelError("no operation only reads, so a loss may stay unseen; name them in reads, or set reads = []")
        declared = [declared] if isinstance(declared, str) else declared or []
        self.operation = None
        for name in sorted({*declared} - {*operations}):
            raise ModelError(f"reads has {name!r}, which draw never returns")
        for name, only_reads in operations.items():
            if only_reads and len(results[name]) == 1 and name not in declared:
                self.line = self.methods[name.replace("-", "_")].line
                raise ModelError(
                    f"{name} never changes self, and always has the same result; if it is a read, name it in "
                    "reads, and otherwise draw values that exist"
                )
        return {name: only_reads or name in declared for name, only_reads in operations.items()}

    def prepare(self, reads: list[str]) -> None:
        self.reads = reads

    def observe(self, key: str | None, name: str, value: Any, result: Any) -> None:
        outcomes = self.outcomes(self.guesses.get(key, self.initial), name, value)
        for _, after in [outcome for outcome in outcomes if matches(outcome[0], result)][:1] or outcomes[:1]:
            self.guesses[key] = after

    def draw(self, key: str | None, seed: int, only_reads: bool) -> Operation | None:
        random.seed(seed)
        state, numbers = self.guesses.get(key, self.initial), random.Random(seed)
        if only_reads:
            draws = (self.draw_in(state, numbers) for _ in range(READ_DRAWS))
            return next((operation for operation in draws if operation[0] in self.reads), None)
        operation = self.draw_in(state, numbers)
        self.reads_in_a_row = self.reads_in_a_row + 1 if operation[0] in self.reads else 0
        # Without changes, the workload would take the system for one that has not recovered.
        others = (self.draw_in(state, numbers)[0] for _ in range(SURVEY_KEYS * KEY_DRAWS))
        if key is None and self.reads_in_a_row % 20 == 19 and all(name in self.reads for name in others):
            raise ModelError("draw has come to return only reads; set keys, so that new objects replace used ones")
        return operation

    def finals(self, key: str | None) -> list[Operation]:
        """Returns each read that the key's last state leads to, or else a few changes."""
        random.seed(0)
        state, numbers = self.guesses.get(key, self.initial), random.Random(0)
        reads: list[Operation] = []
        misses = 0
        while misses < READ_DRAWS + 20 * len(reads) and len(reads) < FINAL_READS_MAX:
            operation = self.draw_in(state, numbers)
            misses += 1
            if operation[0] in self.reads and operation not in reads:
                reads, misses = [*reads, operation], 0
        return reads or [self.draw_in(state, numbers) for _ in range(FINAL_CHANGES)]


def main() -> None:
    # mvm-ci sends SIGABRT to a model that hangs, and reads the stack from standard error.
    faulthandler.enable()
    requests, responses = os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(0), "wb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    random.seed(0)
    host = Host()
    for line in requests:
        method, *arguments = json.loads(line)
        try:
            response = json.dumps({"Ok": getattr(host, method)(*arguments)})
        except BaseException as error:  # noqa: BLE001 - a model may even exit
            response = json.dumps({"Err": host.describe(error)})
        responses.write(response.encode() + b"\n")
        responses.flush()


main()
