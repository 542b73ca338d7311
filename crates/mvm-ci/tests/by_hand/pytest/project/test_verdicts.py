"""Tests whose names begin with the result that pytest must report."""

import pytest
from mvm_ci import Lab, MachineError, retry


@pytest.fixture
def marked(mvm, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    mvm.one.fail("test -e /tmp/mark")
    yield mvm.one
    mvm.one.succeed("test -e /tmp/mark")


@pytest.mark.parametrize("turn", ["first", "a/second"])
def test_passed_on_fresh_machines(marked, turn):
    marked.succeed("touch /tmp/mark")


def test_failed_command(mvm: Lab):
    mvm.one.succeed("exit 7")


def test_failed_assertion(mvm: Lab):
    assert [mvm.one.name] == ["two"]


def break_service(mvm: Lab):
    mvm.one.succeed("touch /tmp/break")
    retry(lambda _: mvm.one.get_unit_info("fragile")["ActiveState"] != "active")


@pytest.mark.mvm("--variant=strict")
def test_failed_by_the_run_alone(mvm: Lab):
    break_service(mvm)


@pytest.mark.xfail(strict=True)
@pytest.mark.mvm("topology.toml", "--variant=strict")
def test_xfail_by_the_run_alone(mvm: Lab):
    break_service(mvm)


@pytest.mark.xfail
def test_xfail_assertion(mvm: Lab):
    assert not mvm.machines


def test_skipped_before_any_machine(mvm: Lab):
    pytest.skip("not today")


def test_error_without_a_machine(mvm: Lab):
    pass


@pytest.mark.xfail
def test_error_despite_xfail(mvm: Lab):
    raise MachineError("the lab had a problem")


@pytest.mark.mvm(".", "--variant=broken")
def test_error_despite_a_skip(mvm: Lab):
    mvm.start_all()
    pytest.skip("not today")


@pytest.mark.xfail
@pytest.mark.mvm("absent.toml")
def test_error_without_a_topology(mvm: Lab):
    pass


@pytest.mark.mvm(variant="strict")
def test_error_in_the_marker(mvm: Lab):
    pass
