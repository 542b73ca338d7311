"""Runs the template for Slurm, unchanged, on one node of Debian's Slurm."""

import json
import os
import re
import signal
from pathlib import Path
from xml.etree import ElementTree

from host import TEMPLATES, WORK, finish, isolated, main, prepend, run, serve, start, wait

PACKAGES = ["slurmctld", "slurmd", "slurm-client", "slurm-wlm-basic-plugins", "munge"]
ROOT = WORK / "root"
# The space tests the template's quoting.
TEST = "the yardstick"
PANIC = "stepped down with uncommitted writes"
HUNT = "--deterministic --faults partition --time 8s --for 10m --jobs 1 --seed 1"


def outside():
    unpack()
    run("mvm-yardstick init", TEST, "--bug", "step-down-panic")
    # The node cannot download the guests' kernel.
    run("mvm-ci image build", TEST)
    isolated()
    (log,) = WORK.glob("failed/*/merge.log")
    replay = run(re.search(r"mvm-ci replay .*", log.read_text())[0], code=1)
    print(replay)
    assert "the replay is exact" in replay and PANIC in replay


def unpack():
    """Unpacks Slurm and the libraries that the host lacks. An installation would start services."""
    (WORK / "apt/partial").mkdir(parents=True)
    # Package lists of our own are current, and need no root.
    options = [f"--option=Dir::State::Lists={WORK}/apt", f"--option=Dir::Cache={WORK}/apt"]
    run("apt-get update", *options)
    plan = run("apt-get install --simulate --no-install-recommends", *options, *PACKAGES)
    libraries = re.findall(r"^Inst (lib\S+) \(", plan, re.MULTILINE)
    run("apt-get download", *options, *PACKAGES, *libraries, cwd="apt")
    for package in WORK.glob("apt/*.deb"):
        run("dpkg-deb --extract", package, ROOT)
    for program in list(ROOT.glob("usr/sbin/*-wlm")):
        program.rename(str(program).removesuffix("-wlm"))
    prepend("PATH", ROOT / "usr/bin", ROOT / "usr/sbin")
    prepend("LD_LIBRARY_PATH", *ROOT.glob("**/lib/*-linux-gnu"), *ROOT.glob("usr/lib/*/slurm-wlm"))


def inside():
    start_slurm()
    a_cancelled_merge_is_unknown()
    lost_shards_are_unknown()
    a_bug_fails_the_merge()


def start_slurm():
    (plugins,) = ROOT.glob("usr/lib/*/slurm-wlm")
    # Whatever the host has, the node has room for one shard at a time.
    Path("slurm.conf").write_text(f"""
        ClusterName=test
        SlurmctldHost=localhost(127.0.0.1)
        AuthInfo=socket=/run/munge.socket
        PluginDir={plugins}
        StateSaveLocation={WORK}/state
        SlurmdSpoolDir={WORK}/spool
        ProctrackType=proctrack/linuxproc
        MailProg=/bin/true
        SlurmdParameters=config_overrides
        NodeName=localhost NodeAddr=127.0.0.1 CPUs=4 RealMemory=8192
        PartitionName=all Nodes=ALL Default=YES
    """)
    os.environ["SLURM_CONF"] = str(WORK / "slurm.conf")
    run("mungekey --keyfile /run/munge.key")
    files = [f"--{kind}-file=/run/munge.{kind}" for kind in ("key", "log", "pid", "seed")]
    run("munged --force --socket /run/munge.socket", *files)
    serve("slurmctld -D")
    serve("slurmd -D -d", ROOT / "usr/sbin/slurmstepd")
    wait("sinfo --noheader --format %T", "idle")
    print(run("sinfo --version"))


def submit(runs):
    """Returns the template's process, once it has submitted two shards and the merge."""
    wait("squeue --noheader", "")
    process = start("sh", TEMPLATES / "slurm.sh", "2", TEST, *HUNT.split(), env={**os.environ, "MVM_CI_RUNS": runs})
    wait("squeue --noheader --name mvm-ci-merge --format %r", "Dependency")
    return process


def check_merge(runs, verdict, element):
    (directory,) = Path(runs).iterdir()
    assert json.loads((directory / "verdict.json").read_text())["verdict"] == verdict
    assert ElementTree.parse(directory / "junit.xml").findall(f".//{element}")
    assert (directory / "report.html").is_file()


def a_cancelled_merge_is_unknown():
    template = submit("cancelled")
    run("scancel --name mvm-ci-merge")
    run("scancel --name mvm-ci-shard")
    assert "no merge finished" in finish(template, code=3)


def lost_shards_are_unknown():
    template = submit("lost")
    wait("find lost -name shard.json -printf started", "started")
    run("scancel --name mvm-ci-shard --state PENDING")
    # `scancel` would let it end in order. The name of its directory ends with its process id.
    (shard,) = WORK.glob("lost/*/shard-1-of-2-*")
    os.kill(int(shard.name.rpartition("-")[2]), signal.SIGKILL)
    print(finish(template, code=3))
    check_merge("lost", "unknown", "error")


def a_bug_fails_the_merge():
    output = finish(submit("failed"), code=1)
    print(output)
    assert PANIC in output
    check_merge("failed", "failed", "failure")
    for index in (1, 2):
        assert len(list(WORK.glob(f"failed/*/shard-{index}-of-2-*/shard.json"))) == 1


main(outside, inside)
