"""The functions that `mvm-ci debug` adds to the prompt. Each move gets a new copy of the run."""

from __future__ import annotations

import operator
import re
import sys
import textwrap
from datetime import timedelta
from pathlib import Path
from typing import Any

from mvm_ci_driver import repl
from mvm_ci_driver.bisection import Bisection
from mvm_ci_driver.duration import Duration, seconds
from mvm_ci_driver.engine import Engine
from mvm_ci_driver.errors import MachineError
from mvm_ci_driver.machine import Machine
from mvm_ci_driver.timeline import MICROSECONDS, Event, Events, Timeline, show

BANNER = """\
Machines: {{machines}}. The run has {events} events in {end}; this is its beginning.
{failure}events(), operations() and logs() list the run; goto(logs("PATTERN")[0]) goes to an entry.
goto(SECONDS), goto(event=N), goto("end"), step(), step(-1), bisect(NAME, "...")
NAME.succeed("..."), .shell_interact() and .core("PROGRAM") use a copy, which each move discards.
help(goto) shows details. Ctrl-C ends a move or a wait, Ctrl-D quits.\
"""
# The lines of events at a stop, and of a failed command's output.
LINES_SHOWN = 5


class Travel:
    def __init__(self, engine: Engine, machines: list[Machine], timeline: Timeline) -> None:
        self._engine = engine
        self._machines = machines
        self._timeline = timeline

    def events(self, pattern: str = "") -> Events:
        """Returns the events of the original run whose text matches a regular expression."""
        return self._timeline.events._matching(pattern)

    def operations(self, pattern: str = "") -> Events:
        """Like events(), for the invocations and completions of the clients' operations."""
        return self._timeline.operations()._matching(pattern)

    def logs(self, pattern: str = "") -> Events:
        """Like events(), for the lines of all services, journals and consoles."""
        return self._timeline.logs()._matching(pattern)

    def now(self) -> float:
        """Returns the time of the last move in seconds, however long commands have run since."""
        return float(self._position()["at_us"] / MICROSECONDS)

    def goto(self, time: Duration | Event | str | None = None, *, event: int | None = None) -> None:
        """Goes to a time in seconds, "end", or just after "failure", an event, operation or line.

        Every move discards all that was done at the prompt, so goto(now()) gives a fresh copy.
        """
        if (time is None) == (event is None):
            raise TypeError('goto() takes either a time, an event or "end", or event=NUMBER')
        if event is not None:
            count = len(self._timeline.events)
            if not -count <= operator.index(event) < count:
                raise ValueError(f"there is no event {event}: the last one is {count - 1}")
            time = self._timeline.events[event]
        self._print_stop(self._move(self._time_us(time)))
        if isinstance(time, Event) and time not in self._timeline.events:
            print(time)

    def step(self, count: int = 1) -> None:
        """Goes `count` events forward, or back if negative. Simultaneous events count as one."""
        if not isinstance(count, int):
            raise TypeError("step() counts events; goto(now() + SECONDS) moves by a time")
        self._print_stop(self._move(self._timeline.step(self._position()["at_us"], count)))

    def bisect(
        self,
        machine: Machine,
        command: str,
        start: Duration | Event | str = 0,
        end: Duration | Event | str = "end",
        timeout: Duration | None = 10,
    ) -> float | None:
        """Goes to the first time at which a command fails after it has succeeded, and returns it.

        Each try has its own copy. A timeout is a failure; a time at which the machine cannot run
        commands is skipped. If no such time is found, it goes back and returns None.
        """
        if not isinstance(machine, Machine) or not isinstance(command, str):
            raise TypeError('bisect() takes a machine and a command: bisect(n1, "test -e /data/a")')
        start_us, end_us, allowed = self._time_us(start), self._time_us(end), seconds(timeout)
        if start_us >= end_us:
            raise ValueError(f"the start {show(start_us)} is not before the end {show(end_us)}")
        origin_us, search = self._position()["at_us"], Bisection(start_us, end_us)
        details: dict[int, str] = {}
        difference = None
        show_line, self._engine.on_event = self._engine.on_event, lambda _: None
        try:
            while (at_us := search.next_time()) is not None:
                difference = self._move(at_us)["difference"] or difference
                search.results[at_us], details[at_us] = self._try(machine, command, allowed)
                outcome = details[at_us].partition("\n")[0]
                print(f"try {len(details)} at {show(at_us)}: {outcome}", flush=True)
        except KeyboardInterrupt:
            print(f"bisect stopped at {show(self._position()['at_us'])}")
            raise
        finally:
            self._engine.on_event = show_line
        print(conclusion(search, details))
        if difference:
            print(f"this result is from a replay that is not exact: {difference}")
        change = search.change()
        self._print_stop(self._move(change[1] if change else origin_us))
        return change[1] / MICROSECONDS if change else None

    def _try(self, machine: Machine, command: str, allowed: float | None) -> tuple[bool | None, str]:
        """Returns whether a command succeeds in the present copy, and a description."""
        try:
            ended = machine._tell("execute", command=command, timeout=allowed)
        except MachineError as error:
            return None, str(error)
        position = self._position()
        took = show(position["clock_us"] - position["at_us"])
        if ended["status"] == 0:
            return True, f"succeeds, and takes {took}"
        how = "times out" if ended["timed_out"] else f"fails with exit code {ended['status']}"
        output = (ended["stdout"].splitlines() + ended["stderr"].splitlines())[-LINES_SHOWN:]
        return False, "\n    ".join([f"{how}, and takes {took}", *output])

    def _time_us(self, time: object) -> int:
        end_us = self._timeline.end_us
        if time == "end":
            return end_us
        if time == "failure" and (time := self._timeline.failure) is None:
            raise ValueError("this run has no failure")
        if isinstance(time, Event):
            time = time.time
        elif isinstance(time, timedelta):
            time = time.total_seconds()
        elif isinstance(time, str) and re.fullmatch(r"\d+(\.\d+)?s?", time):
            time = float(time.rstrip("s"))
        if not isinstance(time, (int, float)):
            found = "a list" if isinstance(time, list) else repr(time)
            raise TypeError(f'expected seconds, one event, "failure" or "end", found {found}')
        if not 0 <= round(time * MICROSECONDS, 0) <= end_us:
            raise ValueError(f"{time}s is not within the run, which ends at {show(end_us)}")
        return round(time * MICROSECONDS)

    def _move(self, at_us: int) -> Any:
        """Returns the new position."""

        def show_progress() -> None:
            passed = self._engine.tell("travel", "progress") / 1000
            status(f"going to {show(at_us)}: passed {passed:.1f}s")

        is_end = at_us == self._timeline.end_us and self._timeline.is_complete
        # The times of events are rounded down, so stop at the end of the microsecond.
        until = None if is_end else at_us * 1000 + 999
        try:
            self._engine.tell("travel", {"goto": until}, show_progress)
        finally:
            status("")
            # Ctrl-C may come too late to cancel the move.
            position = self._position()
            for machine in self._machines:
                if machine.out_dir != Path(position["out_dir"]):
                    machine._enter(position)
                    self._engine.copy += 1
        return position

    def _position(self) -> Any:
        return self._engine.tell("travel", "position")

    def _print_stop(self, position: Any) -> None:
        at_us, end, difference = position["at_us"], position["end"], position["difference"]
        exact = f"NOT EXACT: {difference}" if difference else "exact" if end else "exact so far"
        if end:
            print(f"at {show(at_us)}, the end ({end['verdict']}), {exact}")
            if end.get("message"):
                print(textwrap.indent(end["message"], "    "))
            return
        print(f"at {show(at_us)}, {exact}")
        past = [event for event in self._timeline.events if event._at_us <= at_us]
        for event in past[-LINES_SHOWN:]:
            if event.time == past[-1].time:
                print(event)


def status(text: str) -> None:
    if sys.stderr.isatty():
        print(repl.CLEAR_LINE + text, end="", file=sys.stderr, flush=True)


def conclusion(search: Bisection, details: dict[int, str]) -> str:
    """Describes a finished search, with the tries that show its result."""
    successes, failures, skipped = search.times(True), search.times(False), search.times(None)
    change, shown = search.change(), failures[:1]
    if change:
        between = [time for time in skipped if change[0] < time < change[1]]
        found = f"begins to fail between {show(change[0])} and {show(change[1])}"
        if failures[0] < change[0]:
            found += "; it also fails before its first success"
        shown += [*change, *between[:1], *between[-1:]]
    elif successes and failures:
        found = "fails from the start, but not after its first success"
        shown += successes[:1]
    elif failures:
        found = "fails from the start, and never succeeded"
    elif successes:
        found = "never failed; a failure between two tries would be missed"
        shown += [successes[0], successes[-1], max(details)]
    else:
        found = "could not run at any time"
        shown += skipped[-1:]
    tries = f"{len(details)} tries" + (f", {len(skipped)} skipped" if skipped else "")
    lines = [f"  {show(time)}: {details[time]}" for time in sorted(set(shown))]
    return "\n".join([f"the command {found} ({tries})", *lines])


def run(engine: Engine, names: dict[str, Any], directory: str) -> None:
    """Opens the prompt for the run in `directory`."""
    timeline = Timeline(Path(directory))
    travel = Travel(engine, [value for value in names.values() if isinstance(value, Machine)], timeline)
    for name in ("events", "operations", "logs", "now", "goto", "step", "bisect"):
        if names.get(name) in names["machines"]:
            print(f"the machine {name} is machines[{names['machines'].index(names[name])}] here")
        names[name] = getattr(travel, name)
    if difference := travel._position()["difference"]:
        print(f"the replay is NOT EXACT: {difference}", flush=True)
    failure = f'goto("failure") goes to:\n{timeline.failure}\n' if timeline.failure else ""
    banner = BANNER.format(events=len(timeline.events), end=show(timeline.end_us), failure=failure)
    repl.run(engine, names, banner)
