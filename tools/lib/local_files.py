"""Helpers for tests of the client's sources and destinations."""

import os
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path

from streamdiff_tools import BINARY, Server, require


def write_tree(root: Path, files: Mapping[str, bytes]) -> Path:
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(content)
    return root


def wait_until_cacheable() -> None:
    """The scan cache ignores files that changed in the last two seconds, and a test cannot set a ctime."""
    time.sleep(2.1)


def run_unprivileged(*arguments: object, server: Server, code: int = 0) -> subprocess.CompletedProcess[str]:
    """Runs a client without capabilities, so that permissions apply to root too."""
    prefix = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
    command = [*prefix, str(BINARY), *map(str, arguments), "--server", str(server.address)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    require(done.returncode == code, f"expected exit {code}: {done}")
    return done
