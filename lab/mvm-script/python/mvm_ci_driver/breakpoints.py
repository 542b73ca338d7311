"""`breakpoint()` in a script: pdb on the terminal, since the script's streams go to the log."""

from __future__ import annotations

import os
import pdb  # noqa: T100
import signal
from contextlib import suppress
from types import FrameType
from typing import Any

from mvm_ci_driver import preparation, script
from mvm_ci_driver.engine import Engine
from mvm_ci_driver.errors import MachineError


class TerminalPdb(pdb.Pdb):
    def __init__(self, engine: Engine) -> None:
        preparation.refuse("has a breakpoint")
        self._engine = engine
        if engine.tell("test", {"at_breakpoint": False}):
            with suppress(OSError):
                keyboard, screen = open("/dev/tty"), open("/dev/tty", "w", buffering=1)  # noqa: SIM115
                super().__init__(stdin=keyboard, stdout=screen, nosigint=True, readrc=False)
                return
        raise MachineError("breakpoint() needs a terminal: remove it, or run the test at one")

    def stop_here(self, frame: FrameType) -> bool:
        return not script.is_hidden(frame.f_code.co_filename) and super().stop_here(frame)

    def interaction(self, *arguments: Any) -> None:
        terminal, engine_group = self.stdin.fileno(), os.getpgid(os.getppid())
        if os.tcgetpgrp(terminal) != engine_group:
            self.message("skipped a breakpoint: another prompt has the terminal")
            self.set_continue()
            return
        # Ctrl-Z would not return to the shell. Only the main thread can ignore it.
        with suppress(ValueError):
            signal.signal(signal.SIGTSTP, signal.SIG_IGN)
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTTOU])
        os.tcsetpgrp(terminal, os.getpgrp())
        try:
            self._engine.tell("test", {"at_breakpoint": True})
            super().interaction(*arguments)
        finally:
            self._engine.tell("test", {"at_breakpoint": False})
            os.tcsetpgrp(terminal, engine_group)
