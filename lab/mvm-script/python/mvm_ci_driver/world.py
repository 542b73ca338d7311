"""The global names of a test script."""

import functools
import keyword
import os
import re
import unittest
from pathlib import Path
from typing import Any, Callable, Dict, List, Optional

from mvm_ci_driver import preparation
from mvm_ci_driver.duration import DEFAULT, Duration
from mvm_ci_driver.engine import Engine
from mvm_ci_driver.errors import (
    LivenessViolation,
    MachineError,
    PollingConditionError,
    RequestedAssertionFailed,
    SafetyViolation,
    ServiceFailure,
    not_there,
)
from mvm_ci_driver.faults import Fault, faults_of, inject, names_of
from mvm_ci_driver.log import Logger
from mvm_ci_driver.machine import Machine
from mvm_ci_driver.network import Network, Vlan
from mvm_ci_driver.waiting import PollingConditions, retry
from mvm_ci_driver.workload import Workload

# What `mvm_ci.script` exports. It is empty unless mvm-ci has started this Python.
SCRIPT_GLOBALS: Dict[str, Any] = {}


class AssertionTester(unittest.TestCase):
    """The `t` of scripts. Its failures are failed assertions of the script."""

    failureException = RequestedAssertionFailed

    def runTest(self) -> None:
        """Only the assertions are used."""


class Debug:
    def breakpoint(self, host: str = "127.0.0.1", port: int = 4444) -> None:
        """Does nothing: use `mvm-ci test --pause-on-failure` or `mvm-ci repl`."""


def variable(name: str) -> str:
    """The name of a machine's variable."""
    return re.sub(r"\W", "_", name)


class Driver:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        told = engine.tell("test", {"hello": None})
        self.logger = Logger(engine)
        self.machines = [Machine(engine, self.logger, machine) for machine in told["machines"]]
        self._routers = [Machine(engine, self.logger, router) for router in told["routers"]]
        self.machines_qemu = self.machines
        self.machines_nspawn: List[Machine] = []
        self.vlans = [Vlan(number) for number in told["segments"]]
        self.out_dir = Path(told["out_dir"])
        self.subtest = self.logger.subtest
        conditions = PollingConditions()
        self.polling_condition = conditions.decorate
        engine.before_each = conditions.check
        preparation.watch(engine, told["preparation"])

    def names(self) -> Dict[str, Any]:
        """The globals of a script."""
        names: Dict[str, Any] = {
            "start_all": self.start_all,
            "join_all": self.join_all,
            "power_loss": self.power_loss,
            "inject": self.inject,
            "faults": self.faults,
            "subtest": self.subtest,
            "retry": retry,
            "polling_condition": self.polling_condition,
            "wait_for_cluster": self.wait_for_cluster,
            "create_machine": self.create_machine,
            "machines": self.machines,
            "machines_qemu": self.machines_qemu,
            "machines_nspawn": self.machines_nspawn,
            "vlans": self.vlans,
            "network": Network(self._engine),
            "workload": Workload(self._engine),
            "driver": self,
            "log": self.logger,
            "t": AssertionTester(),
            "debug": Debug(),
            "dump_machine_ssh": self.dump_machine_ssh,
            "serial_stdout_on": self.serial_stdout_on,
            "serial_stdout_off": self.serial_stdout_off,
            "os": os,
            "Machine": Machine,
            "BaseMachine": Machine,
            "QemuMachine": Machine,
            "NspawnMachine": Machine,
            "RequestedAssertionFailed": RequestedAssertionFailed,
            "SafetyViolation": SafetyViolation,
            "LivenessViolation": LivenessViolation,
            "ServiceFailure": ServiceFailure,
            "MachineError": MachineError,
            "PollingConditionError": PollingConditionError,
        }
        names.update({f"vlan{vlan.nr}": vlan for vlan in self.vlans})
        names.update({router.name: router for router in self._routers})
        machines = {variable(machine.name): machine for machine in self.machines}
        self._warn_of(machines, names)
        names.update(machines)
        if len(self.machines) == 1:
            names["machine"] = self.machines[0]
        return names

    def _warn_of(self, machines: Dict[str, Machine], names: Dict[str, Any]) -> None:
        """Warns about machines that a script cannot name, or whose names shadow a name that it may need."""
        for name, machine in machines.items():
            place = self.machines.index(machine)
            if keyword.iskeyword(name):
                self.logger.warning(f"`{name}` is a Python keyword: use machines[{place}] for this machine")
            elif name in names:
                self.logger.warning(f"in this script, `{name}` is the machine and hides the driver's own `{name}`")

    def start_all(self) -> None:
        """Starts every machine. Waits only for NAT routers, since no command to another machine would wait for them."""
        for machine in self._routers + self.machines:
            machine.start()
        for router in self._routers:
            router.connect()

    def join_all(self) -> None:
        """Waits until every machine is off, except NAT routers."""
        for machine in self.machines:
            machine.wait_for_shutdown()

    def power_loss(self, *machines: Any, writes: str = "draw") -> Fault:
        """Cuts the power of machines, or lists of them, at one instant; see `Machine.power_loss`."""
        return self.inject({"power_loss": {"machines": names_of(machines), "writes": writes}})

    def inject(self, fault: Any) -> Fault:
        """Injects a fault that is given as a value, as in events.jsonl: `inject({"hang": {"machine": "n1"}})`."""
        return inject(self._engine, fault)

    def faults(self) -> List[Fault]:
        """The faults that are in force, oldest first."""
        return faults_of(self._engine)

    def serial_stdout_on(self) -> None:
        self.logger.print_serial_logs(True)

    def serial_stdout_off(self) -> None:
        self.logger.print_serial_logs(False)

    def wait_for_cluster(
        self, predicate: Callable[[List[Machine]], Any], timeout: Optional[Duration] = DEFAULT
    ) -> None:
        """Waits until the predicate is true of the machines; a command that fails in it counts as false."""

        @functools.wraps(predicate)
        def holds(last: bool) -> Any:
            try:
                return predicate(self.machines)
            except RequestedAssertionFailed:
                if last:
                    raise
                return False

        retry(holds, timeout=timeout)

    def create_machine(self, *_arguments: Any, **_named: Any) -> Machine:
        raise not_there("create_machine()", "all machines are in the topology file")

    def dump_machine_ssh(self) -> None:
        for machine in self.machines:
            self.logger.info(machine.ssh_backdoor_command())
