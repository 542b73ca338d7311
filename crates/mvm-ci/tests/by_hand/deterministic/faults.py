# Every kind of fault has its effect on virtual time.
import subprocess
import time


def uptime(node):
    return float(node.succeed("cat /proc/uptime").split()[0])


def lasts(node, command):
    began = time.monotonic()
    node.succeed(command)
    return time.monotonic() - began


start_all()

with subtest("time passes only while the script waits"):
    began = time.time()
    t.assertEqual(int(began) // 60, 1_798_761_600 // 60)
    subprocess.run(["sleep", "0.2"], timeout=60, check=True)
    t.assertEqual(time.time(), began)
    before = uptime(n1)
    time.sleep(100)
    t.assertAlmostEqual(time.time() - began, 100, delta=0.1)
    t.assertAlmostEqual(uptime(n1) - before, 100, delta=0.1)

with subtest("pause and hang"):
    for fault, passed in [(n2.pause, 0), (n2.hang, 5)]:
        before = uptime(n2)
        with fault():
            began = time.monotonic()
            n1.fail("ping -c 1 -W 1 n2")
            time.sleep(began + 5 - time.monotonic())
        t.assertAlmostEqual(uptime(n2) - before, passed, delta=0.1)

with subtest("processor and clock"):
    work = "head -c 500000 /dev/zero | md5sum"
    unlimited = lasts(n1, work)
    with n1.cpu(limit=0.1):
        t.assertGreater(lasts(n1, work), 4 * unlimited)
    with n1.clock.jump(-30):
        t.assertAlmostEqual(n1.clock.offset(), -30, delta=0.1)

with subtest("network"):
    with n1.block():
        n1.fail("ping -c 1 -W 1 n2")
    n1.wait_until_succeeds("ping -c 1 -W 1 n2")
    with network.isolate(n1):
        n1.fail("ping -c 1 -W 1 n2")
    with network.link(n1, n2).delay(0.2):
        t.assertAlmostEqual(lasts(n1, "ping -c 1 n2"), 0.42, delta=0.02)

with subtest("disks"):
    write = "dd if=/dev/zero of=/data/file bs=4k count=5 oflag=direct"
    with n1.disk("vdb").slow(0.2):
        t.assertGreater(lasts(n1, write), 1)
    with n1.disk("vdb").errors(read=1):
        n1.fail("dd if=/data/file of=/dev/null bs=4k iflag=direct")
    with n1.disk("vdb").stall():
        writing = n1.exec_async(write)
        time.sleep(3)
        assert writing.running()
    t.assertEqual(writing.wait()[0], 0)

with subtest("a machine ends with disk requests in flight"):
    for end in ["reboot -fn", "echo c > /proc/sysrq-trigger"]:
        n1.disk("vdb").slow(0.5)
        n1.execute(f"{write} & sleep 0.1; {end}", check_return=False)
        n1.wait_for_shutdown()
        n1.disk("vdb").clear()
        n1.start()
        t.assertLess(uptime(n1), 30)

with subtest("the guest resets a disk with requests in flight"):
    with n2.disk("vdb").slow(0.5):
        n2.exec_async("dd if=/dev/vdb of=/dev/null bs=4k count=1 iflag=direct")
        n2.succeed("sleep 0.1; d=$(readlink -f /sys/block/vdb/device); echo ${d##*/} > $d/driver/unbind")
    n2.fail("test -e /sys/block/vdb")

with subtest("machines that reboot at the same moment start again"):
    for node in machines:
        node.crash()
        node.start(allow_reboot=True)
    for node in machines:
        node.exec_async("touch /marker; sleep 10; reboot -fn")
    time.sleep(20)
    for node in machines:
        node.fail("test -e /marker")
