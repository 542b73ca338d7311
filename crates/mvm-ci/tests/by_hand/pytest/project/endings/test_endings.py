"""Tests that end in ways that could hide a verdict. Only the first starts a machine."""

import unittest

import pytest
from mvm_ci import Lab, MachineError

pytestmark = pytest.mark.mvm("..")


@pytest.mark.mvm("..", "--variant=strict")
def test_crash(mvm: Lab, subtests):
    with subtests.test():
        pytest.xfail("known")
    mvm.one.succeed("touch /tmp/break")
    mvm.retry(lambda _: mvm.one.get_unit_info("fragile")["ActiveState"] != "active")


@pytest.mark.mvm("..", "--variant=named")
def test_known(mvm: Lab):
    assert mvm["workload"].name == "workload"
    with mvm.subtest("step"):
        pytest.xfail("known")


@pytest.fixture
def ending(mvm, request):
    yield
    raise request.param("at teardown")


@pytest.mark.parametrize("ending", [AssertionError], indirect=True)
def test_check(ending):
    pass


@pytest.mark.xfail
@pytest.mark.parametrize("ending", [MachineError], indirect=True)
def test_trouble(ending):
    pytest.skip("not today")


class TestUnit(unittest.TestCase):
    @pytest.mark.usefixtures("mvm")
    @unittest.expectedFailure
    def test_expected(self):
        raise MachineError("the lab had a problem")


def test_missing(mvm, absent):
    pass


@pytest.mark.parametrize("mvm", ["parameter"])
def test_foreign(mvm):
    pass


@pytest.fixture(scope="session")
def wide():
    yield
    raise RuntimeError("the session's cleanup")


def test_stops(wide, mvm):
    pytest.fail("the last failure")


def test_not_reached():
    pass
