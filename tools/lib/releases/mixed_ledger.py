"""Checks for `tools/bench mixed_versions`: a group keeps the ledger of releases once all of its members can."""

import subprocess
from pathlib import Path

from atomic_pushes import data_format
from local_files import write_tree
from member_patches import lead
from replica_group import Group
from retries import eventually
from streamdiff_tools import Server, require, require_data, run, run_json, wait_until
from versions import mixed_group

BASELINE_FORMAT = 11
LEDGER_FORMAT = 12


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

    def retained(self) -> list[int]:
        return [each["version"] for each in run_json("version", "log", "site", server=self.server)["versions"]]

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


def check_old_server(work: Path, old: Path, new: Path) -> None:
    """The new client needs no ledger, and a rollback from before the upgrade enters it at the next release."""
    with Server(work / "data", binary=old) as server:
        site = Site(work, server)
        site.use_everything(new, "old")
        site.withdraw(old, "bad")
        server.stop()
        server.binary = new
        server.start()
        require(data_format(server) == BASELINE_FORMAT, "the start has ended the way back")
        site.publish(new, "fix")
        site.require_lasting_refusal(new, "bad")
        require(data_format(server) == LEDGER_FORMAT, f"the directory has format {data_format(server)}")
        server.stop()
        refusal = run("check", "--data-dir", server.data_dir, binary=old, codes=(5,)).stderr
        require("12 is newer" in refusal, f"the former release does not name the format: {refusal}")


def check_old_client(work: Path, old: Path, new: Path) -> None:
    """The server records the rollback of a client that knows no ledger, and clears it at that client's release."""
    with Server(work / "data", binary=new) as server:
        site = Site(work, server)
        site.publish(old, "good")
        site.withdraw(old, "bad")
        site.require_lasting_refusal(new, "bad")
        for page in ("bad", "later"):
            site.publish(old, page)
        site.publish(new, "bad")


def check_group(work: Path, old: Path, new: Path) -> None:
    """A leader of either release forgets the same versions as its followers, until the last member is upgraded."""
    with mixed_group(work, [new, new, old]) as group:
        site = Site(work, group)
        first, _, last = group.replicas
        for leader in (first, last):
            lead(group, leader)
            site.use_everything(new, f"leader {leader.number}")
            eventually("verify", "--group", server=group)
        require({*map(data_format, group.replicas)} == {BASELINE_FORMAT}, "a mixed group has raised its format")
        retained = site.retained()
        require_data(retained == list(range(retained[0], retained[0] - 10, -1)), f"it retains {retained}")

        last.stop()
        last.binary = new
        group.rejoin(last)
        lead(group, first)
        site.withdraw(new, "bad")
        wait_until(lambda: {*map(data_format, group.replicas)} == {LEDGER_FORMAT}, 60, "the format of the ledger")
        lead(group, last)
        site.require_lasting_refusal(new, "bad")
        eventually("verify", "--group", server=group)
