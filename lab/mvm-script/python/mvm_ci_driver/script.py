"""Compiles and runs a script, and reports errors with the script's own lines."""

import linecache
import sys
import threading
import traceback
from bdb import BdbQuit
from contextlib import suppress
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import ModuleType
from typing import Any, Dict, List, Optional, Set

from mvm_ci_driver import evidence, unittest_results
from mvm_ci_driver.defined_tests import GLOBAL, DefinedTests
from mvm_ci_driver.errors import MachineError
from mvm_ci_driver.log import Logger
from mvm_ci_driver.world import variable

# Tracebacks omit the frames of this driver and of Python's standard library.
HIDDEN = (Path(__file__).parent.parent, Path(traceback.__file__).parent)
# Python's separators between chained exceptions.
CAUSE = "The above exception was the direct cause of the following exception:"
CONTEXT = "During handling of the above exception, another exception occurred:"


def syntax_problem(path: str) -> Optional[str]:
    """Returns the script's syntax error, with its line."""
    try:
        compile(Path(path).read_bytes(), path, "exec", dont_inherit=True)
    except (SyntaxError, ValueError) as error:
        return "".join(traceback.format_exception_only(type(error), error)).rstrip()
    return None


def become_main(path: Optional[str], names: Dict[str, Any]) -> Dict[str, Any]:
    """Sets `__main__` and `sys.argv` as `python3 SCRIPT` does. Returns the script's globals."""
    module = sys.modules["__main__"] = ModuleType("__main__")
    # Without a spec, multiprocessing would run the script again in each process that it spawns.
    vars(module).update(names, __spec__=ModuleSpec("__main__", None))
    sys.argv[:] = [path or ""]
    return vars(module)


def execute(path: Optional[str], names: Dict[str, Any], tests: Optional[DefinedTests] = None) -> None:
    """Runs a script with these names as its globals."""
    if path is None:
        raise ValueError("there is no script beside this topology")
    # Let the script import modules from its folder.
    folder = str(Path(path).absolute().parent)
    if folder not in sys.path:
        sys.path.insert(0, folder)
    names["__file__"] = path
    source = Path(path).read_bytes()
    exec(tests.compile(source, path) if tests else compile(source, path, "exec", dont_inherit=True), names)


def run(path: Optional[str], names: Dict[str, Any]) -> Dict[str, Any]:
    """Runs a script. Returns the exception that ended it or failed a test, or else the tests that
    it left out or that only raised.
    """
    tests = names[GLOBAL] = DefinedTests()
    failures = []

    def fail(error: BaseException) -> None:
        failures.append((evidence.report(error, explained(error, names), place_of(error)), evidence.clock()))

    try:
        with unittest_results.watched(fail, tests.skip, tests.expect_failure):
            execute(path, names, tests)
    except BaseException as error:
        if not (isinstance(error, SystemExit) and error.code in (None, 0)):
            fail(error)
    if failures:
        first, since = failures[0]
        first["age_ms"] += max(0, round((evidence.clock() - since) * 1000))
        return {"exception": first}
    return {"tests_not_run": tests.not_run(), "tests_raised": tests.only_raised()}


def explained(error: BaseException, names: Dict[str, Any]) -> str:
    if isinstance(error, KeyboardInterrupt):
        return "the script was interrupted"
    if isinstance(error, BdbQuit):
        return "pdb ended the script: it was quit, or had no input; use breakpoint() at a terminal"
    if isinstance(error, NameError):
        machines = ", ".join(variable(machine.name) for machine in names["machines"])
        return f"{told(error)}\n  the machines are {machines}"
    return told(error)


def place_of(error: BaseException) -> str:
    """Returns the type and lines of an exception, which are the same whenever that check fails."""
    lines = (f"{Path(frame.filename).name}:{frame.lineno}" for frame in reversed(frames_of(error)))
    return f"{type(error).__name__} at {', '.join(dict.fromkeys(lines))}"


def tell_of_threads(log: Logger) -> List[str]:
    """Reports errors that end a thread of the script like the script's own; they do not end the
    script. Returns a list that gains one summary for each place of an error.
    """
    summaries: List[str] = []

    def ended(thread: threading.ExceptHookArgs) -> None:
        if thread.exc_value is not None and not isinstance(thread.exc_value, SystemExit):
            name = thread.thread.name if thread.thread is not None else "a thread"
            summary = f"a thread of the script ended with {place_of(thread.exc_value)}".removesuffix(" at ")
            if summary not in summaries:
                summaries.append(summary)
            # Logging fails after the script has ended, when its machines are gone too.
            with suppress(MachineError):
                log.warning(f"{name} ended with an error, and the script continues:\n{told(thread.exc_value)}")

    threading.excepthook = ended
    return summaries


def told(error: BaseException) -> str:
    """Formats an exception and its causes, without the frames of this driver."""
    linecache.checkcache()
    texts: List[str] = []
    known: Set[int] = set()
    each: Optional[BaseException] = error
    while each is not None and id(each) not in known:
        known.add(id(each))
        texts.insert(0, told_alone(each))
        context = None if each.__suppress_context__ else each.__context__
        if each.__cause__ is not None:
            texts.insert(0, CAUSE)
            each = each.__cause__
        elif context is not None and frames_of(context):
            texts.insert(0, CONTEXT)
            each = context
        else:
            each = None
    return "\n\n".join(texts)


def told_alone(error: BaseException) -> str:
    frames = frames_of(error)
    lines = ["Traceback (most recent call last):\n", *traceback.format_list(frames)] if frames else []
    return "".join([*lines, *traceback.format_exception_only(type(error), error)]).rstrip()


def frames_of(error: BaseException) -> List[traceback.FrameSummary]:
    return [frame for frame in traceback.extract_tb(error.__traceback__) if not is_hidden(frame.filename)]


def is_hidden(filename: str) -> bool:
    return any(folder in Path(filename).parents for folder in HIDDEN)
