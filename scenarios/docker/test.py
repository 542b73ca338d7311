# Checks mvm-ci against real Docker. README.md says what to build first.

import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
# Only a hang takes this long, even under emulation on a busy host.
TIMEOUT = 1800
# The services of probe/compose.yaml, with Docker's names for their containers.
CONTAINERS = {"plain_one": "probe-plain_one-1", "tuned": "custom", "apart": "probe-apart-1"}


def run(folder, command):
    # topology.toml explains the timer slack.
    prelude = f"echo 10000000 >/proc/$$/timerslack_ns; mkdir -p /data/{folder}; cd /data/{folder}"
    return host.succeed(f"{prelude}; {command}", timeout=TIMEOUT)


def wait_for(command):
    run("", f"until {command}; do sleep 5; done")


def feed(file, command):
    """Runs a command with a large file of the host as its input."""
    copy = Path(shutil.copy(file, host.shared_dir))
    try:
        run("", f"{command} </tmp/shared/{copy.name}")
    finally:
        copy.unlink()


def probe_under_docker(reports):
    host.copy_from_host(HERE / "probe", "/data/")
    run("probe", "cp /usr/bin/busybox . && docker build --tag probe . && docker save -o ../probe.tar probe")
    run("probe", "echo PROBE_IMAGE=probe >.env && docker compose up --detach")
    source = '{{range .Mounts}}{{if eq .Destination "/reports"}}{{.Source}}{{end}}{{end}}'
    sources = run("probe", f"docker inspect --format '{source}' {' '.join(CONTAINERS.values())}")
    volumes = dict(zip(CONTAINERS, sources.split()))
    for volume in volumes.values():
        host.succeed(f"touch {volume}/.begin")
        wait_for(f"test -e {volume}/start")
    wait_for(f"test -e {volumes['tuned']}/check")
    run("probe", "docker compose restart --timeout 600")
    reports.mkdir()
    for service, volume in volumes.items():
        wait_for(f"test -e {volume}/restart")
        (reports / service).write_text(host.succeed(f"cd {volume} && grep '' *"))


def probe_under_mvm_ci(program, image, reports):
    reports.mkdir()
    variables = {**os.environ, "PROBE_IMAGE": f"archive:{image}", "PROBE_REPORTS": str(reports)}
    command = [program, "test", HERE / "probe", "--runs", reports]
    subprocess.run(command, env=variables, check=True, timeout=TIMEOUT)


def read_facts(reports):
    """Returns the probe's values by key, service and report."""
    facts = {}
    for service in CONTAINERS:
        for line in (reports / service).read_text().splitlines():
            report, key, value = line.split(":", 2)
            facts[key, service, report] = value.strip()
    return facts


def listed_keys():
    """Returns the keys in the last column of the manual's table of differences."""
    manual = (ROOT / "docs/containers.md").read_text()
    section = manual.split("\n## Differences from Docker\n")[1].split("\n## ")[0]
    cells = [line.split("|")[-2] for line in section.splitlines() if line.startswith("|")]
    return set(re.findall("`(.+?)`", " ".join(cells)))


def compare(docker, ours):
    listed = listed_keys()
    different = sorted(fact for fact in {*docker, *ours} if docker.get(fact) != ours.get(fact))
    problems = [
        f"not listed: {', '.join(fact)}: Docker has {docker.get(fact)!r}, mvm-ci has {ours.get(fact)!r}"
        for fact in different
        if fact[0] not in listed
    ]
    problems += [f"listed, but equal: {key}" for key in sorted(listed - {fact[0] for fact in different})]
    assert not problems, "\n".join(["the differences are not those of docs/containers.md:", *problems])
    print(f"compared {len({fact[0] for fact in docker})} keys; the {len(listed)} that differ are listed")


def build(word):
    """Lets mvm-ci build an image with this word, and returns the words of all roots in its cache."""
    variables = "MVM_CI_CACHE=/data/cache MVM_CI_GUESTS=/data/guests"
    output = run("app", f"echo {word} >word && {variables} /data/mvm-ci image build compose.yaml 2>&1")
    t.assertIn("built by docker", output)
    words = run("cache", "find container-roots -name root.squashfs -exec unsquashfs -cat {} word ';'")
    return sorted(words.split())


images = list(ROOT.glob("target/package/mvm-ci-*-container.tar"))
assert images, "could not find an image in target/package; run `cargo xtask package --container`"
image = max(images, key=lambda path: path.stat().st_mtime)
version = image.name.removeprefix("mvm-ci-").removesuffix("-container.tar")
archive = image.with_name(f"mvm-ci-{version}-x86_64-linux.tar.gz")
guests = image.with_name(f"mvm-ci-guests-{version}.tar.gz")
results = driver.out_dir.resolve()

with subtest("Docker runs the probe"):
    print(run("", "systemctl start docker && dpkg-query --show docker.io docker-compose"))
    probe_under_docker(results / "docker")
    host.copy_from_machine("/data/probe.tar")

with tempfile.TemporaryDirectory(dir=results) as unpacked:
    subprocess.run(["tar", "-xf", archive, "--strip-components=1"], cwd=unpacked, check=True)
    program = Path(unpacked, "bin/mvm-ci")
    host.copy_from_host(program, "/data/")
    with subtest("mvm-ci runs the probe"):
        probe_under_mvm_ci(program, results / "probe.tar", results / "mvm-ci")

with subtest("mvm-ci builds a service through Docker, and again after a change"):
    feed(guests, "tar -xz")
    run("app", "echo 'services: { app: { build: . } }' >compose.yaml")
    run("app", r"printf 'FROM scratch\nCOPY word /\n' >Dockerfile")
    t.assertEqual(build("first"), ["first"])
    t.assertEqual(build("second"), ["first", "second"])

with subtest("three nodes of packaging/compose.yaml form a cluster and complete a job"):
    feed(image, "docker load")
    host.succeed("mkdir /data/cluster")
    host.copy_from_host(ROOT / "packaging/compose.yaml", "/data/cluster/")
    host.copy_from_host(HERE / "slow-checks.yaml", "/data/cluster/compose.override.yaml")
    run("cluster", f"printf '%s\\n' SECRET_RAFT={'ab' * 32} SECRET_STORE={'cd' * 32} >.env")
    run("cluster", "docker compose up --wait --wait-timeout 1500 || { docker compose logs; false; }")
    servers = re.search("MVM_CI_SERVER=.*", (ROOT / "packaging/compose.yaml").read_text())[0]
    wait_for(f"{servers} ./mvm-ci cluster status")
    t.assertEqual(run("", f"{servers} ./mvm-ci job submit --follow -- id -un"), "mvm-ci\n")

with subtest("the manual lists exactly the differences between the probe's reports"):
    compare(read_facts(results / "docker"), read_facts(results / "mvm-ci"))
