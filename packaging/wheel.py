"""Writes a wheel, for `uvx mvm-ci` and pip: `python3 wheel.py TREE VERSION TAG WHEEL`.

TREE is what tree.sh made; the wheel has its program and licences, and the Python packages of lab/mvm-script.
TAG is the platform's.
"""

import base64
import hashlib
import os
import sys
import time
import zipfile
from pathlib import Path

METADATA = """\
Metadata-Version: 2.1
Name: mvm-ci
Version: {version}
Summary: Tests replicated services on clusters of real virtual machines
License: MIT OR Apache-2.0
Classifier: Framework :: Pytest
Classifier: Typing :: Typed
Description-Content-Type: text/plain

`mvm-ci doctor` lists what this host lacks, and how to install it.
"""

WHEEL = """\
Wheel-Version: 1.0
Generator: mvm-ci
Root-Is-Purelib: false
Tag: py3-none-{tag}
"""

ENTRY_POINTS = """\
[pytest11]
mvm_ci = mvm_ci_pytest
"""

SOURCES = Path(__file__).parent.parent / "lab/mvm-script/python"


def main(tree: Path, version: str, tag: str, wheel: Path) -> None:
    information = f"mvm_ci-{version}.dist-info"
    program = (tree / "bin/mvm-ci").read_bytes()
    files = {f"mvm_ci-{version}.data/scripts/mvm-ci": (0o755, program)}
    for file in sorted([*SOURCES.glob("mvm_ci*/*.py"), *SOURCES.glob("mvm_ci*/py.typed")]):
        files[str(file.relative_to(SOURCES))] = (0o644, file.read_bytes())
    files[f"{information}/entry_points.txt"] = (0o644, ENTRY_POINTS.encode())
    for file in sorted((tree / "share/doc/mvm-ci/licences").iterdir()):
        files[f"{information}/licenses/{file.name}"] = (0o644, file.read_bytes())
    files[f"{information}/METADATA"] = (0o644, METADATA.format(version=version).encode())
    files[f"{information}/WHEEL"] = (0o644, WHEEL.format(tag=tag).encode())

    record = f"{information}/RECORD"
    lines = []
    for name, (_, content) in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
        lines.append(f"{name},sha256={digest},{len(content)}\n")
    # It cannot have its own hash.
    files[record] = (0o644, "".join([*lines, f"{record},,\n"]).encode())

    written = time.gmtime(int(os.environ["SOURCE_DATE_EPOCH"]))[:6]
    with zipfile.ZipFile(wheel, "w") as archive:
        for name, (mode, content) in files.items():
            entry = zipfile.ZipInfo(name, written)
            # A regular file; installers keep the mode of programs.
            entry.external_attr = (0o100000 | mode) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED, 9)


tree, version, tag, wheel = sys.argv[1:]
main(Path(tree), version, tag, Path(wheel))
