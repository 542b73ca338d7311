"""Packs the SDK in a directory and the modules that it imports as bytecode, which emulated machines compile slowly."""

import importlib
import pathlib
import py_compile
import sys
import zipfile

sdk = pathlib.Path(sys.argv[1])
sys.path.insert(0, str(sdk))
for name in ["assertions", "catalog", "random"]:
    importlib.import_module(f"antithesis.{name}")
with zipfile.ZipFile("sdk.zip", "w") as archive:
    for path in [sdk / "antithesis", *sdk.glob("*.dist-info/METADATA")]:
        archive.write(path, path.relative_to(sdk))
    for name, module in list(sys.modules.items()):
        source = getattr(module, "__file__", None) or ""
        if source.endswith(".py") and name == module.__name__ and not name.startswith("encodings"):
            suffix = "/__init__.pyc" if hasattr(module, "__path__") else ".pyc"
            archive.write(py_compile.compile(source, "module.pyc"), name.replace(".", "/") + suffix)
