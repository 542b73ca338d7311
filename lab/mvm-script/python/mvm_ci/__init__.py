"""The types and exceptions of mvm-ci's tests, in scripts and in pytest.

`mvm_ci.script` has the globals of a script.
"""

from __future__ import annotations

from mvm_ci_driver.errors import (
    LivenessViolation,
    MachineError,
    PollingConditionError,
    RequestedAssertionFailed,
    SafetyViolation,
    ServiceFailure,
)
from mvm_ci_driver.faults import Fault
from mvm_ci_driver.lab import Lab
from mvm_ci_driver.machine import Machine
from mvm_ci_driver.waiting import retry

__all__ = [
    "Fault",
    "Lab",
    "LivenessViolation",
    "Machine",
    "MachineError",
    "PollingConditionError",
    "RequestedAssertionFailed",
    "SafetyViolation",
    "ServiceFailure",
    "retry",
]
