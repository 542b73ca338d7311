# ruff: noqa: F821
import subprocess
import urllib.request


def get(machine, server):
    return machine.execute(f"wget -q -O - http://{server}/ 2>&1")[1]


def connections(port):
    """Lists the gateways' sockets to a port, with the number of unread bytes first."""
    return subprocess.check_output(["ss", "-Htn", "state", "established", f"dport = :{port}"], text=True).split()


start_all()

with subtest("public servers are reached by name"):
    for machine in (strict, trusted):
        t.assertEqual(get(machine, "public.test"), "hello from 11.0.0.2\n")
    t.assertIn("10.0.2.15/24", strict.succeed("ip address show eth0"))
    t.assertIn("192.168.1.1/24", strict.succeed("ip address show eth1"))
    t.assertIn("NXDOMAIN", strict.execute("nslookup missing.test 2>&1")[1])
    t.assertIn("SERVFAIL", strict.execute("nslookup broken.test 2>&1")[1])
    t.assertIn("Connection refused", get(strict, "public.test:82"))

with subtest("other servers are reached only if they are allowed"):
    # The host gets this address while the gateways run.
    subprocess.run(["ip", "address", "add", "11.0.0.9/32", "dev", "near"], check=True)
    servers = {"lan.test": "172.16.0.2", "host.test": "11.0.0.1", "11.0.0.9": "11.0.0.9", "10.0.2.2": "127.0.0.1"}
    for server, address in servers.items():
        t.assertIn("Connection refused", get(strict, server))
        t.assertEqual(get(trusted, server), f"hello from {address}\n")
    t.assertIn("Connection refused", get(trusted, "10.0.2.2:81"))
    # The cat of BusyBox would lose the error: it tries sendfile first.
    t.assertIn("Connection refused", strict.fail("exec 2>&1 3<>/dev/udp/11.0.0.2/7; echo >&3; dd <&3"))

with subtest("bytes, half closes and resets arrive"):
    strict.succeed("head -c 2000000 /dev/urandom >/tmp/sent; nc 11.0.0.2 7 </tmp/sent >/tmp/received")
    strict.succeed("printf end >>/tmp/sent; cmp /tmp/sent /tmp/received")
    t.assertRegex(strict.fail("exec 2>&1 3<>/dev/tcp/11.0.0.2/9; echo >&3; dd <&3"), "^bye.*reset by peer")

with subtest("a client that does not read stalls only its own connection"):
    client = "exec 3</dev/tcp/11.0.0.2/19; read </tmp/go; dd bs=4k count=500 <&3 >/dev/null; touch /tmp/read"
    strict.succeed(f"mkfifo /tmp/go; setsid bash -ec '{client}' </dev/null >/dev/null 2>&1 &")
    retry(lambda _: connections(19)[:1] not in ([], ["0"]), 60)
    t.assertIn("hello", get(strict, "public.test"))
    strict.succeed("echo >/tmp/go")
    strict.wait_for_file("/tmp/read", 60)
    retry(lambda _: not connections(19), 60)

with subtest("a crash closes connections, and the next start has the same rules"):
    strict.succeed("exec 3</dev/tcp/11.0.0.2/7; setsid sleep 1000 </dev/null >/dev/null 2>&1 &")
    assert connections(7)
    strict.crash()
    retry(lambda _: not connections(7), 60)
    strict.start()
    t.assertIn("hello", get(strict, "public.test"))
    t.assertIn("Connection refused", get(strict, "lan.test"))

with subtest("a forwarded port leads into the machine"):
    trusted.succeed("httpd -p 80 -h /store")
    trusted.forward_port(8080, 80)
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    t.assertEqual(direct.open("http://127.0.0.1:8080/seed").read(), b"from the image\n")
