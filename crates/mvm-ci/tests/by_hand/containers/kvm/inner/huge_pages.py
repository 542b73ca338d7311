from pathlib import Path

node.succeed("true")
t.assertRegex(Path(f"/proc/{node.pid}/smaps_rollup").read_text(), r"AnonHugePages: +[1-9]")
