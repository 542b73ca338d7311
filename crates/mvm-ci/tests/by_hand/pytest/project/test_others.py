"""Tests that need a terminal, a signal or a look at their output."""

import os
from pathlib import Path

import pytest
from mvm_ci import Lab, retry


@pytest.mark.xfail
def test_late_fixture(request):
    request.getfixturevalue("mvm")


@pytest.mark.mvm(".", "--variant=brief")
def test_time_limit(mvm: Lab):
    retry(lambda _: mvm.faults(), timeout=600)


@pytest.mark.mvm("patient.toml")
def test_debugged(mvm: Lab):
    node = mvm.one
    node.succeed("echo kept >/tmp/state; exit 7")


def test_waits(mvm: Lab):
    mvm.one.connect()
    if "FORK" in os.environ and os.fork() == 0:
        # It keeps the engine's socket open, and ends with the project's directory.
        retry(lambda _: not Path(__file__).exists())
        os._exit(0)
    Path("ready").touch()
    mvm.one.succeed("sleep 600")


@pytest.mark.parametrize(("own", "other"), ["ab", "ba"])
def test_meets(mvm: Lab, own, other):
    mvm.one.succeed(f"echo {own} >/tmp/name")
    Path(own).touch()
    retry(lambda _: Path(other).exists(), timeout=120)
    assert mvm.one.succeed("cat /tmp/name") == f"{own}\n"


@pytest.mark.mvm("workload.toml")
def test_workload(mvm: Lab):
    mvm.start_all()
    mvm.workload.run()


@pytest.mark.mvm("workload.toml")
def test_omitted(mvm: Lab):
    mvm.one.connect()
