"""Checks of `tools/bench mixed_versions`: earlier releases on our repositories and on continued version numbers."""

import json
import os
from pathlib import Path
from unittest import mock

from atomic_pushes import release, tree
from background_command import BackgroundCommand
from file_trees import read_tree
from object_stores import CachingNginx, s3_server
from repository_fleet import RepositoryFleet
from retries import eventually
from streamdiff_tools import Server, require, require_data, run, run_json


def _publish(work: Path, name: str, server: Server, binary: Path) -> int:
    push = ("push", tree(work / name, release(name, 3)), "--atomic", "--json")
    return int(json.loads(eventually(*push, server=server, binary=binary).stdout)["version"])


def _restored(work: Path, new: Path) -> Path:
    with Server(work / "data") as server:
        _publish(work, "a", server, new)
        run("snapshot", "export", work / "backup.sdx", server=server)
    run("snapshot", "restore", work / "backup.sdx", "--data-dir", work / "restored", "--no-packs")
    return work / "restored"


def check_repacked(work: Path, old: Path, new: Path) -> None:
    """Both builds take turns at one repository, which the new one repacks and the old one prunes and reads."""
    repo = work / "repo"
    run("repo", "init", repo, binary=old)
    with Server(work / "data") as server:
        for name, writer in zip("abcde", (new, old, new, new, old), strict=True):
            _publish(work, name, server, new)
            run("repo", "backup", repo, "--all", server=server, binary=writer)
    require(run_json("repo", "prune", repo, "--forget=v1", "--forget=v3", "--repack")["repacked"], "nothing to repack")
    run("repo", "prune", repo, "--grace=0s", binary=old)
    run("repo", "verify", repo, binary=old)
    for version, name in (("v2", "b"), ("v4", "d"), ("v5", "e")):
        run("pull", work / "copy", "--repo", repo, "--at", version, binary=old)
        require_data(read_tree(work / "copy") == release(name, 3), f"{version} differs")
    run("repo", "restore", repo, "--at=v4", "--data-dir", work / "restored", binary=old)
    with Server(work / "restored", binary=old) as restored:
        run("verify", work / "d", server=restored)


def check_downgrade(work: Path, old: Path, new: Path) -> None:
    """The old build serves a restored directory before and after its first version, and restores its export."""
    with Server(_restored(work, new), binary=old) as server:
        run("verify", work / "a", server=server)
        server.stop()
        server.binary = new
        server.start()
        run("snapshot", "export", work / "second.sdx", server=server)
        run("snapshot", "restore", work / "second.sdx", "--data-dir", work / "second", binary=old)
        number = _publish(work, "b", server, old)
        require_data(number > 60_000, f"the numbers began again: v{number}")
        server.stop()
        server.binary = old
        server.start()
        require_data(_publish(work, "c", server, old) == number + 1, "the old server lost the numbers")
    run("check", "--data-dir", work / "restored", binary=old)


def check_old_member(work: Path, old: Path, new: Path) -> None:
    """While a restored group has an old member, its numbers begin again, and all members agree."""
    with Server(_restored(work, new)) as leader:
        with Server(work / "member", "--node-id=2", "--join", binary=old) as member:
            eventually("member", "add", f"2={member.address}", "--promote", server=leader)
            require(_publish(work, "b", leader, new) == 2, "a mixed group skipped numbers")
            require(run_json("version", "log", server=leader)["own_numbers"], "the log does not say so")
            eventually("verify", "--group", server=leader)


def check_old_readers(work: Path, old: Path) -> None:
    """An old follower behind a cache takes each move of the verbs, and the old build verifies and prunes."""
    with (
        s3_server(work / "s3") as server,
        CachingNginx(work / "cdn", server.url) as cdn,
        mock.patch.dict(os.environ, server.environment),
    ):
        bucket = server.new_bucket("app")
        bucket.make_public()
        with RepositoryFleet(work, f"s3://{bucket.name}") as fleet:
            _follow_verbs(fleet, f"{cdn.url}/{bucket.name}/app", old)


def _follow_verbs(fleet: RepositoryFleet, url: str, old: Path) -> None:
    fleet.publish("one")
    pull = ["pull", fleet.work / "web", "--atomic", "--at=stable", "--follow", "--unattended", "--interval=1s"]
    with BackgroundCommand(fleet.work, *pull, "--repo", url, f"--trust={fleet.key}.pub", binary=old) as machine:

        def wait_for(page: str) -> None:
            machine.wait_until(lambda: fleet.live("web") == page, page)

        wait_for("one")
        fleet.publish("two", to="app:canary")
        fleet.verb("promote", "app")
        wait_for("two")
        fleet.verb("rollback", "app")
        wait_for("one")
        fleet.publish("three")
        wait_for("three")
        require("did not apply" not in machine.stderr.read_text(), machine.stderr.read_text())
    run("repo", "prune", fleet.url, "--sign-key", fleet.key, "--keep-last=1", "--grace=0s", binary=old)
    run("repo", "verify", fleet.url, binary=old)
    fleet.verb("rollback", "app")
