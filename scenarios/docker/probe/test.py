# Collects the probe's reports under mvm-ci, for ../test.py.

import os
from pathlib import Path

start_all()
for machine in machines:
    machine.succeed("touch /reports/.begin")
    machine.wait_for_file("/reports/start")
tuned.wait_until_healthy()
for machine in machines:
    machine.restart_service("main")
    machine.wait_for_file("/reports/restart")
    reports = machine.succeed("cd /reports && grep '' *")
    Path(os.environ["PROBE_REPORTS"], machine.name).write_text(reports)
