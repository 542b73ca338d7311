"""One test's run: the `mvm-ci` process that owns its machines and decides its verdict.

The process gets the engine's socket as standard input, logs to standard error, and prints its
result as JSON. It ends with pytest.
"""

from __future__ import annotations

import functools
import json
import os
import re
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, suppress
from importlib.metadata import distribution
from pathlib import Path
from traceback import format_list
from typing import IO, Any
from unittest import SkipTest

import pytest
from mvm_ci import Lab, MachineError, RequestedAssertionFailed
from mvm_ci_driver import evidence, script
from mvm_ci_driver.engine import Engine
from mvm_ci_driver.log import describe

# The name of a run directory also has a time and a process id, and must fit into 255 bytes.
NAME_LENGTH_MAX = 100
# How long an interrupted process may take to end its machines and write its report.
STOP_SECONDS = 30
# A test that ends with one of these claims nothing, so the run's own evidence decides.
SKIPS = (pytest.skip.Exception, pytest.xfail.Exception, SkipTest)


class Run:
    def __init__(self, item: pytest.Item) -> None:
        self._item = item
        self._resources = ExitStack()
        self._process: subprocess.Popen[bytes] | None = None
        self._lab: Lab | None = None
        # The arguments of the request `finished`. A test that was interrupted has none.
        self._ending: dict[str, Any] | None = None
        self._error: BaseException | None = None
        self._teardown_errors: list[BaseException] = []
        self._verdict: str | None = None
        self._summary = "the run has no verdict"
        self._log = ""

    def start(self) -> Lab:
        """Starts the process, and waits until it has the images. The machines are still off."""
        try:
            self._spawn()
            self._lab = Lab(self._engine)
            self._lab.logger._skips = SKIPS
        except (MachineError, OSError, subprocess.SubprocessError, SetupError) as error:
            self._summary, self._ending = f"could not start mvm-ci: {error}", {}
            self.end()
        if self._lab is None:
            pytest.fail(self._summary, pytrace=False)
        self._watch_expected_failure()
        return self._lab

    def _watch_expected_failure(self) -> None:
        """Keeps the exception under `unittest.expectedFailure`, which pytest replaces by an xfail."""
        original = getattr(self._item, "addExpectedFailure", None)
        if original is None:
            return

        def add(test: object, info: Any, *arguments: Any, **named: Any) -> None:
            self._keep(info[1])
            original(test, info, *arguments, **named)

        self._resources.enter_context(pytest.MonkeyPatch.context()).setattr(self._item, "addExpectedFailure", add)

    def watch_teardown(self) -> None:
        """Keeps the errors of the fixtures that end before `mvm`. Hooks get them only after it."""

        def watched(finalizer: Callable[[], object]) -> None:
            try:
                finalizer()
            except (Exception, pytest.fail.Exception) as error:
                if self._process is not None and not isinstance(error, pytest.exit.Exception):
                    # pytest groups the errors of one fixture's finalizers, the last one first.
                    is_group = type(error).__name__.endswith("ExceptionGroup")
                    for each in getattr(error, "exceptions", [error])[::-1] if is_group else [error]:
                        self._teardown_errors.append(each)
                        self._keep(each)
                raise

        finalizers = self._item.session._setupstate.stack[self._item][0]
        finalizers[:] = [functools.partial(watched, finalizer) for finalizer in finalizers]

    def _spawn(self) -> None:
        item, keep = self._item, self._resources.enter_context
        marker = item.get_closest_marker("mvm")
        if marker is not None and (marker.kwargs or not marker.args):
            raise SetupError('the marker takes a path and flags, as in mvm("cluster.toml", "--variant=tls")')
        arguments = marker.args if marker is not None else ()
        has_path = arguments and not str(arguments[0]).startswith("-")
        path, *flags = arguments if has_path else (".", *arguments)
        name = re.sub(r"[^\w-]+", "_", item.name, flags=re.ASCII)[:NAME_LENGTH_MAX].strip("_")
        # Fixtures may have changed the working directory.
        directory = item.config.invocation_params.dir
        test = "::".join([os.path.relpath(item.path, directory), *item.nodeid.split("::")[1:]])
        command = [program(), "pytest-engine", f"--name={name}", f"--test={test}", str(item.path.parent / path)]
        self._stdout, self._stderr = keep(tempfile.TemporaryFile()), keep(tempfile.TemporaryFile())  # noqa: SIM115
        is_live = item.config.getoption("capture", "no") == "no"
        ours, theirs = socket.socketpair()
        self._engine = Engine(ours.detach())
        self._resources.callback(self._engine.close)
        with theirs:
            # In a session of its own, Ctrl-C in the debugger does not reach it.
            self._process = subprocess.Popen(
                [*command, *flags],
                cwd=directory,
                stdin=theirs.fileno(),
                stdout=self._stdout,
                stderr=None if is_live else self._stderr,
                start_new_session=True,
            )
        self._resources.callback(stop, self._process)

    def end(self) -> None:
        """Reports how the test ended, and waits until the machines are gone and the verdict is in."""
        process, self._process = self._process, None
        with self._resources:
            if process is None:
                return
            if self._ending is None:
                process.terminate()
            else:
                # The run may have ended first, as by its time limit.
                with suppress(MachineError):
                    self._engine.tell("test", {"finished": self._ending})
            status = process.wait()
            self._log = read(self._stderr)
            try:
                result = json.loads(read(self._stdout))
                self._verdict, self._summary = result["verdict"], result["summary"]
            except ValueError:
                self._summary = f"mvm-ci ended with status {status} and no verdict\n{self._log}".strip()
                self._log = ""

    def lift_time_limit(self) -> None:
        """Lasts until the test ends, because no hook reports when the debugger stops again."""
        if self._process is not None:
            with suppress(MachineError):
                self._engine.tell("test", {"at_breakpoint": True})

    @staticmethod
    def trim(error: BaseException) -> None:
        """Drops the driver's frames from a failed command, so that the debugger opens in the test."""
        entry, last = error.__traceback__, None
        while entry is not None:
            last = last if script.is_hidden(entry.tb_frame.f_code.co_filename) else entry
            entry = entry.tb_next
        if last is not None and isinstance(error, (RequestedAssertionFailed, MachineError)):
            last.tb_next = None

    def note(self, call: pytest.CallInfo[None], report: pytest.TestReport) -> None:
        """Keeps the test's first exception for the engine, and links the report from a failure."""
        if hasattr(report, "wasxfail") and any(isinstance(each, MachineError) for each in self._teardown_errors):
            del report.wasxfail
            report.outcome = "failed"
        if report.failed:
            self._link(report)
        if self._error is not None or self._process is None:
            return
        error = None if call.excinfo is None else call.excinfo.value
        if isinstance(error, SKIPS) or self._item.config.getoption("setuponly", False):
            self._ending = {"is_skipped": True}
        elif error is not None:
            self._keep(error)
        elif call.when == "call":
            self._ending = {}

    def _keep(self, error: BaseException) -> None:
        if self._error is not None or isinstance(error, SKIPS):
            return
        if isinstance(error, pytest.FixtureLookupError):
            evidence.attach(error, {"code": "test-error"})
        self._error = error
        message = "".join([describe(error), "\n", *format_list(script.frames_of(error))]).rstrip()
        self._ending = {"exception": evidence.report(error, message, script.place_of(error))}

    def interrupt(self) -> None:
        """Notes that pytest is exiting. A subtest that has passed is not the test's end."""
        if self._error is None:
            self._ending = None

    def amend(self, reports: list[pytest.TestReport]) -> list[pytest.TestReport]:
        """Returns the reports of set-up, call and teardown as the verdict requires them."""
        *earlier, last, teardown = reports
        if self._verdict == "failed" and self._error in (None, *self._teardown_errors):
            # As if the test had raised it, so that `xfail` applies.
            call = pytest.CallInfo.from_call(lambda: pytest.fail(self._summary, pytrace=False), last.when)
            made = self._item.ihook.pytest_runtest_makereport(item=self._item, call=call)
            made.duration, last = last.duration, made
            self._link(last)
        elif self._verdict not in ("passed", "failed"):
            # pytest and JUnit have errors only outside of the call.
            earlier, last.when = [], "setup"
            self._fail(last)
        elif last.failed and isinstance(self._error, MachineError):
            # The run has ended first, and the exception says only that.
            self._fail(last)
        self._add_log(last)
        return [*earlier, last, teardown]

    def amend_teardown(self, report: pytest.TestReport) -> None:
        """Makes the teardown an error, unless the run passed or the test's own report has its failure."""
        if self._verdict != "passed" and (self._verdict != "failed" or self._error is None):
            self._fail(report)
            self._add_log(report)

    def _fail(self, report: pytest.TestReport) -> None:
        vars(report).pop("wasxfail", None)
        traceback = report.longreprtext if report.failed and self._lab is not None else None
        report.outcome, report.longrepr = "failed", "\n\n".join(filter(None, [self._summary, traceback]))
        if traceback is None:
            self._link(report)

    def _link(self, report: pytest.TestReport) -> None:
        if self._lab is None or not report.failed:
            return
        link = f"report: {(self._lab.out_dir / 'report.html').as_uri()}"
        # Unlike the report's sections, this reaches JUnit and ignores `--show-capture`.
        add_section = getattr(report.longrepr, "addsection", None)
        if add_section is not None:
            add_section("mvm-ci", link)
        else:
            report.longrepr = f"{report.longrepr}\n{link}"

    def _add_log(self, report: pytest.TestReport) -> None:
        if self._log:
            report.sections.append(("Captured mvm-ci log", self._log))


class SetupError(Exception):
    """The marker or the installation is wrong."""


@functools.cache
def program() -> str:
    """Returns the wheel's program, or else that in PATH. The protocol needs equal versions."""
    wheel = distribution("mvm-ci")
    own = [str(file.locate()) for file in wheel.files or [] if file.name == "mvm-ci"]
    path = next(filter(None, map(shutil.which, [*own, "mvm-ci"])), None)
    if path is None:
        raise SetupError("the program is neither in the installed wheel nor in PATH")
    printed = subprocess.run([path, "--version"], capture_output=True, text=True, check=True).stdout.strip()
    version = re.sub(r"(\.dev0)?\+.*", "", wheel.version)
    if printed.split()[1:2] != [version]:
        raise SetupError(f"the Python module has version {version}, but {path} is {printed}; install the wheel again")
    return str(Path(path).absolute())


def stop(process: subprocess.Popen[bytes]) -> None:
    """Ends and reaps a process that still runs, as after pytest-timeout has interrupted the wait."""
    process.terminate()
    try:
        process.wait(STOP_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def read(file: IO[bytes]) -> str:
    file.seek(0)
    return file.read().decode(errors="replace")
