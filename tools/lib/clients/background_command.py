"""A client command that keeps running beside a test."""

import contextlib
import json
import pathlib
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from proxy_faults import Hold
from streamdiff_tools import BINARY, require, wait_until
from tcp_proxy import Proxy

# With these flags, the receiver can use nearly all bytes that a proxy has let pass. A slow machine would switch deltas
# on, and a group of deltas takes up to 512 KiB whatever the size of chunks.
SMALL_MESSAGES = ("--chunk-max", "16KiB", "--delta", "never")


class BackgroundCommand:
    """Collects the command's output in files below `work`, and kills it at the end of the `with` block."""

    def __init__(
        self,
        work: pathlib.Path,
        *arguments: object,
        server: Any = None,
        prefix: Sequence[str] = (),
        binary: pathlib.Path | None = None,
        stdin: int | None = None,
    ) -> None:
        folder = pathlib.Path(tempfile.mkdtemp(dir=work))
        self.stdout = folder / "stdout"
        self.stderr = folder / "stderr"
        program = str(binary or BINARY)
        command = [*prefix, program, *map(str, arguments), *(["--server", server.address] if server else [])]
        with self.stdout.open("wb") as stdout, self.stderr.open("wb") as stderr:
            self.process = subprocess.Popen(command, stdin=stdin, stdout=stdout, stderr=stderr)

    def __enter__(self) -> "BackgroundCommand":
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def lines(self) -> list[Any]:
        """The complete lines of NDJSON so far."""
        return [json.loads(line) for line in self.stdout.read_bytes().split(b"\n")[:-1]]

    def wait_until(self, condition: Callable[[], object], what: str, pause: float | None = None) -> None:
        """Fails at once if the command ends first."""
        wait_until(lambda: self.process.poll() is not None or condition(), 90, what, pause)
        require(self.process.poll() is None, f"exit {self.process.returncode} before {what}: {self.stderr.read_text()}")


@contextlib.contextmanager
def held_command(
    work: pathlib.Path, *arguments: object, server: Any, after: int, replies: bool = False
) -> Iterator[tuple[BackgroundCommand, Hold]]:
    """A push, or with `replies` a pull, that a proxy holds after so many bytes. The end of the block kills it."""
    hold = Hold(after, replies=replies)
    with Proxy(server.address, hold) as proxy:
        with BackgroundCommand(work, *arguments, *SMALL_MESSAGES, server=proxy) as command:
            command.wait_until(lambda: hold.is_holding, "the proxy to hold the transfer")
            yield command, hold
