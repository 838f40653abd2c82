"""Directory pushes that stop half way, for the tests of the unfinished-push mark."""

import contextlib
import random
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from proxy_faults import Hold
from streamdiff_tools import BINARY, require, status, wait_until
from tcp_proxy import Proxy

FILES = 24
FILE_BYTES = 64_000
MOST_OF_A_RELEASE = FILES * FILE_BYTES * 3 // 4


def write_release(directory: Path, seed: int) -> Path:
    """Every release has the same names, and no content in common with another."""
    choice = random.Random(seed)
    directory.mkdir()
    for number in range(FILES):
        (directory / f"file-{number:02}").write_bytes(choice.randbytes(FILE_BYTES))
    return directory


def described(server: Any, name: str = "default") -> dict[str, Any]:
    """The keyspace in `status`; empty if it does not exist."""
    return next((each for each in status(server)["keyspaces"] if each["name"] == name), {})


def is_marked(server: Any, name: str = "default") -> bool:
    return bool(described(server, name)["unfinished_push"])


@contextlib.contextmanager
def held_push(
    source: Path, server: Any, *flags: str, binary: Path = BINARY, after: int = MOST_OF_A_RELEASE
) -> Iterator[tuple[subprocess.Popen[str], Hold]]:
    """A push that has changed the default keyspace, and that a proxy holds. The end of the block kills it."""
    before = described(server).get("root")
    hold = Hold(after)
    with Proxy(server.address, hold) as proxy:
        command = [str(binary), "push", str(source), *flags, "--server", proxy.address]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as push:
            try:
                hold.wait()
                wait_until(lambda: described(server).get("root") != before, 60, "the first operation")
                require(push.poll() is None, "the push ended before it could be interrupted")
                yield push, hold
            finally:
                push.kill()


def interrupt_push(source: Path, server: Any, how: signal.Signals = signal.SIGTERM, binary: Path = BINARY) -> None:
    with held_push(source, server, "--chunk-max", "16KiB", binary=binary) as (push, _):
        push.send_signal(how)
        require(push.wait(60) != 0, "the push completed")
