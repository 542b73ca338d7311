"""The interactive prompt, with history and completion. Log lines appear above the input line."""

import atexit
import code
import os
import signal
import sys
import threading
from pathlib import Path
from typing import Any, Callable, Dict

from mvm_ci_driver import script
from mvm_ci_driver.engine import Engine
from mvm_ci_driver.world import variable

HISTORY_LINES = 10_000
CLEAR_LINE = "\r\x1b[K"
BANNER = """\
Machines: {machines}
start_all(), NAME.succeed("..."), NAME.shell_interact(), network.status(), test_script(); help(NAME) shows details.
Ctrl-C ends a wait, Ctrl-D quits.\
"""


class Prompt(code.InteractiveConsole):
    def showtraceback(self) -> None:
        """Errors without the frames of this driver."""
        error = sys.exc_info()[1]
        if error is not None:
            self.write(script.told(error) + "\n")


class Above:
    """Prints lines of the log above the prompt, if one is shown."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._prompt = ""
        # A separate stream, so that log lines do not appear inside a partly printed line.
        self._screen = open(
            sys.stdout.fileno(), "w", encoding=sys.stdout.encoding, errors="replace", closefd=False
        )
        sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]

    def ask(self, prompt: str = "") -> str:
        with self._lock:
            self._prompt = prompt
        # A log line that arrives before input() prints the prompt draws one too. Erase it.
        back = f"\001{CLEAR_LINE}\002" if sys.stdout.isatty() else ""
        try:
            return input(f"{back}{prompt}")
        finally:
            self._prompt = ""

    def show(self, line: str) -> None:
        with self._lock:
            # A single write, because another thread prints the prompt.
            if self._prompt and self._screen.isatty():
                self._screen.write(f"{CLEAR_LINE}{line}\n{self._prompt}{typed()}")
            else:
                self._screen.write(f"{line}\n")
            self._screen.flush()


def typed() -> str:
    try:
        import readline
    except ImportError:
        return ""
    return readline.get_line_buffer()


def remember(names: Dict[str, Any]) -> None:
    """Enables completion and a persistent history."""
    try:
        import readline
        import rlcompleter
    except ImportError:
        return
    readline.set_completer(rlcompleter.Completer(names).complete)
    readline.parse_and_bind("tab: complete")
    state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state")
    history = state / "mvm-ci" / "repl-history"
    try:
        history.parent.mkdir(parents=True, exist_ok=True)
        history.touch(mode=0o600)
        readline.read_history_file(history)
    except OSError:
        return
    readline.set_history_length(HISTORY_LINES)
    atexit.register(readline.write_history_file, history)


def take_terminal() -> None:
    """Moves to the foreground, so that Ctrl-C reaches the prompt and not the engine.

    Ctrl-Z is ignored, because the shell waits for the engine, which would continue.
    """
    signal.signal(signal.SIGTSTP, signal.SIG_IGN)
    if not os.isatty(0):
        return
    signal.signal(signal.SIGTTOU, signal.SIG_IGN)
    os.tcsetpgrp(0, os.getpgrp())


def outlived(script: Callable[[], None]) -> Callable[[], None]:
    """Wraps a script so that `sys.exit` and `log.error` return to the prompt."""

    def run() -> None:
        try:
            script()
        except SystemExit as end:
            print(f"the script ended with {end.code or 0!r}")

    return run


def run(engine: Engine, names: Dict[str, Any], banner: str = BANNER) -> None:
    take_terminal()
    above = Above()
    engine.on_event = lambda event: above.show(event["line"])
    remember(names)
    prompt = Prompt(names)
    prompt.raw_input = above.ask  # type: ignore[method-assign]
    machines = ", ".join(variable(machine.name) for machine in names["machines"])
    try:
        prompt.interact(banner=banner.replace("{machines}", machines, 1), exitmsg="")
    except SystemExit:
        # exit() and quit() end the prompt normally.
        pass
