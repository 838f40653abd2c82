"""Checks for `tools/bench mixed_versions`: both releases keep the ledger of releases, and obey it."""

import subprocess
from pathlib import Path

from local_files import write_tree
from member_patches import lead
from replica_group import Group
from retries import eventually
from streamdiff_tools import Server, require, run
from versions import mixed_group


class Site:
    def __init__(self, work: Path, server: Server | Group) -> None:
        self.work = work
        self.server = server

    def call(self, client: Path, *words: object, code: int = 0) -> subprocess.CompletedProcess[str]:
        return run(*words, server=self.server, binary=client, codes=(code,))

    def publish(self, client: Path, page: str, *flags: str, to: str = "site", code: int = 0) -> str:
        source = write_tree(self.work / "source", {"index.html": page.encode(), "debug.log": b"log"})
        return self.call(client, "publish", source, to, "--no-wait", *flags, code=code).stderr

    def withdraw(self, client: Path, page: str) -> None:
        self.publish(client, page)
        self.call(client, "rollback", "site", "--no-wait")

    def require_refusal(self, client: Path, page: str) -> None:
        require("withdrawn" in self.publish(client, page, code=5), f"{page} was refused for another reason")

    def use_everything(self, client: Path, name: str) -> None:
        """Runs each command that would write to the ledger."""
        self.publish(client, f"{name} good")
        self.withdraw(client, f"{name} bad")
        self.require_refusal(client, f"{name} bad")
        for number in range(3):
            self.publish(client, f"{name} preview {number}", "--exclude=*.tmp", to="site:preview")
        self.call(client, "version", "untag", "site", "stable", "--yes")
        self.publish(client, f"{name} again")

    def require_lasting_refusal(self, client: Path, page: str) -> None:
        """Makes the server forget all but the last two releases."""
        self.call(client, "version", "keep", "site", 1)
        for number in range(3):
            self.publish(client, f"fix {number}")
        self.require_refusal(client, page)


def check_turns(work: Path, first: Path, second: Path) -> None:
    """One release records a rollback for the other's client. The other then takes over the directory."""
    with Server(work / "data", binary=first) as server:
        site = Site(work, server)
        site.use_everything(second, "before")
        site.withdraw(second, "bad")
        site.require_lasting_refusal(first, "bad")
        server.stop()
        server.binary = second
        server.start()
        for client in (first, second):
            site.require_refusal(client, "bad")
        site.publish(first, "bad", "--allow=withdrawn")


def check_group(work: Path, old: Path, new: Path) -> None:
    """Under a leader of either release, all members write the same ledger."""
    with mixed_group(work, [new, new, old]) as group:
        site = Site(work, group)
        first, _, last = group.replicas
        for leader, client in ((first, old), (last, new)):
            lead(group, leader)
            site.use_everything(client, f"leader {leader.number}")
            eventually("verify", "--group", server=group)
        site.require_lasting_refusal(old, f"leader {first.number} bad")
        eventually("verify", "--group", server=group)
