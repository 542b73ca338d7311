"""Checks the effect of each kind of fault. mod.rs requires a function `check_KIND` for each.

A guest's clock is read between two readings of the host's, so a slow host only widens the bounds.
"""

import os
import time
from pathlib import Path

PING = "ping -c 1 -W 2 192.168.1.1"
READ = "dd if=/dev/vdb bs=4k count=1 iflag=direct status=none | md5sum"
WRITE = "dd if=/dev/urandom of=/dev/vdb bs=4k count=1 oflag=direct conv=notrunc status=none"
FLUSH = "sync /dev/vdb"
disk = node1.disk("vdb")


def uptime_offset():
    """Returns the bounds of the guest's uptime minus the host's."""
    before = time.monotonic()
    uptime = float(node1.succeed("cat /proc/uptime").split()[0])
    return uptime - time.monotonic(), uptime + 0.01 - before


def time_lost_by(suspend):
    """Returns the bounds of the time that the guest loses, and how long it was surely suspended."""
    low, high = uptime_offset()
    with suspend():
        began = time.monotonic()
        for _ in range(3):
            node2.fail(PING)
        suspended = time.monotonic() - began
    low_after, high_after = uptime_offset()
    node2.wait_until_succeeds(PING)
    return low - high_after, high - low_after, suspended


def check_network():
    with network.isolate(node1):
        node2.fail(PING)
    node2.wait_until_succeeds(PING)


def check_unplug():
    node1.block()
    node1.wait_until_succeeds("grep 0 /sys/class/net/eth1/carrier")
    node2.fail(PING)
    node1.unblock()
    node2.wait_until_succeeds(PING)


def check_pause():
    _, most, suspended = time_lost_by(node1.pause)
    t.assertGreater(most, 0.9 * suspended)


def check_hang():
    least, _, suspended = time_lost_by(node1.hang)
    t.assertLess(least, 0.1 * suspended)


def check_crash():
    node1.succeed("touch /tmp/mark", WRITE)
    written = node1.succeed(READ)
    node1.crash()
    node1.fail("test -e /tmp/mark")
    t.assertEqual(node1.succeed(READ), written)


def check_power_loss():
    node1.succeed(WRITE, FLUSH)
    flushed = node1.succeed(READ)
    t.assertNotEqual(node1.succeed(WRITE, READ), flushed)
    node1.power_loss(writes="drop")
    t.assertEqual(node1.succeed(READ), flushed)


def check_clock_jump():
    with node1.clock.jump(-3600):
        t.assertAlmostEqual(int(node1.succeed("date +%s")), time.time() - 3600, delta=60)
    t.assertAlmostEqual(int(node1.succeed("date +%s")), time.time(), delta=60)


def check_clock_drift():
    with node1.clock.drift(100_000):
        _, high = uptime_offset()
        retry(lambda _: uptime_offset()[0] > high + 0.5, 120)


def check_clock_strobe():
    def hours_ahead():
        return round((int(node1.succeed("date +%s")) - time.time()) / 3600)

    with node1.clock.strobe(3600, every=0.3):
        retry(lambda _: hours_ahead() == 1, 120)
        retry(lambda _: hours_ahead() == 0, 120)


def check_cpu_limit():
    stat = Path(f"/proc/{node1.pid}/stat")

    def cpu_seconds():
        fields = stat.read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    with node1.cpu(limit=0.2):
        began, used = time.monotonic(), cpu_seconds()
        node1.succeed("while ((SECONDS < 10)); do :; done")
        t.assertLess((cpu_seconds() - used) / (time.monotonic() - began), 0.4)


def check_memory_pressure():
    def available_mib():
        return int(node1.succeed("grep MemAvailable /proc/meminfo").split()[1]) / 1024

    before = available_mib()
    with node1.memory_pressure(32):
        t.assertLess(available_mib(), before - 24)
    t.assertGreater(available_mib(), before - 16)


def check_stop_process():
    is_stopped = "grep stopped /proc/$(pidof httpd)/status"
    with node1.stop_process("web"):
        node1.wait_until_succeeds(is_stopped)
    node1.wait_until_fails(is_stopped)


def check_restart_service():
    before = node1.succeed("pidof httpd")
    node1.restart_service("web")
    t.assertNotEqual(node1.wait_until_succeeds("pidof httpd"), before)


def check_kill():
    pid = int(node1.succeed("pidof httpd"))
    node1.kill("web")
    node1.wait_until_fails(f"test -e /proc/{pid}")


def check_disk_errors():
    with disk.errors(write=1):
        node1.fail(WRITE)
    node1.succeed(WRITE)


def check_disk_slow():
    with disk.slow(5):
        began = time.monotonic()
        node1.succeed(WRITE)
        t.assertGreater(time.monotonic() - began, 5)


def check_disk_stall():
    with disk.stall():
        writer = node1.exec_async(WRITE)
        node1.wait_until_succeeds("grep '1$' /sys/block/vdb/inflight")
        t.assertTrue(writer.running())
    writer.wait()


def check_disk_lie():
    before = node1.succeed(FLUSH, READ)
    with disk.lie():
        node1.succeed(WRITE, FLUSH)
        node1.power_loss(writes="drop")
    t.assertEqual(node1.succeed(READ), before)


def check_disk_flip_bits():
    stored = node1.succeed(READ)
    with disk.flip_bits(1):
        t.assertNotEqual(node1.succeed(READ), stored)
    t.assertEqual(node1.succeed(READ), stored)


def check_disk_full():
    write = "dd if=/dev/zero of=/data/more bs=64k count=1 conv=fsync 2>&1"
    with node1.disk("data").fill():
        t.assertIn("No space left", node1.fail(write))
    node1.succeed(write)


def check_corrupt_files():
    before = node1.succeed("seq 100 >/data/log; md5sum /data/log")
    node1.corrupt_files("/data/log", bits=1)
    t.assertNotEqual(node1.succeed("md5sum /data/log"), before)


def check_truncate_files():
    node1.succeed("printf abcdef >/data/log")
    node1.truncate_files("/data/log", by=2)
    t.assertEqual(node1.succeed("cat /data/log"), "abcd")


start_all()
node1.succeed("grep kvm-clock /sys/devices/system/clocksource/*/current_clocksource")
node2.wait_until_succeeds(PING)
for name, check in list(globals().items()):
    if name.startswith("check_"):
        with subtest(name.removeprefix("check_")):
            check()
