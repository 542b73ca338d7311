"""Runs scripts without an engine, and checks what the driver reports at their end."""

from __future__ import annotations

import io
import tempfile
from contextlib import redirect_stderr
from types import SimpleNamespace

from mvm_ci_driver import errors, evidence, script
from mvm_ci_driver.waiting import retry

CRASH = {"code": "crash", "machine": "a", "subject": "db", "at_ms": 7}


def violate():
    raise evidence.attach(errors.ServiceFailure("db crashed"), CRASH)


def run(text: str):
    with tempfile.NamedTemporaryFile("w", suffix=".py") as file, redirect_stderr(io.StringIO()):
        file.write(f"import asyncio, io, os, sys, threading, unittest\n{text}\n")
        file.flush()
        names = {**vars(errors), "__name__": "__main__", "retry": retry, "violate": violate}
        return script.run(file.name, script.become_main(file.name, names))


TEST = "def test_a(): 'text'\n"
METHOD = "\n def test_a(self): pass\n"
CASE = "class A(unittest.TestCase):\n "
SKIP = CASE + "def setUp(self): self.skipTest('')" + METHOD
RUN = "\nunittest.TextTestRunner(io.StringIO()).run(unittest.TestSuite([A('test_a')]))\n"
MAIN = "\nunittest.main(exit=False)"
for text, expected in [
    (TEST, ["test_a"]),
    (TEST + "test_a(); assert test_a.__doc__ == 'text'", []),
    (TEST + TEST + "test_a()", ["test_a"]),
    (TEST + "sys.exit(0); test_a()", ["test_a"]),
    ("sys.exit(0)\n" + TEST + "test_a()", ["test_a"]),
    (TEST + "t = threading.Thread(target=globals()['test_a']); t.start(); t.join()", []),
    (TEST + "if not os.fork(): test_a(); os._exit(0)\nos.wait()", []),
    ("async " + TEST + "test_a().close()", ["test_a"]),
    ("async " + TEST + "asyncio.run(test_a())", []),
    ("def test_a(): yield\ntest_a()", ["test_a"]),
    ("def test_a(): yield\nlist(test_a())", []),
    ("@(lambda f: lambda: None)\n" + TEST + "test_a()", ["test_a"]),
    ("@(lambda f: f())\n" + TEST, []),
    ("if False:\n " + TEST, []),
    ("def main():\n " + TEST + "main()", ["test_a"]),
    ("from os import getpid as test_a\ndef tester(): pass", []),
    ("class Client:" + METHOD + "class TestBed: pass", []),
    ("class TestA:" + METHOD + "TestA()", ["TestA.test_a"]),
    ("class A(unittest.TestCase):" + METHOD + "unittest.main(argv=['a'], exit=False)", []),
    ("class A(unittest.TestCase):" + METHOD + "assert sys.argv == [__file__]; unittest.main()", []),
    (CASE + "def test_a(self): self.skipTest('')" + MAIN, []),
    ("def test_a(): sys.exit(0)\ntest_a()", []),
    ("class A(unittest.TestCase):" + METHOD + "A('test_a').debug()", []),
    ("class TestA:\n @unittest.skip('')" + METHOD, ["TestA.test_a"]),
    ("class TestA:\n @unittest.skip('')" + METHOD + TEST + "test_a()", []),
    ("class TestA:\n @unittest.skipIf(False, '')" + METHOD + TEST + "test_a()", ["TestA.test_a"]),
    ("@unittest.skip('')\nclass TestA:" + METHOD + TEST + "test_a()", []),
    (SKIP + RUN, ["A.test_a"]),
    (SKIP + RUN + TEST + "test_a()", []),
    (CASE + "def test_a(self):\n  with self.subTest(): pass" + RUN, []),
    (CASE + "@unittest.expectedFailure\n def test_a(self): self.fail()" + RUN, []),
    ("B = unittest.TestCase\nclass Mixin:" + METHOD + "class A(Mixin, B): pass", ["Mixin.test_a"]),
    ("try: violate()\nexcept ServiceFailure: pass", []),
]:
    assert run(text) == {"tests_not_run": expected, "tests_raised": []}, (text, run(text))

thread_errors = script.tell_of_threads(SimpleNamespace(warning=lambda text: None))
for text, expected in [
    ("t = threading.Thread(target=test_a); t.start(); t.join()", ["test_a"]),
    ("from concurrent.futures import *\nwith ThreadPoolExecutor() as e: e.submit(test_a)", ["test_a"]),
    ("try: test_a()\nexcept Exception: pass", ["test_a"]),
    ("try: test_a()\nexcept Exception: test_a(1)", []),
]:
    found = run("def test_a(n=0): return 1 / n\n" + text)
    assert found == {"tests_not_run": [], "tests_raised": expected}, (text, found)
assert len(thread_errors) == 1 and "ZeroDivisionError at " in thread_errors[0], thread_errors

CATCH = "try: violate()\nexcept ServiceFailure as error: "
for text, expected in [
    ("violate()", CRASH),
    (CASE + "def test_a(self): violate()\nunittest.main()", CRASH),
    (CASE + "def test_a(self): self.fail()" + MAIN, {"code": "assertion"}),
    (CASE + "def test_a(self): violate()" + RUN + "sys.exit(0)", CRASH),
    (CASE + "def test_a(self):\n  with self.subTest(): violate()" + RUN, CRASH),
    (CASE + "tearDownClass = violate" + METHOD + RUN, CRASH),
    (CATCH + "raise OSError() from error", CRASH),
    (CATCH + "assert False", {"code": "assertion"}),
    (CATCH + "raise MachineError() from error", {"code": "test-error"}),
    ("raise PollingConditionError()", {"code": "assertion"}),
    ("raise PollingConditionError() from MachineError()", {"code": "test-error"}),
    ("import bdb; raise bdb.BdbQuit", {"code": "test-error"}),
    ("raise KeyboardInterrupt", {"code": "interrupted"}),
    ("retry(lambda last: False, timeout=0.01)", {"code": "timeout"}),
    ("def f(last): assert not last\nretry(f, timeout=0.01)", {"code": "timeout"}),
    ("def f(last): assert last\nretry(f)", {"code": "assertion"}),
]:
    found = run(text)["exception"]["evidence"]
    assert (".py:" in found.get("subject", "")) == (found["code"] in ("assertion", "timeout")), found
    assert expected.items() <= found.items(), (text, found)
    assert (found["code"] == "timeout") == (found.get("waited_ms", 0) >= 10), (text, found)
