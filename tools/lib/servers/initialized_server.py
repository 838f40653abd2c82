"""A server that `streamdiff init` has set up, and commands that hold its tokens."""

import json
import os
import subprocess
from pathlib import Path

from streamdiff_tools import BINARY, Server, free_port, require


def command(
    *arguments: object, code: int | None = 0, stdin: str = "", **variables: object
) -> subprocess.CompletedProcess[str]:
    """Runs the program with further environment variables, and requires the exit code unless that is None."""
    environment = os.environ | {name: str(value) for name, value in variables.items()}
    words = [str(BINARY), *map(str, arguments)]
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, env=environment, timeout=120)
    require(code in (None, done.returncode), f"{words}: exit {done.returncode}\n{done.stdout}{done.stderr}")
    return done


class InitializedServer(Server):
    """`operator` is the token that `init` has printed."""

    def __init__(self, work: Path) -> None:
        self.setup = work / "setup"
        super().__init__(self.setup / "data", environment={"STREAMDIFF_SETUP": self.setup})
        self.port = free_port()
        self.operator = command("init", f"127.0.0.1:{self.port}", "--setup", self.setup).stdout

    def invite(self, *arguments: object, code: int = 0) -> dict:
        return json.loads(command("invite", *arguments, "--setup", self.setup, "--json", code=code).stdout)

    def operate(self, *arguments: object, code: int | None = 0) -> subprocess.CompletedProcess[str]:
        return command(*arguments, code=code, STREAMDIFF_TOKEN=self.operator)
