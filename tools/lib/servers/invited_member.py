"""A member that `invite --member` and `init --join` set up."""

import contextlib
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

from background_command import BackgroundCommand
from initialized_server import command
from streamdiff_tools import Server, free_port, require


class InvitedMember(Server):
    """`join` starts it, so give it to `ExitStack.push` first."""

    def __init__(self, setup: Path) -> None:
        self.setup = setup
        super().__init__(setup / "data", "--election=2s", environment={"STREAMDIFF_SETUP": setup})
        self.port = free_port()

    @contextlib.contextmanager
    def invitation(self, issuer: Path) -> Iterator[BackgroundCommand]:
        """A waiting `invite --member` in the setup directory `issuer`, once it has printed its line."""
        words = ("invite", f"--member=127.0.0.1:{self.port}", "--json", "--setup", issuer)
        with BackgroundCommand(self.setup.parent, *words) as invite:
            invite.wait_until(invite.lines, "the member's line")
            yield invite

    def accept(self, line: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        return command("init", "--join", "--setup", self.setup, stdin=line, code=code)

    def join(self, issuer: Path) -> str:
        """Starts the member and waits until it votes. Returns the messages of `invite`."""
        with self.invitation(issuer) as invite:
            self.accept(invite.lines()[0]["token"])
            self.start()
            require(invite.process.wait(120) == 0, invite.stderr.read_text())
            return invite.stderr.read_text()


def force_new_group(survivor: Server) -> str:
    """Starts a stopped member as a new group. Returns the id of the lost one."""
    group = json.loads(command("check", "--data-dir", survivor.data_dir, "--json").stdout)["group"]
    survivor.arguments = (*survivor.arguments, f"--force-new-group={group}")
    survivor.start()
    return str(group)
