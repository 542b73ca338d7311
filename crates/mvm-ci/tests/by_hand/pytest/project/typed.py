"""A script that mypy accepts. An ignored error that does not occur is an error too."""

from typing import TYPE_CHECKING

import mvm_ci.script
from mvm_ci import Lab, Machine
from mvm_ci.script import machines, network, one, start_all, subtest

start_all()
network.heal()
with subtest("imports"), one.clock.jump(1):
    assert one.succeed("hostname").strip() == machines[0].name
assert isinstance(one, Machine)
assert vars(mvm_ci.script)["driver"] is globals()["driver"]
with open("globals.txt", "w") as file:
    file.write("\n".join(mvm_ci.script.driver.names()))

if TYPE_CHECKING:
    one.succeed(7)  # type: ignore[arg-type]
    network.isolat(one)  # type: ignore[attr-defined]
    start_all(one)  # type: ignore[call-arg]

    def test(mvm: Lab) -> int:
        mvm.workload.run(clients="two")  # type: ignore[arg-type]
        return mvm.one.succeed("true")  # type: ignore[return-value]
