#!/usr/bin/env python3
"""`tools/setup` installs into the tree that it belongs to, wherever that was copied from, and remembers only what can
be imported from there. Reaches no network: what it is told to install is a wheel made here.

  --once   makes only the first environment, which borrows this interpreter's pip
"""

import importlib.util
import os
import pathlib
import shlex
import shutil
import subprocess
import sys
import zipfile

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from streamdiff_tools import ROOT, main, require, scratch

NAME = "streamdiff_probe"


def wheel(directory, version):
    """A package of one module, `streamdiff_probe`."""
    path, info = directory / f"{NAME}-{version}-py3-none-any.whl", f"{NAME}-{version}.dist-info"
    with zipfile.ZipFile(path, "w") as out:
        out.writestr(f"{NAME}.py", f"version = {version}\n")
        out.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {NAME}\nVersion: {version}\n")
        out.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        out.writestr(f"{info}/RECORD", "")
    return path


def checkout(folder, package, imports=NAME):
    (folder / "tools").mkdir(parents=True, exist_ok=True)
    shutil.copy(ROOT / "tools/setup", folder / "tools/setup")
    (folder / "tools/requirements-plot.txt").write_text(f"# imports: {imports}\n{package}\n")
    return folder


def lend_pip(folder):
    """Sets PYTHON to a script whose `-m venv DIR` links to our pip. Installing pip takes most of a setup's CPU time."""
    pip = pathlib.Path(importlib.util.find_spec("pip").origin).parent
    folder.mkdir()
    (folder / "python3").write_text(
        "#!/bin/sh -e\n"
        f'{shlex.quote(sys.executable)} "$@" --without-pip\n'
        f'ln -s {shlex.quote(str(pip))} "$3"/lib/*/site-packages\n'
    )
    (folder / "python3").chmod(0o755)
    os.environ["PYTHON"] = str(folder / "python3")


def setup(folder):
    # It only computes, so its time depends on the machine's load. test_programs.py ends a run that hangs.
    return subprocess.run([folder / "tools/setup", "plot"], capture_output=True, text=True)


def has(folder):
    """The version that is imported in that tree; nothing where it is not."""
    code = f"import {NAME}; print({NAME}.version, {NAME}.__file__)"
    done = subprocess.run([folder / ".venv-tools/bin/python", "-c", code], capture_output=True, text=True, cwd=folder)
    if done.returncode != 0:
        return None
    version, file = done.stdout.split()
    require(pathlib.Path(file).is_relative_to(folder), f"{folder} imports {file}")
    return version


def well(folder, version):
    done = setup(folder)
    require(done.returncode == 0, f"setup in {folder.name}: {done}")
    require(has(folder) == version, f"setup in {folder.name} left version {has(folder)} for {version}: {done}")
    return done


def law():
    with scratch() as work:
        work = pathlib.Path(work).resolve()
        if "--once" in sys.argv:
            lend_pip(work / "bin")
        first, second = wheel(work, 1), wheel(work, 2)
        one = checkout(work / "one", first)
        require("pip install" in well(one, "1").stdout, "the first setup installs")
        require(well(one, "1").stdout == "", "where nothing is missing there is nothing to do")
        if "--once" in sys.argv:
            return

        # Copied: the scripts of its environment name the tree that it was copied from.
        two = work / "two"
        shutil.copytree(one, two, symlinks=True)
        well(checkout(two, second), "2")
        require(has(one) == "1", "a setup changed the tree that its own was copied from")

        # What the stamp says is there is gone.
        for file in two.glob(f".venv-tools/lib/*/site-packages/{NAME}*"):
            shutil.rmtree(file) if file.is_dir() else file.unlink()
        require(has(two) is None, "the package is still there, or this test tests nothing")
        well(two, "2")

        # An environment that imports from elsewhere is none of this tree's.
        shutil.rmtree(two / ".venv-tools")
        (two / ".venv-tools").symlink_to(one / ".venv-tools")
        well(two, "2")
        require(has(one) == "1", "a setup changed the tree that its environment was borrowed from")

        # What cannot be imported is told, each time.
        checkout(two, second, imports=f"{NAME} streamdiff_absent")
        for _ in range(2):
            done = setup(two)
            require(done.returncode != 0 and "streamdiff_absent" in done.stderr, f"what cannot be imported: {done}")


if __name__ == "__main__":
    main(law)
