"""Faults: how a script injects and reverts them, and those of a machine's clock and disks."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from mvm_ci_driver.duration import DEFAULT, Duration, left, seconds

if TYPE_CHECKING:
    from mvm_ci_driver.engine import Engine
    from mvm_ci_driver.machine import Machine


class Fault:
    """A fault that was injected. It stays until `revert()`, or until the end of the `with` statement that injected it."""

    def __init__(self, engine: Engine, hit: dict[str, Any] | None) -> None:
        """`hit` is the engine's answer; None if there was nothing to do."""
        hit = hit or {}
        self._engine = engine
        self._copy: int = engine.copy
        self._text: str = hit.get("text", "no fault")
        self.id: int | None = hit.get("id")
        self.value: Any = hit.get("fault")
        self.processes: int = hit.get("processes", 0)
        self.files: list[str] = hit.get("files", [])

    def revert(self) -> None:
        """Ends this fault and leaves all others in force. It works while the machine is off or paused, too."""
        self._engine.check_copy(self._copy, self)
        if self.id is not None:
            self._engine.tell("revert", self.id)

    def __enter__(self) -> Fault:  # noqa: PYI034 (`Self` needs Python 3.11)
        return self

    def __exit__(self, *_error: object) -> None:
        self.revert()

    def __repr__(self) -> str:
        return f"<{self._text}>"


def inject(engine: Engine, fault: Any) -> Fault:
    """Injects a fault that is given as in docs/fault.schema.json."""
    if not isinstance(fault, dict) or len(fault) != 1:
        raise ValueError(f'{fault!r} is not a fault such as {{"crash": {{"machine": "node1"}}}}')
    return Fault(engine, engine.ask("inject", fault))


def faults_of(engine: Engine) -> list[Fault]:
    """The faults that are in force, oldest first."""
    return [Fault(engine, hit) for hit in engine.tell("faults", None)]


def name_of(machine: Any) -> str:
    """The name of a machine that is given as such or by name."""
    name = machine if isinstance(machine, str) else getattr(machine, "name", None)
    if not isinstance(name, str):
        raise TypeError(f"{machine!r} is not a machine or the name of one")
    return name


def is_several(machines: Any) -> bool:
    """Whether this is a list, set or generator, and not one machine."""
    return isinstance(machines, Iterable) and not isinstance(machines, (str, bytes))


def names_of(machines: Iterable[Any]) -> list[str]:
    """The names of machines that are given one by one, in lists, or both."""
    return [name for each in machines for name in (names_of(each) if is_several(each) else [name_of(each)])]


class Hold:
    """A file call at which processes are held, until the end of the `with` statement."""

    def __init__(self, machine: Machine, number: int) -> None:
        self._machine = machine
        self._number = number
        self._copy: int = machine._engine.copy

    def wait(self, timeout: Duration | None = DEFAULT) -> str:
        """Waits until the processes are held, and returns the path in the call."""
        self._machine._engine.check_copy(self._copy, self)
        path = self._machine._wait("wait_for_hold", number=self._number, timeout=left(timeout))
        return str(path)

    def __enter__(self) -> Hold:  # noqa: PYI034 (`Self` needs Python 3.11)
        return self

    def __exit__(self, error: type[BaseException] | None, *_details: object) -> None:
        self._machine._engine.check_copy(self._copy, self)
        try:
            if error is None:
                self._machine._tell("wait_for_hold", number=self._number, timeout=0)
        finally:
            self._machine._tell("release_hold", number=self._number)


class Clock:
    """A machine's wall clock. Its faults add up, and stay when the machine is started again."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    def jump(self, by: float | timedelta) -> Fault:
        """Moves the clock ahead or back. Monotonic clocks do not change."""
        return self._machine._inject("clock_jump", seconds=signed(by))

    def drift(self, ppm: float) -> Fault:
        """Makes the clock run fast by `ppm`, or slow if it is negative. The monotonic clock drifts, too."""
        return self._machine._inject("clock_drift", ppm=ppm)

    def strobe(self, by: float | timedelta, every: Duration) -> Fault:
        """Moves the clock now, back after `every`, and so on."""
        return self._machine._inject("clock_strobe", seconds=signed(by), every=seconds(every))

    def clear(self) -> None:
        """Ends all faults of the clock, and sets it to the lab's time."""
        self._machine._ask("clear_clock")

    def offset(self) -> float:
        """Measures how many seconds the clock is ahead of the lab's time."""
        return float(self._machine._ask("clock_offset"))


class Disk:
    """A disk of a machine. Each method sets one aspect, which stays across crashes."""

    def __init__(self, machine: Machine, name: str) -> None:
        self._machine = machine
        self._name = name

    def errors(
        self,
        read: float | None = None,
        write: float | None = None,
        flush: float | None = None,
        bytes: tuple[int, int] | None = None,
    ) -> Fault:
        """Fails requests with these probabilities, in place of earlier errors. With `bytes=(start, end)`, only reads and
        writes that touch this part of the disk fail."""
        replaces = any("disk_errors" in fault.value for fault in faults_of(self._machine._engine))
        if read is None and write is None and flush is None and not replaces:
            raise ValueError("errors() would fail no request: give a probability for read, write or flush")
        return self._inject("disk_errors", read=read or 0, write=write or 0, flush=flush or 0, bytes=bytes)

    def slow(self, latency: Duration, jitter: Duration = 0) -> Fault:
        """Delays each request by `latency`, and by up to `jitter` more."""
        return self._inject("disk_slow", latency=seconds(latency), jitter=seconds(jitter))

    def stall(self) -> Fault:
        """Holds back all responses of the disk."""
        return self._inject("disk_stall")

    def lie(self) -> Fault:
        """Acknowledges flushes without doing them, so that a power loss also takes flushed writes."""
        return self._inject("disk_lie")

    def flip_bits(self, likelihood: float) -> Fault:
        """Flips one bit of a read, with this probability. The stored data does not change."""
        return self._inject("disk_flip_bits", probability=likelihood)

    def fill(self) -> Fault:
        """Fills the file systems on the disk."""
        return self._inject("disk_full")

    def clear(self) -> None:
        """Ends all faults of the disk."""
        self._machine._ask("clear_disk", disk=self._name)

    def _inject(self, kind: str, **values: Any) -> Fault:
        return self._machine._inject(kind, disk=self._name, **values)


def signed(duration: float | timedelta) -> float:
    """A duration in seconds that may be less than 0."""
    return duration.total_seconds() if isinstance(duration, timedelta) else duration
