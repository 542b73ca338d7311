"""The steps of the GitHub Action: `install` brings mvm-ci and what it needs, `test` runs tests and reports their results.

`action.yml` describes the inputs. The steps read only variables that a runner sets, so they can be run anywhere.
"""

from __future__ import annotations

import glob
import hashlib
import html
import json
import os
import re
import secrets
import shlex
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, NamedTuple
from xml.etree import ElementTree

ACTION = Path(__file__).resolve().parents[2]
KVM = Path("/dev/kvm")
# GitHub keeps 10 GB for each repository.
CACHE_GIB = "3"
# Restored files from this size on are searched for holes.
LARGE_BYTES = 8 << 20
# A summary of more than 1 MiB is not shown at all.
DETAILS_BYTES_MAX = 500_000
DETAIL_CHARACTERS_MAX = 10_000
# Each pack has a kernel and images.
PACKS_MAX = 3
# What exit codes mean, where the table of results does not show it.
MEANINGS = {
    3: "Unknown: the test could not decide whether the system under test is correct.",
    4: "This runner lacks something that mvm-ci needs.",
}
# The verdict of a JUnit error by its type, unless it is unknown. Older releases have verdicts as types.
ERROR_VERDICTS = {
    "interrupted": "interrupted",
    "host-unfit": "environment unfit",
    "environment unfit": "environment unfit",
}


class Problem(Exception):
    """What keeps a step from doing its work, in a sentence for the user."""


class Case(NamedTuple):
    """A step of a test."""

    name: str
    verdict: str
    headline: str
    message: str
    code: str = ""


class Suite(NamedTuple):
    """A test, or one of its runs."""

    name: str
    seconds: float
    cases: list[Case]

    def problems(self) -> list[Case]:
        """The steps that did not pass. An error that ends several steps within each other counts once."""
        by_message = {case.message: case for case in reversed(self.cases) if case.verdict != "passed"}
        return list(by_message.values())[::-1]

    def remarks(self) -> list[Case]:
        """Returns the cases that passed with remarks."""
        return [case for case in self.cases if case.verdict == "passed" and case.message]


def main() -> int:
    steps = {"install": install, "test": merge if is_merge() else test}
    try:
        check_inputs()
        return steps[sys.argv[1]]()
    except (Problem, OSError) as problem:
        annotate(str(problem), title="mvm-ci")
        return 1


def check_inputs() -> None:
    has_tests, shard = bool(os.environ.get("INPUT_TESTS")), os.environ.get("INPUT_SHARD")
    for name in ("merge", "pack"):
        if os.environ.get(f"INPUT_{name.upper()}", "") not in ("", "true", "false"):
            raise Problem(f"`{name}` must be true or false")
    if is_merge() and (has_tests or shard):
        raise Problem("`merge` needs a step of its own, without `tests` and `shard`")
    if re.search(r"(^|\s)--(shard|hunt-id)\b", os.environ.get("INPUT_ARGUMENTS", "")):
        raise Problem("use the inputs `shard` and `hunt` instead of --shard and --hunt-id")
    if shard and not has_tests:
        raise Problem("`shard` needs `tests`")
    if shard and not re.fullmatch(r"auto|[0-9]+/[0-9]+", shard):
        raise Problem(f"`shard` must be auto or I/N, such as 1/4, not {shard}")
    if os.environ.get("INPUT_HUNT") and not (shard or is_merge()):
        raise Problem("`hunt` needs `shard` or `merge`")
    if not re.fullmatch(r"[A-Za-z0-9_-]+", hunt_name()):
        raise Problem("`hunt` may have only letters, digits, - and _")


# Installing.


def install() -> int:
    folder = program().parent
    folder.mkdir(parents=True, exist_ok=True)
    program().unlink(missing_ok=True)
    program().symlink_to(given_program() or released_program(folder.parent))
    add_line("GITHUB_PATH", str(folder))
    if is_merge():
        add_line("GITHUB_OUTPUT", f"shard-pattern={hunt_artifact('shard-*')}")
        add_line("GITHUB_OUTPUT", f"downloads={downloads()}")
        return 0
    install_packages()
    open_kvm()
    if not succeeds(program(), "doctor"):
        raise Problem("this runner cannot boot machines; the log shows what it lacks")
    keep_cache()
    return 0


def program() -> Path:
    return Path(os.environ["RUNNER_TEMP"], "mvm-ci/bin/mvm-ci")


def given_program() -> Path | None:
    given = os.environ.get("INPUT_PROGRAM")
    if not given:
        return None
    path = Path(given).resolve()
    if not (path.is_file() and os.access(path, os.X_OK)):
        raise Problem(f"`program` must be an executable file; {path} is not")
    return path


def released_program(folder: Path) -> Path:
    version = os.environ.get("INPUT_VERSION", "").removeprefix("v") or own_version()
    name = f"mvm-ci-{version}-{os.uname().machine}-linux.tar.gz"
    release = f"{os.environ['GITHUB_SERVER_URL']}/{repository()}/releases/download/v{version}"
    archive = download(f"{release}/{name}")
    expected = os.environ.get("INPUT_SHA256") or listed_sha256(download(f"{release}/SHA256SUMS").decode(), name)
    found = hashlib.sha256(archive).hexdigest()
    if found != expected.lower():
        raise Problem(f"{name} has the SHA-256 checksum {found}, not {expected}")
    subprocess.run(["tar", "--extract", "--gzip", "--directory", folder], input=archive, check=True)
    # Its only folder has its name.
    return folder / name.removesuffix(".tar.gz") / "bin/mvm-ci"


def repository() -> str:
    """Returns the repository of the release, as OWNER/NAME."""
    if named := os.environ.get("INPUT_REPOSITORY"):
        return named
    # Inside another composite action, the context names the outer one (actions/runner#2473). The
    # runner unpacks each action to _actions/OWNER/NAME/REF.
    below = os.environ.get("GITHUB_ACTION_PATH", "").partition("/_actions/")[2]
    return "/".join(below.split("/")[:2]) or os.environ["CONTEXT_REPOSITORY"]


def own_version() -> str:
    """The version of the sources beside this file, which is that of their release."""
    manifest = (ACTION / "Cargo.toml").read_text()
    version = re.search(r'^version = "(.+)"$', manifest, re.MULTILINE)
    if version is None:
        raise Problem(f"{ACTION}/Cargo.toml has no version; set the input `version`")
    return version[1]


def listed_sha256(sums: str, name: str) -> str:
    for line in sums.splitlines():
        if line.split()[1:] in ([name], [f"*{name}"]):
            return line.split()[0]
    raise Problem(f"the release's SHA256SUMS does not list {name}")


def download(url: str) -> bytes:
    print(f"downloading {url}", flush=True)
    try:
        with urllib.request.urlopen(url, timeout=60) as response:
            content: bytes = response.read()
            return content
    except OSError as error:
        raise Problem(f"could not download {url}: {error}") from error


def install_packages() -> None:
    """Installs what `mvm-ci doctor` misses."""
    doctor = subprocess.run([program(), "doctor", "--json"], stdout=subprocess.PIPE, text=True, check=False)
    if not doctor.stdout:
        raise Problem("mvm-ci does not run here; the log shows why")
    findings = json.loads(doctor.stdout)["findings"]
    remedies = [finding["remedy"] for finding in findings if finding["remedy"]]
    packages = sorted({package for remedy in remedies for package in remedy["packages"]})
    if not packages:
        return
    if "mmdebstrap" in packages:
        # With it, users other than root build images without a machine.
        packages.append("uidmap")
        # Ubuntu lacks Debian's archive keys, and the `doctor` of older releases does not look for them.
        packages = sorted({*packages, "debian-archive-keyring"})
    options = ["--yes", "--no-install-recommends", "--option", "DPkg::Lock::Timeout=300"]
    command = ["env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", *options, *packages]
    # The package lists may be missing or old.
    if not (as_root(*command) or (as_root("apt-get", "update") and as_root(*command))):
        raise Problem(f"could not install {' '.join(packages)}; the log shows why")


def as_root(*command: str) -> bool:
    rights = [] if os.geteuid() == 0 else ["sudo", "--non-interactive"]
    print(shlex.join([*rights, *command]), flush=True)
    return succeeds(*rights, *command)


def succeeds(*command: str | Path) -> bool:
    try:
        return subprocess.run(command, check=False).returncode == 0
    except FileNotFoundError as error:
        print(error, flush=True)
        return False


def open_kvm() -> None:
    if not KVM.exists():
        print("this runner has no /dev/kvm: machines are emulated, which is slower", flush=True)
    elif not os.access(KVM, os.R_OK | os.W_OK):
        as_root("sh", str(ACTION / "packaging/action/open-kvm.sh"))


def keep_cache() -> None:
    """Names the cache for the steps that restore and save it, unless this runner keeps it anyway."""
    cache = cache_folder()
    if entries(cache):
        print(f"{cache} has content already, so GitHub's cache is not used", flush=True)
        return
    add_line("GITHUB_ENV", f"MVM_CI_CACHE={cache}")
    if "MVM_CI_CACHE_GIB" not in os.environ:
        add_line("GITHUB_ENV", f"MVM_CI_CACHE_GIB={CACHE_GIB}")
    # Frozen machines continue only on the processor that they know.
    processor = re.search(r"^(model name|CPU part).*$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    host = Path("/etc/os-release").read_text() + (processor[0] if processor else "")
    add_line("GITHUB_OUTPUT", f"cache={cache}")
    add_line("GITHUB_OUTPUT", f"cache-prefix=mvm-ci-{digest(host)}-")


def cache_folder() -> Path:
    """The same as the program's own choice."""
    if named := os.environ.get("MVM_CI_CACHE"):
        return Path(os.path.expanduser(named)).absolute()
    for variable, below in [("XDG_CACHE_HOME", "mvm-ci"), ("HOME", ".cache/mvm-ci")]:
        path = Path(os.environ.get(variable, ""), below)
        if path.is_absolute():
            return path
    raise Problem("there is no place for the cache: set MVM_CI_CACHE")


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:12]


# Testing.


def test() -> int:
    if os.environ.get("RESTORED_CACHE"):
        mend_restored(cache_folder())
    runs, shard = new_runs(), own_shard()
    exit_code, text = report(["test", *tests()], ["--shard", shard, *hunt_id()] if shard else [], runs)
    failed = {folder: outcome for folder, outcome in read_outcomes(runs).items() if outcome.get("verdict") != "passed"}
    if os.environ.get("INPUT_PACK") == "true":
        text += pack([folder for folder, outcome in failed.items() if outcome.get("verdict") == "failed"], runs)
    if shard:
        # Under a name of its own, a failure is not replaced when the job runs again.
        suffix = f"-failed-{os.environ['GITHUB_RUN_ATTEMPT']}" if has_failure(exit_code, runs) else ""
        keep_hunt(runs, f"shard-{shard.replace('/', '-of-')}{suffix}")
        text += f"\nThis is shard {shard}. The merge has the verdict of the hunt.\n"
    elif failed:
        archive = make_archive(list(failed), runs.parent)
        text += repetition([outcome["command"] for outcome in failed.values() if outcome])
        text += f"\nThe run directories are in the artifact `{archive.name}`.\n"
        add_line("GITHUB_OUTPUT", f"failures={archive}")
    if accelerator := accelerator_of(runs):
        text += f"\nThe machines ran with {plain(accelerator)}.\n"
    add_line("GITHUB_STEP_SUMMARY", text)
    if prefix := os.environ.get("CACHE_PREFIX"):
        add_line("GITHUB_OUTPUT", f"cache-key={prefix}{content_digest(cache_folder())}")
    return exit_code


def pack(failures: list[Path], runs: Path) -> str:
    """Puts a pack into the directories of the first failures, and returns lines for the summary."""
    text = ""
    for folder in failures[:PACKS_MAX]:
        file = folder / "run.mvmpack"
        exit_code, complaint = run(["pack", str(folder), "--output", str(file)], runs)
        if exit_code == 0:
            place = shlex.quote(str(file.relative_to(runs.parent if own_shard() else runs)))
            text += f"\nTo replay it from the artifact: `mvm-ci replay {place}`\n"
        else:
            annotate(complaint, title="mvm-ci pack", level="warning")
    return text


def new_runs() -> Path:
    runs = Path(tempfile.mkdtemp(prefix="mvm-ci-runs-", dir=os.environ["RUNNER_TEMP"]), "runs")
    runs.mkdir()
    return runs


def report(command: list[str], options: list[str], runs: Path) -> tuple[int, str]:
    """Runs mvm-ci, annotates its problems, and returns its exit code and summary."""
    junit = runs.with_name("junit.xml")
    arguments = shlex.split(os.environ.get("INPUT_ARGUMENTS", ""))
    exit_code, complaint = run([*command, *arguments, "--junit", str(junit), *options], runs)
    suites = read_report(junit, list(read_outcomes(runs).values()))
    for suite in suites:
        for case in suite.problems():
            message = shortened(case.message) if case.code else case.headline
            annotate(message, f"{suite.name}: {case.name} ({case.verdict})", *place(case.message))
    # GitHub shows only the first ten notices, and a hunt's remarks include those of its episodes.
    for suite in hunts_first(suites):
        for case in suite.remarks():
            annotate(shortened(case.message), f"{suite.name}: {case.name}", level="notice")
    if exit_code == 0 or any(suite.problems() for suite in suites):
        complaint = ""
    else:
        complaint = complaint or f"mvm-ci ended with exit code {exit_code}"
        annotate(complaint, title="mvm-ci")
    add_line("GITHUB_OUTPUT", f"exit-code={exit_code}")
    add_line("GITHUB_OUTPUT", f"junit={junit}")
    return exit_code, summary(suites, complaint or MEANINGS.get(exit_code, ""))


def hunts_first(suites: list[Suite]) -> list[Suite]:
    return sorted(suites, key=lambda suite: not suite.name.endswith(" hunt"))


def tests() -> Iterator[str]:
    """What the input names, with patterns replaced by what they match, as a shell does."""
    for word in shlex.split(os.environ["INPUT_TESTS"]):
        yield from sorted(glob.glob(word)) or [word]


def run(arguments: list[str], runs: Path) -> tuple[int, str]:
    """Runs mvm-ci, and returns its exit code and what it complained of first."""
    # Machines write to the log too, and must not give the runner commands.
    resume = secrets.token_hex(16)
    print(f"::stop-commands::{resume}", flush=True)
    process = subprocess.Popen(
        ["mvm-ci", *arguments],
        executable=program(),
        env={**os.environ, "MVM_CI_RUNS": str(runs)},
        stderr=subprocess.PIPE,
        text=True,
        errors="replace",
    )
    # A runner that cancels a job signals this process. mvm-ci then ends its machines and writes its report.
    for each in (signal.SIGINT, signal.SIGTERM):
        signal.signal(each, lambda number, _frame: process.send_signal(number))
    assert process.stderr is not None
    complaints: list[str] = []
    talk = threading.Thread(target=pass_on, args=(process.stderr, complaints), daemon=True)
    talk.start()
    exit_code = process.wait()
    # A program that it started may keep the pipe open.
    talk.join(timeout=5)
    print(f"\n::{resume}::", flush=True)
    return (exit_code if exit_code >= 0 else 128 - exit_code), "".join(complaints[:1])


def pass_on(talk: IO[str], complaints: list[str]) -> None:
    for line in talk:
        print(line, end="", flush=True)
        if line.startswith(("mvm-ci: ", "error: ")):
            complaints.append(line.strip().removeprefix("mvm-ci: "))


def event_files(runs: Path) -> list[Path]:
    return sorted([*runs.glob("*/events.jsonl"), *runs.glob("shard-*-of-*/*/events.jsonl")])


def read_outcomes(runs: Path) -> dict[Path, dict[str, Any]]:
    """Leaves out the episodes that the lab spoiled and repeated."""
    folders = [events.parent for events in event_files(runs)]
    return {folder: read_outcome(folder) for folder in folders if not (folder / "repeated").exists()}


def read_outcome(folder: Path) -> dict[str, Any]:
    """What a run came to; nothing if it was killed."""
    try:
        outcome: dict[str, Any] = json.loads((folder / "verdict.json").read_text())
    except (OSError, ValueError):
        return {}
    return outcome


def read_report(junit: Path, outcomes: list[dict[str, Any]]) -> list[Suite]:
    try:
        root = ElementTree.parse(junit).getroot()
    except (OSError, ElementTree.ParseError):
        # mvm-ci ended before it could write one.
        return []
    suites = []
    for suite in root.iter("testsuite"):
        name = suite.get("name", "")
        names = (name, Path(name).name, Path(name).stem)
        # The message of a run has the lines of the script too.
        messages = [outcome["message"] or "" for outcome in outcomes if outcome and outcome["scenario"] in names]
        cases = [read_case(case, messages) for case in suite.iter("testcase")]
        suites.append(Suite(name, float(suite.get("time", 0)), cases))
    return suites


def read_case(case: ElementTree.Element, messages: list[str]) -> Case:
    name = case.get("name", "")
    for problem in [*case.iter("failure"), *case.iter("error")]:
        text = problem.text or ""
        message = next((message for message in messages if text in message), text)
        kind = problem.get("type", "")
        verdict = "failed" if problem.tag == "failure" else ERROR_VERDICTS.get(kind, "unknown")
        return Case(name, verdict, problem.get("message", ""), message, "" if kind == verdict else kind)
    output = case.findtext("system-out", "").strip()
    return Case(name, "passed", "", "" if output == "passed" else output)


def place(message: str) -> tuple[str, str]:
    """The file and line that an error names: of a topology, or the last of a script that led to it."""
    workspace = Path(os.environ["GITHUB_WORKSPACE"]).resolve()
    for file, line in reversed(re.findall(r'^(?:  File ")?(\S.*?)(?:", line |:)(\d+)', message, re.MULTILINE)):
        with suppress(ValueError, OSError):
            path = Path(file).resolve()
            if path.is_file():
                return str(path.relative_to(workspace)), line
    return "", ""


def annotate(message: str, title: str, file: str = "", line: str = "", level: str = "error") -> None:
    def escaped(text: str) -> str:
        return text.replace("%", "%25").replace("\r", "%0D").replace("\n", "%0A")

    given = {"file": file, "line": line, "title": title}
    properties = [
        f"{name}={escaped(value).replace(':', '%3A').replace(',', '%2C')}" for name, value in given.items() if value
    ]
    print(f"::{level} {','.join(properties)}::{escaped(message)}", flush=True)


def make_archive(folders: list[Path], results: Path) -> Path:
    """One archive of these directories: machines can make files there that an artifact cannot have."""
    archive = results / f"{results.name}.tar.gz"
    names = [folder.name for folder in folders]
    options = ["--ignore-failed-read"]
    succeeds("tar", "--create", "--gzip", *options, "--file", archive, "-C", folders[0].parent, *names)
    return archive


def summary(suites: list[Suite], remark: str) -> str:
    passed = sum(not suite.problems() for suite in suites)
    text = f"### mvm-ci: {passed} of {len(suites)} passed\n\n" if suites else "### mvm-ci: no test ran\n\n"
    if remark:
        text += f"{plain(remark)}\n\n"
    if suites:
        text += "| test | result | time |\n|---|---|---|\n"
    for suite in suites:
        results = [f"{case.verdict}: {case.name}" + (case.code and f" ({case.code})") for case in suite.problems()]
        result = ", ".join(results) or ("passed, with remarks" if suite.remarks() else "passed")
        text += f"| {plain(suite.name)} | {plain(result)} | {suite.seconds:.1f} s |\n"
    return text + details(hunts_first(suites))


def details(suites: list[Suite]) -> str:
    """Returns the errors and then the remarks, as far as they fit."""
    cases = [(suite, case) for select in (Suite.problems, Suite.remarks) for suite in suites for case in select(suite)]
    text = ""
    for suite, case in cases:
        if len(text.encode()) > DETAILS_BYTES_MAX:
            return f"{text}\nThe log has the rest.\n"
        # An empty line would end the HTML, and what follows would be Markdown.
        title = escape(" ".join(f"{suite.name}: {case.name}".split()))
        text += f"\n<details><summary>{title}</summary>\n\n<pre>{escape(shortened(case.message))}</pre>\n</details>\n"
    return text


def shortened(text: str) -> str:
    """Cuts the middle: a conclusion begins with its main reason, and ends with codes and remarks."""
    half = DETAIL_CHARACTERS_MAX // 2
    return text if len(text) <= DETAIL_CHARACTERS_MAX else f"{text[:half]}\n... see the log ...\n{text[-half:]}"


def repetition(commands: list[list[str]]) -> str:
    if not commands:
        return ""
    lines = escape("\n".join(shlex.join(command) for command in commands))
    return f"\nTo repeat a run with the same random choices:\n\n<pre>{lines}</pre>\n"


def escape(text: str) -> str:
    return html.escape(text, quote=False)


def plain(text: str) -> str:
    """Text as it is, in a line of Markdown."""
    return re.sub(r"([\\`*_\[\]|~])", r"\\\1", escape(" ".join(text.split())))


def accelerator_of(runs: Path) -> str:
    """What executed the machines, and why."""
    for events in event_files(runs):
        with events.open(errors="replace") as lines:
            for line in lines:
                if '"event":"environment"' in line:
                    return str(json.loads(line)["accelerator"])
    return ""


# Hunts on several runners.


def merge() -> int:
    runs = new_runs()
    for archive in sorted(downloads().rglob("*.tar.gz")):
        # The merge reports a shard that cannot be unpacked as missing.
        succeeds("tar", "--extract", "--gzip", "--file", archive, "--directory", runs.parent)
    exit_code, text = report(["merge", str(runs)], hunt_id(), runs)
    keep_hunt(runs, "merge")
    text += f"\nThe report and the run directories are in the artifact `{hunt_artifact('merge')}`.\n"
    add_line("GITHUB_STEP_SUMMARY", text)
    return exit_code


def has_failure(exit_code: int, runs: Path) -> bool:
    """A shard that was cancelled or killed may have found one before."""
    return exit_code == 1 or any(outcome.get("verdict") == "failed" for outcome in read_outcomes(runs).values())


def is_merge() -> bool:
    return os.environ.get("INPUT_MERGE") == "true"


def own_shard() -> str:
    """Returns I/N, or an empty string if this job is no shard."""
    shard = os.environ.get("INPUT_SHARD", "")
    if shard != "auto":
        return shard
    return f"{int(os.environ.get('MATRIX_INDEX') or 0) + 1}/{os.environ.get('MATRIX_TOTAL') or 1}"


def hunt_name() -> str:
    return os.environ.get("INPUT_HUNT") or "hunt"


def hunt_id() -> list[str]:
    """The id stays when jobs run again, so that a lost shard can be repeated alone."""
    return ["--hunt-id", f"{os.environ['GITHUB_RUN_ID']}-{hunt_name()}"]


def hunt_artifact(part: str) -> str:
    """No name of a hunt has a dot, so the pattern of one hunt matches no artifact of another."""
    return f"mvm-ci-{hunt_name()}.{part}"


def downloads() -> Path:
    return Path(os.environ["RUNNER_TEMP"], "mvm-ci/shards", hunt_name())


def keep_hunt(runs: Path, part: str) -> None:
    """Has all of `runs` uploaded, whatever the verdict."""
    add_line("GITHUB_OUTPUT", f"hunt-artifact={hunt_artifact(part)}")
    add_line("GITHUB_OUTPUT", f"hunt-archive={make_archive([runs], runs.parent)}")


# The cache.


def mend_restored(cache: Path) -> None:
    """Makes holes again, which GitHub's archives do not keep, and has files checked that are not where they were."""
    for path in cache.rglob("*"):
        if path.is_symlink() or not path.is_file():
            continue
        if path.name == "verified.json":
            path.unlink()
        elif path.stat().st_size >= LARGE_BYTES:
            succeeds("fallocate", "--dig-holes", path)


def content_digest(cache: Path) -> str:
    """Changes with the entries, and each week, because mvm-ci removes entries that look unused."""
    return digest("\n".join([time.strftime("%G-%V"), *entries(cache)]))


def entries(cache: Path) -> list[str]:
    """Kernels, images, snapshots and checkpoints: directories that are named by the hash of what they hold."""
    return sorted(str(path.relative_to(cache)) for path in cache.glob(f"*/{'[0-9a-f]' * 64}") if path.is_dir())


def add_line(variable: str, text: str) -> None:
    """Appends to one of the files through which a step passes values to the runner."""
    with open(os.environ[variable], "a") as file:
        file.write(f"{text.rstrip()}\n")


if __name__ == "__main__":
    sys.exit(main())
