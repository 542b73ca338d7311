"""Faults of one machine: its clock, its disks, and what every fault returns."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Any

from mvm_ci_driver.duration import Duration, seconds

if TYPE_CHECKING:
    from mvm_ci_driver.machine import Machine


class Fault:
    """A fault that was made. It stays, unless it is made by a `with` statement, at whose end it is put back."""

    def __init__(self, machine: Machine, what: str, was: Any) -> None:
        self._machine = machine
        self._what = what
        self._was = was

    def __enter__(self) -> Fault:  # noqa: PYI034 (`Self` needs Python 3.11)
        return self

    def __exit__(self, *_error: object) -> None:
        self._machine._tell("put_back", was=self._was)

    def __repr__(self) -> str:
        return f"<{self._machine.name}: {self._what}>"


class Clock:
    """A machine's wall clock, which can be made wrong. Changes add up, and stay when the machine is started again."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    def jump(self, by: float | timedelta) -> Fault:
        """Has the clock jump, ahead or back; monotonic clocks do not notice."""
        return self._machine._fault(f"clock jumped by {by}", jump={"seconds": signed(by)})

    def drift(self, ppm: float) -> Fault:
        """Has the clock run too fast by so many millionths, or too slow; the monotonic clock, too."""
        return self._machine._fault(f"clock drifts by {ppm} ppm", drift={"ppm": ppm})

    def strobe(self, by: float | timedelta, every: Duration) -> Fault:
        """Has the clock jump now, back after a while, and so on."""
        strobe = {"seconds": signed(by), "every": seconds(every)}
        return self._machine._fault(f"clock jumps by {by} and back every {every}", strobe=strobe)

    def clear(self) -> None:
        """Ends all that is wrong with the clock, and sets it to the host's time."""
        self._machine._ask("fault", clear_clock=None)

    def offset(self) -> float:
        """How many seconds the clock is ahead of the host's, as measured now."""
        return float(self._machine._ask("fault", clock_offset=None))


class Disk:
    """A disk of a machine that can fail. Each method changes one aspect, and what is wrong stays across crashes."""

    def __init__(self, machine: Machine, name: str) -> None:
        self._machine = machine
        self._name = name

    def errors(
        self, read: float = 0, write: float = 0, flush: float = 0, bytes: tuple[int, int] | None = None
    ) -> Fault:
        """Has requests fail with an I/O error, each so likely, from 0 to 1, in place of those that failed before; with
        `bytes=(start, end)` only reads and writes that touch this part of the disk."""
        errors = {"read": read, "write": write, "flush": flush, "bytes": bytes}
        return self._fault("fails requests", errors=errors)

    def slow(self, latency: Duration, jitter: Duration = 0) -> Fault:
        """Has each answer take so much longer, and up to `jitter` more."""
        return self._fault("slow", slow={"latency": seconds(latency), "jitter": seconds(jitter)})

    def stall(self) -> Fault:
        """Has the disk give no answers until this is put back."""
        return self._fault("stalls", stall=None)

    def lie(self) -> Fault:
        """Has the disk answer flushes without doing anything: a power loss takes what was flushed, too."""
        return self._fault("lies about flushes", lie=None)

    def flip_bits(self, likelihood: float) -> Fault:
        """Has a random bit of what is read be wrong, so likely for each read."""
        return self._fault("flips bits", flip_bits={"likelihood": likelihood})

    def fill(self) -> Fault:
        """Fills the file system that is mounted from the disk."""
        return self._fault("full", fill=None)

    def clear(self) -> None:
        """Ends all that is wrong with the disk."""
        self._fault("works", clear=None)

    def _fault(self, what: str, **verb: Any) -> Fault:
        return self._machine._fault(f"disk {self._name}: {what}", disk=[self._name, verb])


def signed(duration: float | timedelta) -> float:
    """A duration in seconds that may be less than 0."""
    return duration.total_seconds() if isinstance(duration, timedelta) else duration
