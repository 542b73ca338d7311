"""Network faults. Machines are given as objects or by name; times as seconds or timedelta."""

import time
from contextlib import contextmanager
from typing import Any, Dict, Iterator, List, Optional, Union

from mvm_ci_driver.duration import Duration, seconds
from mvm_ci_driver.engine import Engine
from mvm_ci_driver.faults import Fault, inject, is_several, name_of, names_of
from mvm_ci_driver.machine import Machine

Named = Union[str, Machine]
# Longer than any test.
FOREVER_SECONDS = 366 * 24 * 3600


def inject_into_network(engine: Engine, kind: str, **values: Any) -> Fault:
    return inject(engine, {"network": {"fault": {kind: values or None}}})


class Directions:
    """Some directions of the network. Each method sets one aspect of all of them, and returns them for the next method.
    `revert()`, or the end of a `with` statement, reverts the faults of the calls that made this object, and of those on it."""

    def __init__(self, engine: Engine, which: Dict[str, Any], earlier: Optional["Directions"] = None) -> None:
        self._engine = engine
        self._which = which
        self._earlier = earlier
        self._chain: List[Fault] = list(earlier._chain) if earlier else []
        self._later: List[Fault] = []

    def delay(self, delay: Duration, jitter: Duration = 0, shape: str = "uniform") -> "Directions":
        """Delays each frame, one way. The jitter's shape is uniform, normal or pareto."""
        return self._set("delay", delay=seconds(delay), jitter=seconds(jitter), shape=shape)

    def loss(self, probability: float) -> "Directions":
        """Drops each frame with this probability, from 0 to 1."""
        return self._set("loss", probability=probability)

    def burst_loss(self, enter: float, leave: float, good: float = 0.0, bad: float = 1.0) -> "Directions":
        """Drops frames in bursts (Gilbert-Elliott). Takes the probabilities that a burst begins and ends with each
        frame, and the loss outside and inside a burst.
        """
        return self._set("burst_loss", enter=enter, leave=leave, good=good, bad=bad)

    def duplicate(self, probability: float) -> "Directions":
        return self._set("duplicate", probability=probability)

    def corrupt(self, probability: float) -> "Directions":
        return self._set("corrupt", probability=probability)

    def reorder(self, probability: float, extra: Duration) -> "Directions":
        """Holds each frame back for `extra` with this probability, so that later frames overtake it."""
        return self._set("reorder", probability=probability, extra=seconds(extra))

    def rate(self, bits_per_second: float, queue_bytes: int = 128 * 1024) -> "Directions":
        return self._set("rate", bits_per_second=int(bits_per_second), queue_bytes=int(queue_bytes))

    def mtu(self, size: int) -> "Directions":
        return self._set("mtu", bytes=size)

    def clear(self) -> "Directions":
        """Removes all impairments; cuts stay."""
        self._engine.ask("network", {"clear": {"directions": self._which}})
        return self

    def _set(self, aspect: str, **values: Any) -> "Directions":
        fault = inject_into_network(self._engine, aspect, directions=self._which, **values)
        following = Directions(self._engine, self._which, self)
        following._chain.append(fault)
        earlier: Optional[Directions] = self
        while earlier is not None:
            earlier._later.append(fault)
            earlier = earlier._earlier
        return following

    def revert(self) -> None:
        """Ends these faults, and leaves all others in force."""
        for fault in reversed(self._chain + self._later):
            fault.revert()

    def __enter__(self) -> "Directions":
        return self

    def __exit__(self, *_error: object) -> None:
        self.revert()


class Minority(List[str]):
    """The names of a minority that is cut off. `revert()`, or the end of a `with` statement, ends the partition."""

    def __init__(self, fault: Fault) -> None:
        super().__init__(fault.value["network"]["fault"]["partition"]["groups"][0])
        self._fault = fault

    def revert(self) -> None:
        self._fault.revert()

    def __enter__(self) -> "Minority":
        return self

    def __exit__(self, *_error: object) -> None:
        self.revert()


class Network:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    # Selecting directions

    def link(self, one: Named, other: Named) -> Directions:
        """Both directions between two machines."""
        return self._directions("link", one, other)

    def direction(self, source: Named, target: Named) -> Directions:
        """The direction from source to target."""
        return self._directions("direction", source, target)

    def of(self, machine: Named) -> Directions:
        """Every direction from and to one machine."""
        return self._directions("of", machine)

    def sent_by(self, machine: Named) -> Directions:
        return self._directions("sent_by", machine)

    def sent_to(self, machine: Named) -> Directions:
        return self._directions("sent_to", machine)

    def all(self) -> Directions:
        return self._directions("all")

    def _directions(self, which: str, *machines: Named) -> Directions:
        names = [name_of(machine) for machine in machines]
        return Directions(self._engine, {which: names[0] if len(names) == 1 else names or None})

    # Cuts

    def cut(self, one: Named, other: Named) -> Fault:
        return self._inject("cut", one=name_of(one), other=name_of(other))

    def one_way(self, source: Named, target: Named) -> Fault:
        """Cuts the direction from source to target; the opposite direction is unchanged."""
        return self._inject("one_way", **{"from": name_of(source), "to": name_of(target)})

    def isolate(self, *machines: Any) -> Fault:
        """Cuts machines, or lists of them, off from all others and from each other, on all their interfaces."""
        return self._inject("isolate", machines=names_of(machines))

    def partition(self, *groups: Any) -> Fault:
        """Splits the network into groups: lists, or single machines. Unlisted machines form one more group."""
        listed = [list(group) if is_several(group) else [group] for group in groups]
        if len(listed) == 1 and any(map(is_several, listed[0])):
            listed = [[group] for group in listed[0]]
        return self._inject("partition", groups=[names_of(group) for group in listed])

    def halves(self) -> Fault:
        return self._inject("halves")

    def bridge(self, machine: Named) -> Fault:
        """Splits the other machines into two halves that both reach this machine."""
        return self._inject("bridge", machine=name_of(machine))

    def majorities_ring(self) -> Fault:
        return self._inject("majorities_ring")

    def random_minority(self) -> List[str]:
        """Cuts off the largest minority, and returns its names."""
        return Minority(self._inject("random_minority"))

    def heal(self, *machines: Any) -> None:
        """Heals the link between two machines, all links of one machine or of a list of machines, or else all links."""
        names = names_of(machines)
        if not any(map(is_several, machines)):
            self._ask("heal", machines=names)
            return
        if not names:
            raise ValueError("heal() got an empty list; heal() without arguments heals all links")
        for name in names:
            self._ask("heal", machines=[name])

    def heal_all(self) -> None:
        self.heal()

    @contextmanager
    def partitioned(self, *groups: Any) -> Iterator[None]:
        """A partition that is reverted at the end of the `with`."""
        with self.partition(*groups):
            yield

    def flap(self, one: Named, other: Named, up: Duration, down: Duration, total: Duration) -> None:
        """Leaves a link up and then cuts it, repeatedly; returns after `total`."""
        lasts = seconds(total)
        if lasts is not None and lasts <= (seconds(up) or 0):
            raise ValueError("flap() would never cut the link: total must be longer than up")
        with self._inject("flap", one=name_of(one), other=name_of(other), up=seconds(up), down=seconds(down)):
            time.sleep(FOREVER_SECONDS if lasts is None else lasts)

    # Status and captures

    def status(self) -> Dict[str, Any]:
        """Returns the directions that are cut, and the counters of each network interface."""
        return dict(self._ask("status"))

    def capture(self, filename: str = "network.pcapng") -> None:
        """Records all frames from now on, including dropped ones and the cause, to a file in the run directory."""
        self._ask("capture", file=filename)

    def stop_capture(self, filename: str = "network.pcapng") -> None:
        self._ask("stop_capture", file=filename)

    def _inject(self, kind: str, **values: Any) -> Fault:
        return inject_into_network(self._engine, kind, **values)

    def _ask(self, verb: str, **arguments: Any) -> Any:
        return self._engine.ask("network", {verb: arguments or None})


class Vlan:
    """A segment of the network, by its number."""

    def __init__(self, number: int) -> None:
        self.nr = number
        self.pid: Optional[int] = None
        self.socket_dir: Optional[str] = None

    def stop(self) -> None:
        """Does nothing: segments end with the run."""

    def __repr__(self) -> str:
        return f"<vlan {self.nr}>"
