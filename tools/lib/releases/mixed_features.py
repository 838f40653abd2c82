"""Checks of `tools/bench mixed_versions`: versions, patches, deadlines and repositories in both releases."""

import json
from pathlib import Path
from typing import Any

from file_trees import read_tree
from member_patches import ChangingTree
from replica_group import Group
from retries import eventually
from streamdiff_tools import Server, require, require_data, run
from versions import mixed_group


def _json(binary: Path, *arguments: object, server: Server | Group | None = None) -> Any:
    return json.loads(run(*arguments, "--json", server=server, binary=binary).stdout)


class _Rounds:
    """In each round, one build writes with every feature, and the other reads the result."""

    def __init__(self, work: Path, server: Server | Group) -> None:
        self.work = work
        self.server = server
        self.tree = ChangingTree(work / "tree")
        self.published: list[dict[str, bytes]] = []
        self.deadline = 0
        run("repo", "init", work / "repo")

    def play(self, writer: Path, reader: Path) -> int:
        """Returns the number of patches that the pull from the server took."""
        patches = self._publish(writer, reader)
        self._expire(writer, reader)
        self._back_up(writer, reader)
        return patches

    def _publish(self, writer: Path, reader: Path) -> int:
        self.tree.change()
        self.published.append(read_tree(self.tree.path))
        number = len(self.published)
        push = ("push", self.tree.path, "--atomic", f"--tag=round-{number}")
        eventually(*push, server=self.server, binary=writer)
        pulled = _json(reader, "pull", self.work / "copy", server=self.server)
        require(pulled["version"] == number, f"expected v{number}: {pulled}")
        require_data(read_tree(self.work / "copy") == self.published[-1], f"the pull of v{number} differs")
        self.check_versions(reader)
        return int(pulled["patches"])

    def _expire(self, writer: Path, reader: Path) -> None:
        keyspace = "--keyspace=expiring"
        eventually("put", "far", "value", "--ttl=1h", keyspace, server=self.server, binary=writer)
        self.deadline = _json(writer, "expire", "far", "2h", keyspace, server=self.server)["deadline_ms"]
        run("put", "near", "value", "--ttl=50ms", keyspace, server=self.server, binary=writer)
        eventually("get", "near", keyspace, server=self.server, binary=reader, codes=(1,))
        self.check_deadline(reader, self.server)

    def _back_up(self, writer: Path, reader: Path) -> None:
        repo = self.work / "repo"
        run("repo", "backup", repo, "--all", server=self.server, binary=writer)
        run("repo", "verify", repo, binary=reader)
        run("pull", self.work / "backed-up", "--repo", repo, "--keyspace=default", binary=reader)
        require_data(read_tree(self.work / "backed-up") == self.published[-1], "the pull from the repository differs")

    def check_versions(self, reader: Path) -> None:
        log = _json(reader, "version", "log", server=self.server)["versions"]
        expected = {number: [f"round-{number}"] for number in range(1, len(self.published) + 1)}
        require_data({each["version"]: each["tags"] for each in log} == expected, f"other versions or tags: {log}")
        run("pull", self.work / "first", "--at=round-1", server=self.server, binary=reader)
        require_data(read_tree(self.work / "first") == self.published[0], "the first version has changed")

    def check_deadline(self, reader: Path, server: Server | Group) -> None:
        found = _json(reader, "get", "far", "--keyspace=expiring", server=server)
        require_data(found.get("deadline_ms") == self.deadline, f"expected the deadline {self.deadline}: {found}")

    def revert(self, writer: Path, reader: Path) -> None:
        run("version", "revert", "round-1", server=self.server, binary=writer)
        run("pull", self.work / "copy", server=self.server, binary=reader)
        require_data(read_tree(self.work / "copy") == self.published[0], "the revert gave other content")


def check_pair(work: Path, client: Path, serving: Path) -> None:
    """The client's build also takes over the server's directory, and restores a backup for the server's build."""
    with Server(work / "data", binary=serving) as server:
        rounds = _Rounds(work, server)
        rounds.play(client, client)
        for writer, reader in ((serving, client), (client, serving)):
            require(rounds.play(writer, reader) == 1, f"the pull of {reader} took no patch")
        require(server.stop() == 0, "the server did not stop cleanly")
        server.binary = client
        server.start()
        rounds.check_versions(client)
        rounds.check_deadline(client, server)
        rounds.revert(client, serving)
    run("repo", "restore", work / "repo", "--data-dir", work / "restored", binary=client)
    with Server(work / "restored", binary=serving) as restored:
        run("verify", rounds.tree.path, server=restored)
        rounds.check_deadline(client, restored)


def check_group(work: Path, old: Path, new: Path) -> None:
    """Under an old and under a new leader, each client writes and the other reads. No member needs a repair."""
    with mixed_group(work, [old, new, new]) as group:
        rounds = _Rounds(work, group)
        for leader in group.replicas[:2]:
            eventually("transfer-leader", leader.number, server=group)
            rounds.play(old, new)
            rounds.play(new, old)
        rounds.revert(old, new)
        eventually("verify", "--group", server=group)
        for member in group.replicas:
            status = group.status(member)
            require_data(status and not status["counters"]["copies_taken"], f"member {member.number} diverged")
