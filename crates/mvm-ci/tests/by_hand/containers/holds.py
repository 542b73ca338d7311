"""Holds the service `main` of the machine `n`. For each `go`, it replaces `a1` and then `b1`."""


def state() -> list[str]:
    return n.succeed("cd /data; cat a1 b1").split()


n.wait_until_succeeds("test -e /data/ready")
with n.hold_at("main", "rename", "*/new", occurrence=2) as hold:
    n.succeed("echo one >/data/go")
    assert hold.wait(120) == "/data/new"
    n.fail("test -e /data/b1")
n.wait_until_succeeds("test -e /data/b1")

with n.hold_at("main", "rename", "/data/b?") as hold:
    with n.stop_process("main"):
        n.succeed("echo two >/data/go")
        assert state() == ["one", "one"]
    hold.wait(120)
    with n.hold_at("main", "mkdir", "*/ready", next_start=True) as recovery:
        n.kill("main")
        if not RESTARTS:
            n.restart_service("main")
        recovery.wait(120)
        n.fail("test -e /data/ready")
        assert state() == ["two", "one"]
        n.power_loss()

with n.hold_at("main", "mkdir", "*/ready", next_start=True) as recovery:
    n.start()
    recovery.wait(300)
    n.fail("test -e /data/ready")

with n.hold_at("main", "mkdir", "*/ready", next_start=True) as recovery:
    n.power_loss()
    n.start()
    recovery.wait(300)

with n.hold_at("main", "sync", "*"):
    n.succeed("echo three >/data/go")
    n.wait_until_succeeds("grep three /data/b1")
