"""Compiles each C source once for a test run, including its workers and test programs."""

import hashlib
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

if "STREAMDIFF_COMPILED_DIR" not in os.environ:
    _directory = tempfile.TemporaryDirectory(prefix="streamdiff-compiled-", ignore_cleanup_errors=True)
    os.environ["STREAMDIFF_COMPILED_DIR"] = _directory.name
_CACHE = Path(os.environ["STREAMDIFF_COMPILED_DIR"])


def compile_c(source: Path, output: Path, *flags: str) -> None:
    """Replaces `output` with a new file, so a process that has loaded the old one is not disturbed."""
    cached = _CACHE / hashlib.sha256(source.read_bytes() + repr(flags).encode()).hexdigest()
    if not cached.exists():
        with tempfile.TemporaryDirectory(dir=_CACHE) as work:
            built = Path(work) / "built"
            subprocess.run(["cc", "-O1", "-Wall", "-Werror", "-o", built, source, *flags], check=True)
            built.replace(cached)
    output.unlink(missing_ok=True)
    shutil.copy(cached, output)
