"""A run as one object, for tests that have no globals of their own."""

from __future__ import annotations

from mvm_ci_driver.engine import Engine
from mvm_ci_driver.machine import Machine
from mvm_ci_driver.network import Network
from mvm_ci_driver.waiting import retry
from mvm_ci_driver.workload import Workload
from mvm_ci_driver.world import Driver, variable


class Lab(Driver):
    """The machines of one test, with the functions of scripts. Each machine is an attribute."""

    retry = staticmethod(retry)

    def __init__(self, engine: Engine) -> None:
        super().__init__(engine)
        self.network = Network(engine)
        self.workload = Workload(engine)
        self.log = self.logger

    def __getitem__(self, name: str) -> Machine:
        """Returns a machine by its name in the topology, even if an attribute hides it."""
        machines = {machine.name: machine for machine in [*self.machines, *self._routers]}
        if name not in machines:
            raise KeyError(f"the lab has no machine `{name}`; its machines are {', '.join(machines)}")
        return machines[name]

    def __getattr__(self, name: str) -> Machine:
        # `copy` and `pickle` look up special names on an object without attributes.
        known: list[Machine] = [*vars(self).get("machines", []), *vars(self).get("_routers", [])]
        machines = {variable(machine.name): machine for machine in known}
        if name not in machines:
            raise AttributeError(f"the lab has no `{name}`; its machines are {', '.join(machines)}")
        return machines[name]
