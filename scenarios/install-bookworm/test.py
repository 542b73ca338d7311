# Fresh machines install the program as its users do: apt the .deb, systemd a cluster of it, a plain user the archive and the
# wheel. README.md says what to build first.

import json
import shlex
from pathlib import Path

TARGET = Path(__file__).resolve().parents[2] / "target"
# To dpkg, 0.1.0~1 is lower than 0.1.0.
LOWER = "~1"
DATA = "/var/lib/mvm-ci"
CONFIGURATION = "/etc/mvm-ci/node.toml"
# Non-interactive: a package that prompts fails.
APT = "DEBIAN_FRONTEND=noninteractive apt-get --yes"
HEALTHY = "mvm-ci cluster status"


def built(pattern, lower=False):
    """The newest package of this name on the host, of the program's own version or of a lower one."""
    paths = [path for path in TARGET.glob(f"package*/{pattern}") if (LOWER in path.name) == lower]
    command = "cargo xtask package" + (f" --version-suffix '{LOWER}'" if lower else "")
    assert paths, f"could not find {pattern} in {TARGET}/package; run `{command}`, as README.md says"
    return max(paths, key=lambda path: path.stat().st_mtime)


def install(node, package):
    node.copy_from_host(package, "/var/tmp/")
    node.succeed(f"{APT} install /var/tmp/{package.name}", timeout=600)


def configure(node, number):
    members = ", ".join(f'{{ id = {member}, host = "node{member}" }}' for member in (1, 2, 3))
    text = f"""\
node_id = {number}
data_dir = "{DATA}"
listen = "0.0.0.0:3020"
auth = "none"
slots = 1
secret_raft = "a-secret-of-the-raft"
secret_store = "a-secret-of-the-store"
members = [{members}]
"""
    # The file keeps the owner and the permissions that the package gave it.
    node.succeed(f"printf %s {shlex.quote(text)} > {CONFIGURATION}")


def incarnation(node):
    """A number of the data directory. A node that lost its data and got it again from the others has another one."""
    return json.loads(node.succeed(f"cat {DATA}/node.json"))["incarnation"]


def version(node):
    return node.succeed("dpkg-query --show --showformat '${Version}' mvm-ci")


def as_alice(command):
    node1.succeed(f"su - alice -c {shlex.quote(command)}", timeout=600)


current = built("mvm-ci_*_amd64.deb")
older = built("mvm-ci_*_amd64.deb", lower=True)
archive = built("mvm-ci-*-x86_64-linux.tar.gz")
wheel = built("mvm_ci-*_x86_64.whl")

start_all()
with subtest("apt installs the package, and no server starts"):
    for node, package in ((node1, current), (node2, current), (node3, older)):
        install(node, package)
        node.succeed("mvm-ci --version")
        for service in ("mvm-ci", "mvm-ci-worker"):
            node.succeed(f"id {service}")
            node.fail(f"systemctl is-enabled {service}", f"systemctl is-active {service}")

with subtest("the host has all that machines need"):
    node1.succeed("mvm-ci doctor", timeout=120)

with subtest("systemd runs a cluster"):
    for number, node in enumerate(machines, 1):
        configure(node, number)
        # It must not wait for the others: node1 is started before them.
        node.succeed("systemctl enable --now mvm-ci", timeout=300)
    for node in machines:
        node.wait_until_succeeds(HEALTHY, timeout=300)

with subtest("the cluster runs jobs"):
    jobs = [node.succeed(f"mvm-ci job submit -- echo {node.name}").strip() for node in machines]
    node1.succeed(f"mvm-ci job wait {' '.join(jobs)}", timeout=120)

with subtest("systemd runs a worker, as a user of its own"):
    settings = "s|^MVM_CI_SERVER=|&http://node1:3020,http://node2:3020|; s|^OPTIONS=.*|& --label remote|"
    node3.succeed(f"sed -i '{settings}' /etc/mvm-ci/worker.env", "systemctl enable --now mvm-ci-worker")
    script = f"! ls {DATA} && ! cat /etc/mvm-ci/worker.env && id -un"
    output = node1.succeed(f"mvm-ci job submit --follow --label remote --script '{script}'", timeout=120)
    t.assertEqual(output, "mvm-ci-worker\n")

with subtest("node3 is upgraded, and keeps its data and its configuration"):
    kept = (incarnation(node3), node3.succeed(f"cat {CONFIGURATION}"))
    t.assertIn(LOWER, version(node3))
    install(node3, current)
    t.assertNotIn(LOWER, version(node3))
    node3.wait_for_unit("mvm-ci")
    # The new program runs from here on, whether the package restarted it or not.
    node3.succeed("systemctl restart mvm-ci", timeout=300)
    node3.wait_until_succeeds(HEALTHY, timeout=300)
    t.assertEqual((incarnation(node3), node3.succeed(f"cat {CONFIGURATION}")), kept)
    for job in jobs:
        node3.succeed(f"curl -fsS 'http://localhost:3020/api/v1/jobs/{job}?consistency=local'")

with subtest("remove keeps the data, and the other nodes continue"):
    node3.succeed(f"{APT} remove mvm-ci", timeout=300)
    node3.fail("systemctl is-active mvm-ci", "systemctl is-active mvm-ci-worker")
    node3.succeed(f"test -f {DATA}/node.json")
    node1.succeed("mvm-ci job submit --wait -- true", timeout=120)

with subtest("purge deletes the data"):
    node3.succeed(f"{APT} purge mvm-ci", timeout=300)
    node3.fail(f"test -e {DATA}", f"test -e {DATA}-worker", f"test -e {CONFIGURATION}")

with subtest("a plain user runs the archive"):
    node1.copy_from_host(archive, "/var/tmp/")
    as_alice(f"tar -xzf /var/tmp/{archive.name}")
    as_alice("$(find ~ -name mvm-ci -type f -perm -100 -print -quit) doctor")

with subtest("a plain user runs the wheel"):
    node1.copy_from_host(wheel, "/var/tmp/")
    as_alice(f"python3 -m venv venv && venv/bin/pip install --no-index /var/tmp/{wheel.name}")
    as_alice("venv/bin/mvm-ci doctor")
