"""Prints the licences of everything that is linked into mvm-ci, each once, below the libraries that it covers.

The licences are in the crates' sources, which cargo has fetched. Run it in the repository.
"""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

METADATA = ["metadata", "--format-version=1", "--locked", "--features=mvm-ci/p2p"]
# The program is built for this one; crates for other systems are not in it.
METADATA += [f"--filter-platform={os.environ.get('ARCH', os.uname().machine)}-unknown-linux-gnu"]

# Their texts, not sources that are called so.
NAMES = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
SOURCES = {".c", ".h", ".rs", ".sh"}

# The guest agent, which is in the program, is linked with the C library of the Debian that builds it.
C_LIBRARY = ["/usr/share/doc/libc6/copyright", "/usr/share/common-licenses/LGPL-2.1"]


def linked() -> list[dict[str, Any]]:
    """The crates that are in the program: not those that only build or test it."""
    cargo = os.environ.get("CARGO", "cargo")
    metadata = json.loads(subprocess.check_output([cargo, *METADATA]))
    packages = {package["id"]: package for package in metadata["packages"]}
    nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
    pending = [key for key, package in packages.items() if package["name"] == "mvm-ci"]
    seen = set()
    while pending:
        key = pending.pop()
        kinds = [kind for target in packages[key]["targets"] for kind in target["kind"]]
        if key in seen or "proc-macro" in kinds:
            continue
        seen.add(key)
        for dependency in nodes[key]["deps"]:
            if any(kind["kind"] is None for kind in dependency["dep_kinds"]):
                pending.append(dependency["pkg"])
    found = [packages[key] for key in seen if packages[key]["source"]]
    return sorted(found, key=lambda package: (package["name"], package["version"]))


def texts(folder: Path) -> Iterator[str]:
    """The licences in a crate's folder, those of C libraries below it too."""
    for file in sorted(folder.rglob("*")):
        if NAMES.match(file.name) and file.suffix not in SOURCES and file.is_file():
            text = file.read_text(errors="replace").strip()
            # Some C libraries can also be had under the GPL, or bring tools that are. The tools are not in the program.
            if not re.match(r"\s*GNU (LESSER )?GENERAL PUBLIC LICENSE", text):
                yield text


def main() -> None:
    users: dict[str, tuple[str, list[str]]] = {}
    without = []

    def add(name: str, text: str) -> None:
        # Many differ in their spaces only.
        users.setdefault(" ".join(text.split()), (text, []))[1].append(name)

    for package in linked():
        name = f"{package['name']} {package['version']}"
        found = list(texts(Path(package["manifest_path"]).parent))
        for text in found:
            add(name, text)
        if not found:
            without.append(f"{name}: {package['license']}")
    for file in C_LIBRARY:
        add("GNU C Library", Path(file).read_text())

    print("mvm-ci contains these libraries. Each licence follows the names of the libraries that it covers.")
    print("\nThese libraries ship no licence file; their licences are below:\n")
    print("\n".join(without))
    for text, names in users.values():
        print(f"\n{'=' * 80}\n{', '.join(dict.fromkeys(names))}\n{'=' * 80}\n\n{text}")


main()
