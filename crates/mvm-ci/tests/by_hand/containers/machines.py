# ruff: noqa: F821
start_all()
web.wait_until_healthy()

with subtest("commands run among the entrypoint's processes, also without a shell"):
    # The agent, which is their parent, is outside of the PID namespace.
    assert bare.succeed("echo $PPID") == "0\n"
    bare.wait_until_succeeds("grep -q sleep /proc/1/cmdline", timeout=60)
    assert bare.succeed("test ! -e /bin/sh && cat <(echo one) | tr a-z A-Z") == "ONE\n"
    assert 40 < int(bare.succeed("df -m /tmp | awk 'NR == 2 { print $2 }'")) <= 64
    assert bare.succeed("wget -q -O - http://www.example/seed") == "from the image\n"
    bare.copy_from_host("topology.toml", "/etc/copy")
    bare.succeed("cp /etc/copy /tmp/shared/copy")
    assert "machines.bare" in (bare.shared_dir / "copy").read_text()

with subtest("a power loss takes what was not synced, anywhere in the root"):
    web.succeed("echo kept >/tmp/kept; echo kept >/store/kept; rm /store/seed; sync; echo lost >/tmp/lost")
    web.power_loss(writes="drop")
    assert web.succeed("cat /tmp/kept /store/kept; test ! -s /tmp/lost; test ! -e /store/seed") == "kept\nkept\n"
    web.succeed("echo again >/store/seed")
    web.wait_until_healthy()

with subtest("a kill ends the whole container, and it starts again"):
    web.kill("main")
    web.wait_for_closed_port(80)
    web.restart_service("main")
    web.wait_until_healthy()

web.shutdown()
