"""Checks the bisection and the timeline of `mvm-ci debug`, without an engine."""

import json
import tempfile
from pathlib import Path

from mvm_ci_driver.bisection import PRECISION_US, Bisection
from mvm_ci_driver.timeline import Timeline
from mvm_ci_driver.travel import conclusion

OK, FAILS, OFF = True, False, None


def check(phases, expected, words):
    """Searches 16 s, in which each result of `phases` holds from its millisecond on."""
    search = Bisection(0, 16_000_000)
    while (time := search.next_time()) is not None:
        assert time not in search.results and len(search.results) < 50, phases
        search.results[time] = phases[max(start for start in phases if start * 1000 <= time)]
    if expected is None:
        assert search.change() is None, phases
    else:
        success, failure = search.change()
        assert 0 < expected[0] * 1000 - success <= PRECISION_US, (phases, success)
        assert 0 <= failure - expected[1] * 1000 <= PRECISION_US, (phases, failure)
    text = conclusion(search, {time: str(result) for time, result in search.results.items()})
    assert words in text, text


check({0: OFF, 100: OK, 7321: FAILS}, (7321, 7321), "begins to fail")
check({0: OK, 16000: FAILS}, (16000, 16000), "and 16.000000s")
check({0: OK, 2500: FAILS, 3600: OK, 12000: FAILS}, (2500, 2500), "begins to fail")
check({0: OFF, 100: OK, 110: FAILS}, (110, 110), "begins to fail")
check({0: OK, 5200: FAILS, 5210: OFF}, (5200, 5200), "begins to fail")
check({0: OK, 2000: OFF, 4000: OK, 9100: FAILS}, (9100, 9100), "2 skipped")
check({0: OK, 4200: OFF, 8300: FAILS}, (4200, 8300), "s: None")
check({0: OFF, 100: FAILS, 3000: OK, 9100: FAILS}, (9100, 9100), "before its first success")
check({0: OFF, 100: FAILS}, None, "never succeeded")
check({0: FAILS, 3000: OK}, None, "not after its first success")
check({0: OFF, 100: OK, 9000: OFF}, None, "never failed")
check({0: OFF}, None, "could not run at any time")


def timeline(end):
    events = [
        {"at_ms": 0, "event": "run_started"},
        {"at_ms": 1.001, "event": "machine", "machine": "n1", "state": "agent_up"},
        {"at_ms": 1.001, "event": "note", "text": "{a}"},
        {"at_ms": 2, "event": "service", "machine": "n1", "service": "db", "state": {"ended": "code 1"}},
    ]
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "simulation.json").write_text(json.dumps({"end": end}))
        Path(directory, "events.jsonl").write_text("\n".join([*map(json.dumps, events), '{"at_']))
        return Timeline(Path(directory))


failed = timeline({"at_ns": 3_000_500, "verdict": "failed"})
assert [event.text for event in failed.events] == ["n1: agent up", "{a}", "n1: db ended (code 1)"]
assert [failed.step(1001, count) for count in (-9, -1, 0, 1, 2, 9)] == [0, 0, 1001, 2000, 3000, 3000]
assert failed.step(1500, -1) == 1001 and failed.is_complete
for end, end_us in [(None, 1999), ({"at_ns": 3_000_500, "verdict": "interrupted"}, 2999)]:
    assert (timeline(end).end_us, timeline(end).is_complete) == (end_us, False)
assert failed.failure is None

EVIDENCE = [{"at_ms": 2, "message": "Traceback (most recent call last):\n  File\nlost\x1b"}]
FILES = {
    "simulation.json": [{"end": {"at_ns": 9_000_000, "verdict": "failed"}}],
    "events.jsonl": [
        {"at_ms": 5, "event": "note", "text": "operation      ok"},
        {"at_ms": 5, "event": "note", "text": "read           80"},
        {"at_ms": 6, "event": "note", "text": "later"},
        {"at_ms": 9, "event": "run_ended", "verdict": "failed", "evidence": EVIDENCE},
    ],
    "history.jsonl": [{"time": 2_400_000, "process": 0, "type": "ok", "f": "read", "node": "a"}, 7],
}
with tempfile.TemporaryDirectory() as directory:
    for name, lines in FILES.items():
        Path(directory, name).write_text("\n".join(map(json.dumps, lines)))
    Path(directory, "a-console.log").write_text("[     0.004] second\n")
    Path(directory, "b-console.log").write_text("[     0.001] first\n")
    run = Timeline(Path(directory))
    assert repr(run.failure) == "   0    0.002999s  failure: lost"
    assert [event.text for event in run.events[1:]] == ["later", "the run ended: failed"]
    assert repr(run.operations()) == "   0    0.002400s  a: process 0 ok read null"
    assert [(it.time, it.text) for it in run.logs()] == [(0.0015, "b: first"), (0.0045, "a: second")]
    for reference, time in [("lost", 0.004999), ("another", 0.002999)]:
        named = {"reference": reference, "completion": {"time": 4_100_000}}
        verdict = {"findings": [{"culprit": 0, "operations": [named]}]}
        Path(directory, "verdict.json").write_text(json.dumps(verdict))
        assert Timeline(Path(directory)).failure.time == time
