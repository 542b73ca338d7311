import os

node.copy_from_host(os.environ["ARM64_FILES"] + "/waiter", "/data/waiter")
waiter = node.exec_async("/data/waiter")
node.wait_until_succeeds("test -e /data/waiting && grep -q 'S (sleeping)' /proc/$(pidof waiter)/status")
node.core("waiter")
with node.hold_at("waiter", "rename", "/data/*") as hold:
    node.succeed("killall -WINCH waiter")
    node.wait_until_succeeds("grep -q 'ShdPnd:.0*$' /proc/$(pidof waiter)/status")
    node.succeed("killall -USR1 waiter")
    t.assertEqual(hold.wait(120), "/data/woken")
