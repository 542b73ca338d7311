"""The pytest plugin: the fixture and the marker `mvm`, and the verdict in pytest's reports.

pytest loads this file in every project of an environment, so it uses only what old versions of
pytest have, and imports the rest when a test asks for the fixture.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING, Any

import pytest
from _pytest.runner import runtestprotocol

if TYPE_CHECKING:
    from mvm_ci import Lab

    from mvm_ci_pytest.run import Run

# The run of the current test, from the set-up of its fixture until its last report.
_runs: dict[pytest.Item, Run] = {}
# The tests whose reports wait for their verdict, each with its failure so far.
_waiting: dict[pytest.Item, pytest.TestReport | None] = {}


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers", "mvm(path, *flags): the topology of the fixture mvm, and flags of `mvm-ci repl` for it"
    )


@pytest.fixture
def mvm(request: pytest.FixtureRequest) -> Iterator[Lab]:
    """Fresh virtual machines from the topology beside the test, or from that of the marker `mvm`."""
    from mvm_ci_pytest.run import Run

    run = _runs[request.node] = Run(request.node)
    try:
        yield run.start()
    finally:
        run.end()


def _uses_fixture(item: pytest.Item) -> bool:
    """A parameter or another fixture may have the same name, and the latter may request ours."""
    info = getattr(item, "_fixtureinfo", None)
    if info is None or "mvm" not in getattr(item, "fixturenames", ()):
        return False
    for definition in reversed(info.name2fixturedefs.get("mvm", ())):
        if "mvm" not in definition.argnames:
            return getattr(definition.func, "__module__", None) == __name__
    return False


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    """Holds a test's reports back until its verdict, which comes last: the debugger and the
    teardown of other fixtures still need the machines.
    """
    if not _uses_fixture(item) or item.config.getoption("forked", False) or item.get_closest_marker("forked"):
        return None
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    _waiting[item] = None
    try:
        reports = runtestprotocol(item, log=False, nextitem=nextitem)
    except BaseException:
        if item in _runs:
            _runs[item].interrupt()
        # A failure still counts if the user quits the debugger.
        if _waiting[item] is not None:
            item.ihook.pytest_runtest_logreport(report=_waiting[item])
        raise
    finally:
        del _waiting[item]
        run = _runs.pop(item, None)
    *earlier, teardown = reports if run is None else run.amend(reports)
    for report in earlier:
        item.ihook.pytest_runtest_logreport(report=report)
    for report in _finish_teardown(item, teardown):
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


def _finish_teardown(item: pytest.Item, teardown: pytest.TestReport) -> list[pytest.TestReport]:
    """Ends the wider fixtures if the session stops here, as by `-x`. pytest did not know that at the
    teardown, and cannot report their errors later.
    """
    session = item.session
    if session.shouldfail or session.shouldstop:
        exits = (KeyboardInterrupt, pytest.exit.Exception)
        call = pytest.CallInfo.from_call(lambda: session._setupstate.teardown_exact(None), "teardown", exits)
        if call.excinfo is not None:
            report = item.ihook.pytest_runtest_makereport(item=item, call=call)
            return [teardown, report] if teardown.failed else [report]
    return [teardown]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    if item in _runs:
        _runs[item].watch_teardown()


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any, None]:
    run = _runs.get(item)
    if run is not None and call.excinfo is not None and not item.config.getoption("fulltrace"):
        run.trim(call.excinfo.value)
    report = (yield).get_result()
    if run is None:
        return
    run.note(call, report)
    if item in _waiting:
        _waiting[item] = report if report.failed else _waiting[item]
    elif call.when == "teardown":
        # The earlier reports are out: another plugin runs the test, or it called `getfixturevalue`.
        _runs.pop(item).amend_teardown(report)


def pytest_enter_pdb() -> None:
    for run in _runs.values():
        run.lift_time_limit()
