"""The globals of the running script, for editors and for the script's own modules.

    from mvm_ci.script import network, node1, start_all
"""

from typing import TYPE_CHECKING

from mvm_ci_driver import world as _world

from mvm_ci import *

if TYPE_CHECKING:
    import os as os  # noqa: PLC0414 (this form exports it)
    from typing import cast

    from mvm_ci_driver.network import Network, Vlan
    from mvm_ci_driver.workload import Workload

    driver = cast(_world.Driver, None)
    network: Network
    workload: Workload
    t: _world.AssertionTester
    debug: _world.Debug
    machine: Machine
    vlan1: Vlan
    BaseMachine = Machine
    NspawnMachine = Machine
    QemuMachine = Machine
    create_machine = driver.create_machine
    dump_machine_ssh = driver.dump_machine_ssh
    faults = driver.faults
    inject = driver.inject
    join_all = driver.join_all
    log = driver.logger
    machines = driver.machines
    machines_nspawn = driver.machines_nspawn
    machines_qemu = driver.machines_qemu
    polling_condition = driver.polling_condition
    power_loss = driver.power_loss
    serial_stdout_off = driver.serial_stdout_off
    serial_stdout_on = driver.serial_stdout_on
    start_all = driver.start_all
    subtest = driver.subtest
    vlans = driver.vlans
    wait_for_cluster = driver.wait_for_cluster

    def __getattr__(name: str) -> Machine:
        """Any other name is a machine of the topology."""


if not _world.SCRIPT_GLOBALS:
    raise ImportError("mvm_ci.script is for scripts that mvm-ci runs; in pytest, use the fixture `mvm`")
globals().update(_world.SCRIPT_GLOBALS)
