"""The workload of the topology: clients run operations during faults, and their history is checked."""

from __future__ import annotations

from typing import Any

from mvm_ci_driver import evidence, preparation
from mvm_ci_driver.duration import Duration, seconds
from mvm_ci_driver.engine import Engine
from mvm_ci_driver.errors import LivenessViolation, SafetyViolation, ServiceFailure

VIOLATIONS = {
    "safety": SafetyViolation,
    "property": SafetyViolation,
    "liveness": LivenessViolation,
    "crash": ServiceFailure,
    "exit": ServiceFailure,
    "forbidden-log": ServiceFailure,
}


class Workload:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    def run(
        self,
        kind: str | None = None,
        faults: list[str] | None = None,
        time: Duration | None = None,
        clients: int | None = None,
    ) -> dict[str, Any]:
        """Runs the workload on the machines, and returns its statistics. Omitted arguments come from the topology;
        command-line flags override both.

        Raises SafetyViolation, LivenessViolation or ServiceFailure if the system is at fault, and MachineError if the
        run proved nothing.
        """
        asked = {"kind": kind, "faults": faults, "seconds": seconds(time), "clients": clients}
        given = {name: value for name, value in asked.items() if value is not None}
        preparation.end()
        told: dict[str, Any] = self._engine.wait("workload", given)
        if "violation" in told:
            violation = VIOLATIONS[told["violation"]](told["message"])
            raise evidence.attach(violation, told.get("evidence"))
        return told
