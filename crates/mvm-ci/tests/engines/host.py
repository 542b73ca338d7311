"""A private host for an engine. Scripts take the path of mvm-ci, and a directory for their files."""

import os
import shlex
import shutil
import subprocess
import sys
import time
from pathlib import Path

SCRIPT, PROGRAM, TEMPORARY = (Path(word).resolve() for word in sys.argv[:3])
TEMPLATES = SCRIPT.parents[4] / "packaging/hunt"
# It stays until the next run, with the logs of the servers.
WORK = TEMPORARY / "engines" / SCRIPT.stem
HANG_SECONDS = 300
servers = {}


def main(outside, inside):
    """Calls `outside`, whose call of `isolated` runs `inside`."""
    if sys.argv[3:] == ["inside"]:
        run("ip link set lo up")
        # With only 127.0.0.1, getaddrinfo assumes that the host has no IPv4.
        run("ip address add 127.0.0.2/8 dev lo")
        run("hostname localhost")
        # Its mode is not that of the host's, which must not change a replay outside.
        run("mount -t tmpfs tmpfs /run")
        os.environ["XDG_RUNTIME_DIR"] = "/run"
        inside()
        return
    assert os.geteuid() == 0, "this test needs root"
    shutil.rmtree(WORK, ignore_errors=True)
    WORK.mkdir(parents=True)
    os.chdir(WORK)
    # The engine that runs this test must not show through.
    for name in list(os.environ):
        if name.startswith(("SLURM_", "SBATCH_", "KUBE", "CI_NODE_", "JOB_COMPLETION_", "MVM_CI_RUNS")):
            del os.environ[name]
    prepend("PATH", PROGRAM.parent, "/usr/sbin")
    outside()


def isolated():
    """No packet leaves these namespaces, and their processes end with this one at the latest."""
    unshare = "setpriv --pdeathsig KILL unshare --net --uts --pid --mount-proc --kill-child"
    # The shell stays as the first process, and reaps orphans.
    script = ["sh", "-c", '"$@"; exit', "sh", sys.executable, "-Bu", SCRIPT, PROGRAM, TEMPORARY, "inside"]
    subprocess.run([*unshare.split(), *script], check=True)


def prepend(variable, *directories):
    os.environ[variable] = ":".join(str(each) for each in [*directories, os.environ.get(variable)] if each)


def run(line, *more, code=0, **options):
    """Returns the output of a command, which must exit with `code` unless that is None."""
    return finish(start(line, *more, **options), code)


def start(line, *more, stdout=subprocess.PIPE, **options):
    command = [*shlex.split(line), *more]
    return subprocess.Popen(command, stdout=stdout, stderr=subprocess.STDOUT, text=True, **options)


def finish(process, code):
    with process:
        output = process.stdout.read()
    assert code in (None, process.returncode), f"{process.args} exited with {process.returncode}:\n{output}"
    return output


def serve(line, *more):
    log = WORK / f"{line.split()[0]}.log"
    with log.open("w") as file:
        servers[log] = start(line, *more, stdout=file)


def wait(command, expected):
    """Repeats a command until its output is the expected one."""
    deadline = time.monotonic() + HANG_SECONDS
    while (output := run(command, code=None).strip()) != expected:
        for log, server in servers.items():
            assert server.poll() is None, f"a server has ended; {log}:\n{log.read_text()[-3000:]}"
        assert time.monotonic() < deadline, f"`{command}` prints {output!r}, not {expected!r}; see {WORK}"
        time.sleep(1)
