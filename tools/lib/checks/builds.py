"""Chooses between the optimized and the unoptimized build. It needs only the standard library.

As a program, it builds the unoptimized one unless the optimized one is current, and prints the path.
"""

import functools
import json
import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
SOURCE_SUFFIXES = {".swift", ".c", ".cpp", ".h", ".modulemap"}


def is_current(binary: Path, root: Path = ROOT) -> bool:
    """Whether no source has changed since the program was linked. A folder's time shows a removed or moved file."""
    sources = [path for path in root.glob("Sources/**/*") if path.suffix in SOURCE_SUFFIXES]
    inputs = {*sources, *(path.parent for path in sources), *root.glob("Package.swift")}
    return binary.exists() and all(path.stat().st_mtime <= binary.stat().st_mtime for path in inputs)


def is_optimized(binary: Path) -> bool:
    return binary.resolve().parent.name != "debug"


def is_edit_build(version: str) -> bool:
    """Whether this output of `--version` is that of a program from `tools/build --edit`."""
    return "-edit" in version


@functools.cache
def runtime_directory() -> Path:
    """The toolchain's usr/lib/swift."""
    return Path(json.loads(subprocess.check_output(["swiftc", "-print-target-info"]))["paths"]["runtimeResourcePath"])


def chosen_program(root: Path = ROOT) -> Path:
    """STREAMDIFF_BIN, or the optimized build if it is current, or else the unoptimized one, which may not exist."""
    if named := os.environ.get("STREAMDIFF_BIN"):
        return Path(named)
    optimized = root / ".build/release/streamdiff"
    return optimized if is_current(optimized, root) else root / ".build/debug/streamdiff"


def built_program() -> Path:
    """Brings the chosen program up to date. That never starts an optimized build."""
    program = chosen_program()
    if not os.environ.get("STREAMDIFF_BIN") and not is_optimized(program):
        subprocess.run([ROOT / "tools/build", "--debug", "--whole"], stdout=sys.stderr, check=True)
    return program


if __name__ == "__main__":
    try:
        print(built_program())
    except subprocess.CalledProcessError as failure:
        sys.exit(failure.returncode)
