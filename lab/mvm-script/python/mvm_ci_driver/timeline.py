"""The events, operations and log lines of a recorded run, as `mvm-ci debug` lists them.

Times are whole microseconds. The files may come from an untrusted pack, and are only parsed.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

MICROSECONDS = 10**6
TEXT_CHARACTERS_MAX = 160
# The errors from an event that is not listed, or the partial last line of a run that was killed.
UNREADABLE = (ValueError, KeyError, TypeError, AttributeError)
# A workload's summary is the notes from this one on that have its time.
SUMMARY_HEADING = re.compile(r"(fault|operation)  ")
# The kinds of events that are listed.
TEMPLATES = {
    "machine": "{state}",
    "service": "{service} {state}",
    "role": "{role}",
    "network": "network: {change}",
    "fault": "{change}",
    "step_started": "step began: {step}",
    "step_ended": "step {outcome}: {step}",
    "command": "{told_as}: {command}",
    "log": "{text}",
    "warning": "warning: {text}",
    "note": "{text}",
    "run_ended": "the run ended: {verdict}",
}


def show(at_us: int) -> str:
    return f"{at_us / MICROSECONDS:.6f}s"


@dataclass(frozen=True)
class Event:
    """An event, operation or log line. `time` is in seconds, and `value` is its record."""

    number: int
    _at_us: int
    text: str
    value: dict[str, Any]

    @property
    def time(self) -> float:
        return self._at_us / MICROSECONDS

    def __repr__(self) -> str:
        text = " ".join(re.sub(r"[\x00-\x1f\x7f-\x9f]", " ", self.text).split())
        rest = " ..." if len(text) > TEXT_CHARACTERS_MAX else ""
        return f"{self.number:4} {show(self._at_us):>12}  {text[:TEXT_CHARACTERS_MAX]}{rest}"


class Events(list[Event]):
    """A list that prints one event on each line."""

    def __getitem__(self, index: Any) -> Any:
        found = super().__getitem__(index)
        return Events(found) if isinstance(index, slice) else found

    def _matching(self, pattern: str) -> Events:
        return Events(event for event in self if re.search(pattern, event.text))

    def __repr__(self) -> str:
        return "\n".join(map(repr, self)) or "no events"


def describe(value: dict[str, Any]) -> str:
    state = value.get("state", "")
    if isinstance(state, dict):
        state = ", ".join(f"{name} ({how})" for name, how in state.items())
    else:
        state = state.replace("_", " ")
    text = TEMPLATES[value["event"]].format_map({**value, "state": state})
    machine = f"{value['machine']}: " if value.get("machine") else ""
    status = f" (exit code {value['status']})" if value.get("status") else ""
    return machine + text + status


def failure_of(ended: dict[str, Any], directory: Path) -> tuple[int, str, dict[str, Any]]:
    """Returns the decisive evidence of a run's last event, at the end of its millisecond."""
    found = (ended.get("evidence") or [ended])[0]
    at_ms = ended["at_ms"] if found.get("at_ms") is None else found["at_ms"]
    # The evidence has the time of the first suspicion, and may name another operation.
    with suppress(OSError, IndexError, *UNREADABLE):
        finding = json.loads((directory / "verdict.json").read_bytes())["findings"][0]
        named = finding["operations"][finding["culprit"]]
        if named["reference"] in found["message"]:
            at_ms = (named["completion"] or named["invocation"])["time"] // 10**6
    at_us = min(int(at_ms) * 1000 + 999, round(ended["at_ms"] * 1000))
    message = re.sub(r"^Traceback .*\n( .*\n)*", "", found["message"])
    return at_us, f"failure: {message}", {**found, "event": "failure"}


class Timeline:
    """The events and the length of the run in a directory."""

    def __init__(self, directory: Path) -> None:
        end = json.loads((directory / "simulation.json").read_bytes()).get("end")
        self._directory = directory
        listed, summary_ms = [], None
        for line in (directory / "events.jsonl").read_bytes().splitlines():
            with suppress(*UNREADABLE):
                value = json.loads(line)
                if value["event"] != "note":
                    summary_ms = None
                elif value["at_ms"] == summary_ms or SUMMARY_HEADING.match(value["text"]):
                    summary_ms = value["at_ms"]
                    continue
                # The machine's own events already show these two states.
                is_implied = any(state in value.get("state", "") for state in ("waiting", "lost"))
                if value.get("level") != "debug" and not is_implied:
                    listed.append((round(value["at_ms"] * 1000), describe(value), value))
                if value["event"] == "run_ended" and value["verdict"] in ("failed", "unknown"):
                    listed.insert(-1, failure_of(value, directory))
        # Otherwise a replay would continue beyond the end, and must stop just before it.
        self.is_complete: bool = end is not None and end["verdict"] != "interrupted"
        last_us = end["at_ns"] // 1000 if end else max((event[0] for event in listed), default=0)
        self.end_us: int = last_us if self.is_complete else max(last_us - 1, 0)
        self.events = self._numbered(listed)
        self.failure = next((it for it in self.events if it.value["event"] == "failure"), None)

    def operations(self) -> Events:
        listed = []
        if (path := self._directory / "history.jsonl").exists():
            for line in path.read_bytes().splitlines():
                with suppress(*UNREADABLE):
                    value = json.loads(line)
                    words = [value.get(key) for key in ("process", "type", "f", "key")]
                    words += [json.dumps(value.get("value")), value.get("error")]
                    text = " ".join(str(word) for word in words if word is not None)
                    node = f"{value['node']}: " if value.get("node") else ""
                    listed.append((value["time"] // 1000, f"{node}process {text}", value))
        return self._numbered(listed)

    def logs(self) -> Events:
        listed = []
        for path in sorted(self._directory.glob("*-console.log")):
            machine, log = path.name.removesuffix("-console.log"), path.read_text(errors="replace")
            for stamp, text in re.findall(r"(?m)^\[ *(\d+\.\d+)\] (.*)", log):
                # A stamp is rounded to milliseconds, and a move must not stop before the line.
                at_us = round(float(stamp) * MICROSECONDS) + 500
                listed.append((at_us, f"{machine}: {text}", {"machine": machine, "text": text}))
        return self._numbered(listed)

    def _numbered(self, listed: Iterable[tuple[int, str, dict[str, Any]]]) -> Events:
        return Events(
            Event(number, min(at_us, self.end_us), text, value)
            for number, (at_us, text, value) in enumerate(sorted(listed, key=lambda it: it[0]))
        )

    def step(self, from_us: int, count: int) -> int:
        """Returns the time that is `count` events away. Simultaneous events count as one."""
        # The failure has only the approximate time of another event or an operation.
        events = (event for event in self.events if event is not self.failure)
        times = sorted({0, self.end_us, *(it._at_us for it in events)})
        if count < 0:
            passed = [time for time in reversed(times) if time < from_us]
        else:
            passed = [time for time in times if time > from_us]
        if count and not passed:
            raise ValueError(f"this is the {'beginning' if count < 0 else 'end'} of the run")
        return [from_us, *passed][min(abs(count), len(passed))]
