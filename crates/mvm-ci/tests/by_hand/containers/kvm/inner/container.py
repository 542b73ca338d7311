from pathlib import Path

t.assertEqual(web.wait_until_succeeds("wget -qO- http://127.0.0.1/seed"), "from the image\n")
t.assertRegex(Path(f"/proc/{web.pid}/smaps_rollup").read_text(), r"AnonHugePages: +[1-9]")
# Only jobs lose nested virtualization.
web.succeed("grep -w svm /proc/cpuinfo")
