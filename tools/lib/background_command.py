"""A client command that keeps running beside a test."""

import json
import pathlib
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from typing import Any

from streamdiff_tools import BINARY, require, wait_until


class BackgroundCommand:
    """Collects the command's output in files below `work`, and kills it at the end of the `with` block."""

    def __init__(self, work: pathlib.Path, *arguments: object, server: Any = None, prefix: Sequence[str] = ()) -> None:
        folder = pathlib.Path(tempfile.mkdtemp(dir=work))
        self.stdout = folder / "stdout"
        self.stderr = folder / "stderr"
        command = [*prefix, str(BINARY), *map(str, arguments), *(["--server", server.address] if server else [])]
        with self.stdout.open("wb") as stdout, self.stderr.open("wb") as stderr:
            self.process = subprocess.Popen(command, stdout=stdout, stderr=stderr)

    def __enter__(self) -> "BackgroundCommand":
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def lines(self) -> list[Any]:
        """The complete lines of NDJSON so far."""
        return [json.loads(line) for line in self.stdout.read_bytes().split(b"\n")[:-1]]

    def wait_until(self, condition: Callable[[], object], what: str) -> None:
        """Fails at once if the command ends first."""
        wait_until(lambda: self.process.poll() is not None or condition(), 90, what, pause=0.05)
        require(self.process.poll() is None, f"exit {self.process.returncode} before {what}: {self.stderr.read_text()}")
