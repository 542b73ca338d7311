# Faults of processes and of stored data. Run by tests/lab/scripts.rs.

WORKER = "/usr/local/bin/replication-worker.sh"
GET = "timeout {} wget -q -O /dev/null http://127.0.0.1/replication-worker.sh"


def stopped():
    return int(one.succeed("cat /proc/[0-9]*/stat 2> /dev/null | grep -c ') T ' || true"))


one.wait_for_open_port(80)
one.wait_until_succeeds("pidof sleep", timeout=60)

with subtest("a stopped server accepts connections, and responds when it continues"):
    with one.stop_process("httpd"):
        one.wait_for_open_port(80)
        one.fail(GET.format(1))
    one.succeed(GET.format(60))

with subtest("processes are found by name, path and service, and stay stopped while any fault stops them"):
    by_name = one.stop_process("replication-worker.sh")
    t.assertEqual((by_name.processes, stopped()), (1, 1))
    one.stop_process(WORKER)
    with one.stop_process("worker"):
        t.assertEqual(stopped(), 2)
    by_name.revert()
    t.assertEqual(stopped(), 1)
    with t.assertRaisesRegex(ValueError, f"stopped are: {WORKER}"):
        one.continue_process("httpd")
    with one.pause():
        one.continue_process(WORKER)
    t.assertEqual(stopped(), 0)
    with t.assertRaisesRegex(ValueError, "processes: httpd, replication-worker.sh, sleep\n  services: web, worker"):
        one.stop_process("etcd")

with subtest("a stop ends with its processes"):
    one.stop_process("web")
    one.stop_process("worker")
    one.restart_service("web")
    t.assertEqual(one.kill("worker"), 2)
    t.assertEqual(faults(), [])
