"""Started by the engine: `python3 FOLDER check SCRIPT`, or `run SCRIPT`, `repl [SCRIPT]` or
`debug RUN` with the engine on an inherited socket.
"""

import builtins
import io
import os
import sys
from types import FrameType
from typing import List

from mvm_ci_driver import preparation, script, simulation
from mvm_ci_driver.engine import Engine
from mvm_ci_driver.world import SCRIPT_GLOBALS, Driver


def main(arguments: List[str]) -> int:
    if arguments[0] == "check":
        problem = script.syntax_problem(arguments[1])
        if problem is not None:
            print(problem)
        return 0 if problem is None else 1
    descriptor, seed = int(os.environ.pop("MVM_CI_ENGINE")), os.environ.pop("MVM_CI_ENGINE_SEED", None)
    engine = Engine(descriptor) if seed is None else simulation.begin(descriptor, int(seed))
    driver = Driver(engine)
    # Scripts write their outputs to $out, as under Nix.
    os.environ["out"] = str(driver.out_dir)
    names = driver.names()
    SCRIPT_GLOBALS.update(names)
    thread_errors = script.tell_of_threads(driver.logger)
    if arguments[0] == "run":
        sys.stdout = Printed(engine)
        sys.breakpointhook = lambda *_, **__: open_pdb(engine, sys._getframe(1))
    names["__name__"] = "__main__"
    names["__builtins__"] = builtins
    if arguments[0] == "debug":
        from mvm_ci_driver import travel

        travel.run(engine, names, arguments[1])
        return 0
    path = arguments[1] if len(arguments) > 1 else None
    names = script.become_main(path, names)
    names["test_script"] = lambda: script.execute(path, names)
    names["run_tests"] = names["test_script"]
    if arguments[0] == "repl":
        from mvm_ci_driver import repl

        names["test_script"] = names["run_tests"] = repl.outlived(names["test_script"])
        repl.run(engine, names)
        result = {}
    else:
        engine.watch_files()
        if seed is not None:
            engine.watch_modules(path)
        result = {**script.run(path, names), "thread_errors": thread_errors}
        if seed is not None:
            engine.record_modules()
    preparation.end()
    flush()
    engine.tell("test", {"finished": result})
    # The engine still reads the real stream, but no longer serves requests.
    sys.stdout = sys.__stdout__
    return 1 if "exception" in result else 0


def open_pdb(engine: Engine, frame: FrameType) -> None:
    from mvm_ci_driver.breakpoints import TerminalPdb

    TerminalPdb(engine).set_trace(frame)


class Printed(io.TextIOBase):
    """The script's output, which the engine logs in order with the machines' output.

    Subprocesses and binary writes use the real stream, whose lines are logged too.
    """

    encoding = "utf-8"

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._begun = ""
        self._real = sys.stdout
        self.buffer = self._real.buffer
        os.register_at_fork(after_in_child=lambda: setattr(sys, "stdout", self._real))

    def fileno(self) -> int:
        return self._real.fileno()

    def writable(self) -> bool:
        return True

    def write(self, text: str) -> int:
        *lines, self._begun = (self._begun + text).split("\n")
        if lines:
            self._tell("\n".join(lines))
        return len(text)

    def flush(self) -> None:
        self._real.flush()
        if self._begun:
            self._tell(self._begun)
            self._begun = ""

    def _tell(self, text: str) -> None:
        self._engine.tell("test", {"log": {"level": "info", "text": text, "machine": None}})


def flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        stream.flush()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
