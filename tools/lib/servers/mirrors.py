"""Runs `streamdiff mirror` for tests and benches."""

import json
import subprocess
from pathlib import Path
from typing import Any, Protocol

from streamdiff_tools import BINARY, require, wait_until


class Addressed(Protocol):
    """A server, a group or a proxy."""

    @property
    def address(self) -> Any: ...


def mirror_command(source: Addressed, target: Addressed, *flags: str) -> list[str]:
    return ["mirror", "--from", source.address, "--to", target.address, *flags]


class FollowingMirror:
    """A `mirror --follow` process. Entering waits for its first round, and leaving kills it."""

    def __init__(self, directory: Path, source: Addressed, target: Addressed, *flags: str) -> None:
        self.command = [str(BINARY), *mirror_command(source, target, "--follow", "--json", *flags)]
        self.output = directory / f"mirror-{id(self)}.out"
        self.errors = self.output.with_suffix(".err")

    def start(self) -> None:
        with self.output.open("w") as output, self.errors.open("a") as errors:
            self.process = subprocess.Popen(self.command, stdout=output, stderr=errors)

    def __enter__(self) -> "FollowingMirror":
        self.start()
        try:
            self.reach(0)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    @property
    def rounds(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.output.read_text().split("\n")[:-1]]

    def reach(self, index: int) -> None:
        """Waits until the target has the change that the source made at `index`."""

        def has_arrived() -> bool:
            require(self.process.poll() is None, f"the mirror has ended: {self.errors.read_text()}")
            return any(each["source_index"] >= index for each in self.rounds[-1:])

        wait_until(has_arrived, 90, f"the mirror to reach index {index}", pause=0.05)

    def ending(self) -> tuple[int, str]:
        """Waits for the exit code and the messages."""
        return self.process.wait(90), self.errors.read_text()
