"""A machine in a test script: the API of the NixOS test driver, with additional methods."""

import re
import shlex
import signal
import time
from datetime import timedelta
from pathlib import Path
from typing import Any, Callable, ContextManager, Dict, List, Optional, Tuple, Union

from mvm_ci_driver import evidence
from mvm_ci_driver.duration import DEFAULT, Duration, left, seconds
from mvm_ci_driver.engine import Engine
from mvm_ci_driver.errors import RequestedAssertionFailed, not_there
from mvm_ci_driver.faults import Clock, Disk, Fault, Hold, faults_of, inject
from mvm_ci_driver.log import Logger

# Placeholders for an exit status that was not requested.
STATUS_UNCHECKED = -1
STATUS_DETACHED = -2
# The status of a pipeline whose reader exited early, since scripts' shells set `pipefail`.
STATUS_BROKEN_PIPE = 128 + signal.SIGPIPE
# An unbounded wait is split into requests of this duration.
PIECE_SECONDS = 1.0
QMP_EVENT_DEFAULT = timedelta(minutes=10)

SCREEN = "machines have no screen here"
KEYBOARD = "machines have no keyboard here; send_console() writes to the serial console"
UEFI = "machines boot without UEFI"


class Started:
    """A command that runs in the background; see `exec_async`."""

    def __init__(self, machine: "Machine", number: int, command: str) -> None:
        self._number = number
        self._copy: int = machine._engine.copy
        self.machine = machine
        self.command = command

    def wait(self, timeout: Optional[Duration] = None) -> Tuple[int, str]:
        """Waits for the exit status and standard output. A timeout raises, and the command keeps running."""
        ended = self._ask("wait_started", timeout=left(timeout))
        return ended["status"], ended["stdout"]

    def running(self) -> bool:
        return bool(self._ask("started_runs"))

    def output(self) -> str:
        """Standard output so far."""
        return str(self._ask("started_output"))

    def kill(self) -> None:
        self._ask("kill_started")

    def _ask(self, verb: str, **arguments: Any) -> Any:
        self.machine._engine.check_copy(self._copy, self)
        return self.machine._ask(verb, number=self._number, **arguments)

    def __repr__(self) -> str:
        return f"<{self.command!r} on {self.machine.name}>"


class Machine:
    def __hash__(self) -> int:
        # Not by address, so that sets of machines have a fixed order in deterministic runs.
        return hash(self.name)

    def __init__(self, engine: Engine, log: Logger, told: Dict[str, Any]) -> None:
        self._engine = engine
        self.logger = log
        self.name: str = told["name"]
        self.clock = Clock(self)
        self._enter(told)

    def _enter(self, told: Dict[str, Any]) -> None:
        """Binds the machine to a run. The debugger has another one after each move."""
        # The number of console lines that waits have consumed, and the consumed partial line.
        self._console_at = 0
        self._console_begun = ""
        self.out_dir = Path(told["out_dir"])
        self.tmp_dir = self.out_dir
        self.shared_dir = Path(told["shared_dir"])

    def __repr__(self) -> str:
        return f"<machine {self.name}>"

    @property
    def state_dir(self) -> Path:
        """This machine's directory on the host, created on first use."""
        folder = self.tmp_dir / f"vm-state-{self.name}"
        folder.mkdir(mode=0o700, exist_ok=True)
        return folder

    # Lifecycle

    def start(self, allow_reboot: bool = False) -> None:
        """Starts the machine, without waiting until it is up. No effect if it was started.

        A guest that reboots ends its machine. It is started again at once with `allow_reboot`, else by the next command.
        """
        self._ask("start", allow_reboot=allow_reboot)

    def connect(self) -> None:
        """Waits until the machine is up; starts it if needed, as every command does."""
        self._ask("connect")

    def shutdown(self) -> None:
        """Shuts the machine down cleanly, and waits until it is off."""
        self._ask("shutdown")

    def wait_for_shutdown(self, timeout: Optional[Duration] = None) -> None:
        self._ask("wait_for_shutdown", timeout=left(timeout))

    def crash(self) -> Fault:
        """Kills the machine. Its disks keep every write, flushed or not. Reverting this starts the machine."""
        return Fault(self._engine, self._ask("crash"))

    def power_loss(self, writes: str = "draw") -> Fault:
        """Cuts the machine's power: as `crash`, but writes that no flush covered may be lost.

        Each survives or not by the run's seed, and one may survive in part. With `keep` all survive, with `drop` none, with
        `prefix` all up to one.
        """
        return inject(self._engine, {"power_loss": {"machines": [self.name], "writes": writes}})

    def disk(self, name: str) -> Disk:
        """Returns a disk for fault injection, such as "vdb", or "data" for the one at /data."""
        return Disk(self, name)

    def release(self) -> None:
        self.crash()

    def reboot(self) -> None:
        """Shuts the machine down cleanly and starts it again."""
        self._ask("reboot")

    def switch_version(self, version: str) -> None:
        """Reboots the machine into another version of the topology, on the same disks."""
        self._ask("switch_version", version=version)

    def pause(self) -> Fault:
        """Pauses the machine and its clocks, so the guest does not notice."""
        self.connect()
        return self._inject("pause")

    def hang(self) -> Fault:
        """Pauses the machine while its clocks continue: after `resume`, the guest sees that time has passed."""
        return self._inject("hang")

    def resume(self) -> None:
        """Resumes a machine after `pause` or `hang`."""
        self._ask("resume")

    def is_up(self) -> bool:
        return bool(self._tell("is_up"))

    @property
    def booted(self) -> bool:
        """Whether the machine was started and has not ended; it need not be up yet."""
        return bool(self._tell("is_booted"))

    @booted.setter
    def booted(self, booted: bool) -> None:
        self.connected = booted

    @property
    def connected(self) -> bool:
        return self.is_up()

    @connected.setter
    def connected(self, connected: bool) -> None:
        """False if the machine is about to end by itself; the next command then runs after its next start."""
        if not connected:
            self._tell("forget")

    @property
    def pid(self) -> Optional[int]:
        found = self._tell("pid")
        return None if found is None else int(found)

    # Commands

    def execute(
        self,
        command: str,
        check_return: bool = True,
        check_output: bool = True,
        timeout: Optional[Duration] = DEFAULT,
    ) -> Tuple[int, str]:
        """Runs a command with bash, as root in /tmp. Returns its status (124 after a timeout) and standard output.

        A command whose status or output is not requested may end the machine.
        """
        if not check_output:
            self._ask("spawn", command=command)
            return STATUS_DETACHED, ""
        output = self._ask("execute", command=command, timeout=seconds(timeout), may_end=not check_return)
        status = int(output["status"]) if check_return else STATUS_UNCHECKED
        return status, output["stdout"]

    def run(self, command: str, timeout: Optional[Duration] = DEFAULT) -> Tuple[int, str, str]:
        """Like `execute`, but also returns standard error."""
        output = self._ask("execute", command=command, timeout=seconds(timeout))
        return int(output["status"]), output["stdout"], output["stderr"]

    def exec_async(self, command: str) -> Started:
        """Starts a command in the background."""
        number = self._ask("begin", command=command)
        return Started(self, number, command)

    def succeed(self, *commands: str, timeout: Optional[Duration] = None) -> str:
        """Runs commands that must exit with 0, and returns their concatenated standard output."""
        return self._each("must succeed", commands, timeout, lambda status: status == 0)

    def fail(self, *commands: str, timeout: Optional[Duration] = None) -> str:
        """Runs commands that must exit with a status other than 0."""
        return self._each("must fail", commands, timeout, lambda status: status != 0)

    def _each(
        self,
        what: str,
        commands: Tuple[str, ...],
        timeout: Optional[Duration],
        holds: Callable[[int], bool],
    ) -> str:
        written = ""
        for command in commands:
            output = self._ask("execute", command=command, timeout=seconds(timeout), told_as=what)
            status = int(output["status"])
            if not holds(status):
                message = failed_command(self.name, what, command, output)
                if output["timed_out"]:
                    raise evidence.timed_out(message, seconds(timeout), self.name)
                seen = {"code": "assertion", "machine": self.name, "doubts": output.get("doubts", [])}
                raise evidence.attach(RequestedAssertionFailed(message), seen)
            written += output["stdout"]
        return written

    def wait_until_succeeds(self, command: str, timeout: Optional[Duration] = DEFAULT) -> str:
        return str(self._wait("wait_until", command=command, succeeds=True, timeout=left(timeout)))

    def wait_until_fails(self, command: str, timeout: Optional[Duration] = DEFAULT) -> str:
        return str(self._wait("wait_until", command=command, succeeds=False, timeout=left(timeout)))

    def sleep(self, secs: Optional[Duration] = None, duration: Optional[Duration] = None) -> None:
        """Sleeps in the guest's time: while the machine is paused, this does not end."""
        chosen = seconds(secs if duration is None else duration)
        if chosen is None:
            raise ValueError("sleep() needs a duration")
        self.succeed(f"sleep {chosen}")

    # Pressure

    def cpu(self, limit: float) -> Fault:
        """Gives the machine at most this share of one CPU, from 0.01 to 1; 1 means no limit."""
        return self._inject("cpu_limit", limit=limit)

    def memory_pressure(self, mib: int) -> Fault:
        """Takes this much memory in total from the machine's programs, until it is set to 0 or the machine ends."""
        return self._inject("memory_pressure", mib=mib)

    def kill(self, name: str) -> int:
        """Sends SIGKILL to the processes of a name, path, service or unit, and returns their number. Finding none is an error."""
        return self._inject("kill", process=name).processes

    def stop_process(self, name: str) -> Fault:
        """Sends SIGSTOP to processes, selected as for `kill`. The kernel still accepts their connections and data."""
        return self._inject("stop_process", process=name)

    def continue_process(self, name: str) -> None:
        """Reverts every `stop_process` with this name, which sends SIGCONT."""
        stops = [fault for fault in faults_of(self._engine) if fault.value.get("stop_process", {}).get("machine") == self.name]
        names = [fault.value["stop_process"]["process"] for fault in stops]
        if name not in names:
            raise ValueError(f'"{name}" is not stopped on {self.name}; stopped processes: {", ".join(sorted(set(names))) or "none"}')
        for fault, stopped in zip(stops, names):
            if stopped == name:
                fault.revert()

    def hold_at(
        self, name: str, call: str, files: str, *, occurrence: int = 1, next_start: bool = False
    ) -> Hold:
        """Holds processes, selected as for `kill`, before a call on a file that matches a glob."""
        point = {"call": call, "files": files, "occurrence": occurrence}
        return Hold(self, self._ask("hold_at", process=name, next_start=next_start, **point))

    def restart_service(self, name: str) -> None:
        """Restarts a service of the topology, or a systemd unit."""
        self._inject("restart_service", service=name)

    # Stored data

    def corrupt_files(self, path: Union[str, Path], bits: int = 1, bytes: Optional[Tuple[int, int]] = None) -> List[str]:
        """Flips `bits` bits in each file that matches a path, directory or pattern, and returns these files. The bits lie
        within `bytes=(start, end)`, or else anywhere up to a file's last byte that is not zero. If the machine is off, that
        happens during its next start."""
        return self._inject("corrupt_files", path=str(path), bits=bits, bytes=bytes).files

    def truncate_files(self, path: Union[str, Path], by: Optional[int] = None) -> List[str]:
        """Shortens each matching file by this many bytes, or else at a random place; see `corrupt_files`."""
        return self._inject("truncate_files", path=str(path), by=by).files

    # Units

    def systemctl(self, q: str, user: Optional[str] = None) -> Tuple[int, str]:
        output = self._ask("systemctl", arguments=q, user=user)
        return int(output["status"]), output["stdout"]

    def start_job(self, jobname: str, user: Optional[str] = None) -> Tuple[int, str]:
        return self.systemctl(f"start {jobname}", user)

    def stop_job(self, jobname: str, user: Optional[str] = None) -> Tuple[int, str]:
        return self.systemctl(f"stop {jobname}", user)

    def wait_for_unit(
        self, unit: str, user: Optional[str] = None, timeout: Optional[Duration] = DEFAULT
    ) -> None:
        """Waits until a unit is active; fails early if it failed, or is inactive with no pending job."""
        self._wait("wait_for_unit", unit=unit, user=user, timeout=left(timeout))

    def wait_until_healthy(self) -> None:
        """Waits until the machine's container passes its health check, or a one-shot container has exited with 0."""
        self._wait("wait_until_healthy")

    def get_unit_info(self, unit: str, user: Optional[str] = None) -> Dict[str, str]:
        return dict(self._ask("unit", unit=unit, user=user)["properties"])

    def get_unit_property(self, unit: str, property: str, user: Optional[str] = None) -> str:
        info = self.get_unit_info(unit, user)
        if property not in info:
            # systemd prints an unset property only if it is requested by name.
            told = self.systemctl(f"show --property={property} -- {unit}", user)[1]
            if not told.startswith(f"{property}="):
                raise RequestedAssertionFailed(f"unit {unit} on {self.name} has no property {property}")
        return info.get(property, "")

    def require_unit_state(self, unit: str, require_state: str = "active") -> None:
        state = self._ask("unit", unit=unit, user=None)["active_state"]
        if state != require_state:
            raise RequestedAssertionFailed(
                f"unit {unit} on {self.name} is {state}; it must be {require_state}"
            )

    # Waits

    def wait_for_open_port(
        self, port: int, addr: str = "localhost", timeout: Optional[Duration] = DEFAULT
    ) -> None:
        self._wait("wait_for_port", port=int(port), address=addr, open=True, timeout=left(timeout))

    def wait_for_closed_port(
        self, port: int, addr: str = "localhost", timeout: Optional[Duration] = DEFAULT
    ) -> None:
        self._wait("wait_for_port", port=int(port), address=addr, open=False, timeout=left(timeout))

    def wait_for_open_unix_socket(
        self, addr: Union[str, Path], is_datagram: bool = False, timeout: Optional[Duration] = DEFAULT
    ) -> None:
        flags, bound = ("-uU", '$5 == "0002"') if is_datagram else ("-U", '$4 == "00010000"')
        path = shlex.quote(str(addr))
        # BusyBox's nc lacks Unix sockets, so fall back to /proc/net/unix: column 4 has the flags
        # (00010000 if listening), 5 the type, and 8 the path.
        listed = f"""awk -v a={path} -v b="$(readlink -f {path})" '{bound} && ($8 == a || $8 == b) {{ there = 1 }} END {{ exit !there }}'"""
        self.wait_until_succeeds(
            f"if [[ $(nc -h 2>&1) == *-U* ]]; then nc -z {flags} {path}; else {listed} /proc/net/unix; fi", timeout
        )

    def wait_for_file(self, filename: Union[str, Path], timeout: Optional[Duration] = DEFAULT) -> None:
        filename = str(filename)
        # Let the shell expand patterns, variables, quotes and `~`.
        word = filename if re.search(r"""[]*?[{$~'"\\]""", filename) else shlex.quote(filename)
        self.wait_until_succeeds(f"test -e {word}", timeout)

    def wait_for_console_text(self, regex: str, timeout: Optional[Duration] = None) -> None:
        """Waits for a match in the console or journal output since the last such wait or the machine's start.

        A match may span lines: `.` also matches a newline.
        """
        pattern = re.compile(regex, re.MULTILINE | re.DOTALL)
        rest = left(timeout)
        whole, begun = "", ""
        while True:
            piece = PIECE_SECONDS if rest is None else min(PIECE_SECONDS, rest)
            start = self._console_at + whole.count("\n")
            told = self._ask("console", start=start, begun=begun, wait=piece)
            if told["start"] != start:
                # The machine was restarted.
                self._console_at, self._console_begun, whole = told["start"], "", ""
            whole += "".join(f"{line}\n" for line in told["lines"])
            begun = told["begun"]
            new = without_begun(whole, self._console_begun) + begun
            if pattern.search(new):
                self._see_console(whole, begun, lines_until(pattern, new))
                return
            if rest is not None:
                rest -= told["waited"]
                if rest <= 0:
                    message = f"{regex!r} did not appear on the console of {self.name}"
                    raise evidence.timed_out(message, left(timeout), self.name)

    def _see_console(self, whole: str, begun: str, count: int) -> None:
        """Consumes `count` console lines, of which the last may be the partial line."""
        ended = whole.count("\n")
        seen = "\n".join(whole.split("\n")[:count])
        if count > ended:
            # Other lines, such as a service's output, may be completed before this one.
            self._console_begun = begun.rstrip()
        elif without_begun(seen, self._console_begun) != seen:
            self._console_begun = ""
        self._console_at += min(count, ended)

    # Files

    def copy_from_host(self, source: Union[str, Path], target: Union[str, Path]) -> None:
        """Copies a file or a directory from the host to the guest."""
        self._ask("copy_from_host", source=str(Path(source).absolute()), target=str(target))

    def copy_from_host_via_shell(self, source: Union[str, Path], target: Union[str, Path]) -> None:
        self.copy_from_host(source, target)

    def copy_from_machine(self, source: Union[str, Path], target_dir: Union[str, Path] = "") -> None:
        """Copies a file or a directory from the guest to a host directory, absolute or relative to the run directory."""
        self._ask("copy_from_machine", source=str(source), target=str(target_dir))

    def copy_from_vm(self, source: Union[str, Path], target_dir: Union[str, Path] = "") -> None:
        self.copy_from_machine(source, target_dir)

    def core(self, process: Union[str, int]) -> Path:
        """Saves a core of a running process, given by name or id, and prints its stack."""
        path, description = self._ask("core", process=str(process))
        print(description)
        return Path(path)

    # Consoles and QEMU

    def send_console(self, chars: str) -> None:
        self._ask("send_console", text=chars)

    def get_console_log(self) -> str:
        """Returns the console output since the machine's start, with what waits have seen of an unfinished line."""
        told = self._tell("console", start=0, wait=0.0)
        lines, begun = told["lines"], told["begun"]
        # The partial line may have been completed while the lines were read.
        if begun.strip() and not (lines and lines[-1].startswith(begun.rstrip())):
            lines.append(begun)
        return "\n".join(lines)

    def shell_interact(self, address: Optional[str] = None) -> None:
        """Opens a terminal in the guest. Ctrl-] leaves it."""
        if address is not None:
            raise not_there("shell_interact(address)", "the terminal is always this one")
        self._ask("connect")
        self._attach("ssh")

    def console_interact(self) -> None:
        """Attaches to the serial console. Ctrl-] leaves it."""
        self._attach("console")

    def ssh_backdoor_command(self) -> str:
        return str(self._tell("attach_command", kind="ssh")["shown"])

    def _attach(self, kind: str) -> None:
        import subprocess

        told = self._tell("attach_command", kind=kind)
        subprocess.run(told["command"], check=False)

    def send_monitor_command(self, command: str) -> str:
        """Runs a command in QEMU's human monitor."""
        return str(self._ask("monitor", command=command))

    def wait_for_qmp_event(
        self, event_filter: Callable[[Dict[str, Any]], bool], timeout: Optional[Duration] = QMP_EVENT_DEFAULT
    ) -> Dict[str, Any]:
        """Waits for a QMP event that the filter accepts. Events from before the call count too, each once."""
        allowed = left(timeout)
        began = time.monotonic()
        while True:
            event: Optional[Dict[str, Any]] = self._ask("monitor_event", wait=PIECE_SECONDS)
            if event is not None and event_filter(event):
                return event
            if allowed is not None and time.monotonic() - began >= allowed:
                message = f"QEMU sent no such event for {self.name} within {allowed} seconds"
                raise evidence.timed_out(message, allowed, self.name)

    def forward_port(self, host_port: int = 8080, guest_port: int = 80) -> None:
        """Forwards a loopback port of the host to a port of the machine. Network faults do not affect it."""
        self._ask("forward_port", host_port=int(host_port), guest_port=int(guest_port))

    def block(self) -> Fault:
        """Unplugs eth1 until `unblock` or the machine's end; other network interfaces stay up.

        `network.isolate` cuts all of them, and is healed separately.
        """
        return Fault(self._engine, self._ask("block", blocked=True))

    def unblock(self) -> None:
        self._ask("block", blocked=False)

    # The log

    def log(self, msg: str) -> None:
        self.logger.log(msg, {"machine": self.name})

    def log_serial(self, msg: str) -> None:
        self.logger.log_serial(msg, self.name)

    def nested(self, msg: str, attrs: Optional[Dict[str, str]] = None) -> ContextManager[None]:
        return self.logger.nested(msg, {"machine": self.name, **(attrs or {})})

    # Unsupported: screens, keyboards, UEFI, and QEMU's own sockets

    def screenshot(self, filename: str) -> None:
        raise not_there("screenshot()", SCREEN)

    def get_screen_text(self) -> str:
        raise not_there("get_screen_text()", SCREEN)

    def get_screen_text_variants(self) -> List[str]:
        raise not_there("get_screen_text_variants()", SCREEN)

    def get_window_names(self) -> List[str]:
        raise not_there("get_window_names()", SCREEN)

    def wait_for_text(self, regex: str, timeout: Optional[Duration] = DEFAULT) -> None:
        raise not_there("wait_for_text()", SCREEN)

    def wait_for_window(self, regexp: str, timeout: Optional[Duration] = DEFAULT) -> None:
        raise not_there("wait_for_window()", SCREEN)

    def wait_for_x(self, timeout: Optional[Duration] = DEFAULT) -> None:
        raise not_there("wait_for_x()", SCREEN)

    def get_tty_text(self, tty: str) -> str:
        raise not_there("get_tty_text()", SCREEN)

    def dump_tty_contents(self, tty: str) -> None:
        raise not_there("dump_tty_contents()", SCREEN)

    def wait_until_tty_matches(self, tty: str, regexp: str, timeout: Optional[Duration] = DEFAULT) -> None:
        raise not_there("wait_until_tty_matches()", SCREEN)

    def send_key(self, key: str, delay: Any = timedelta(milliseconds=10), log: bool = True) -> None:
        raise not_there("send_key()", KEYBOARD)

    def send_chars(self, chars: str, delay: Any = timedelta(milliseconds=10)) -> None:
        raise not_there("send_chars()", KEYBOARD)

    @property
    def process(self) -> None:
        raise not_there("process", "QEMU is not a child process of the script; pid has its process ID")

    @property
    def qmp_client(self) -> None:
        raise not_there("qmp_client", "use send_monitor_command() and wait_for_qmp_event()")

    def wait_for_monitor_prompt(self) -> str:
        raise not_there("wait_for_monitor_prompt()", "send_monitor_command() waits for its answer")

    def switch_root(self) -> None:
        raise not_there("switch_root()", "machines boot in a single stage")

    def create_efi_vars(self, *_arguments: Any) -> None:
        raise not_there("create_efi_vars()", UEFI)

    def read_efi_vars(self, *_arguments: Any) -> None:
        raise not_there("read_efi_vars()", UEFI)

    def write_efi_vars(self, *_arguments: Any) -> None:
        raise not_there("write_efi_vars()", UEFI)

    def dump_efi_vars(self, *_arguments: Any) -> None:
        raise not_there("dump_efi_vars()", UEFI)

    def _inject(self, kind: str, **values: Any) -> Fault:
        return inject(self._engine, {kind: {"machine": self.name, **values}})

    def _ask(self, verb: str, **arguments: Any) -> Any:
        return self._engine.ask("machine", [self.name, {verb: arguments or None}])

    def _wait(self, verb: str, **arguments: Any) -> Any:
        return self._engine.wait("machine", [self.name, {verb: arguments or None}])

    def _tell(self, verb: str, **arguments: Any) -> Any:
        return self._engine.tell("machine", [self.name, {verb: arguments or None}])


def lines_until(pattern: "re.Pattern[str]", text: str) -> int:
    """Returns the number of lines that the match needs. A greedy `.*` may consume text that the next wait expects."""
    lines = text.split("\n")
    few, enough = 0, len(lines)
    while few + 1 < enough:
        middle = (few + enough) // 2
        if pattern.search("\n".join(lines[:middle]) + "\n"):
            enough = middle
        else:
            few = middle
    return enough


def without_begun(text: str, begun: str) -> str:
    """Returns console lines without the start of a line that an earlier wait consumed."""
    return re.sub(f"^{re.escape(begun)}", "", text, count=1, flags=re.MULTILINE)


def failed_command(machine: str, what: str, command: str, output: Dict[str, Any]) -> str:
    """Describes a command that ended with an unexpected status."""
    if output["timed_out"]:
        how = "was killed after its timeout (exit code 124)"
    else:
        how = f"ended with exit code {output['status']}"
    if output["status"] == STATUS_BROKEN_PIPE:
        how += " (SIGPIPE: one side of a `|` kept writing after the other had ended; `grep -q` ends at its first match)"
    shown = "".join(
        f"\n  {name}: {output[name].rstrip()[-2000:]}"
        for name in ("stdout", "stderr")
        if output[name].strip()
    )
    return f"command `{command}` on {machine} {what}, and {how}{shown}"
