"""Checks of `tools/bench mixed_versions`: both releases read, write and prune one repository."""

import json
import os
import random
import signal
import subprocess
from pathlib import Path
from unittest import mock

from atomic_pushes import release, tree
from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from object_stores import CachingNginx, s3_server
from repository_fleet import RepositoryFleet
from streamdiff_tools import Server, require, require_data, run, run_json

ROUNDS = 8
MODEL_BYTES = 600_000


def check_repacked(work: Path, old: Path, new: Path) -> None:
    """Both builds take turns at one repository, which the new one repacks and the old one prunes and reads."""
    repo = work / "repo"
    run("repo", "init", repo, binary=old)
    with Server(work / "data") as server:
        for name, writer in zip("abcde", (new, old, new, new, old), strict=True):
            run("push", tree(work / name, release(name, 3)), "--atomic", server=server)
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


def check_ledger(work: Path, old: Path) -> None:
    """Each release obeys what the other has written to the ledger, also after a prune and a new key."""
    with RepositoryFleet(work, work / "releases") as fleet:
        spare = work / "spare.key"

        def publish_as_old(page: str, code: int = 0) -> None:
            source = write_tree(fleet.build, {"page": page.encode()})
            run("publish", source, "app", *fleet.writing, binary=old, codes=(code,))

        fleet.publish("good")
        fleet.publish("bad")
        run("rollback", "app", *fleet.writing, binary=old)
        publish_as_old("worse")
        fleet.verb("rollback", "app")
        for page in ("fix", "later"):
            publish_as_old(page)
        run("repo", "prune", fleet.url, "--sign-key", fleet.key, "--keep-last=1", "--repack", binary=old)
        run("repo", "verify", fleet.url, binary=old)
        run("deploy", "app", work / "web", "--once", *fleet.reading, binary=old)
        require_data(fleet.live("web") == "later", f"the old machine runs {fleet.live('web')}")

        run("repo", "keygen", spare)
        run("repo", "rekey", fleet.url, "--trust", f"{fleet.key}.pub", "--sign-key", spare, binary=old)
        fleet.writing[-1] = spare
        fleet.publish("bad", code=5)
        publish_as_old("worse", code=5)
        run("repo", "untag", fleet.url, "stable", "--yes", "--sign-key", spare, binary=old)
        run("pull", work / "copy", "--repo", fleet.url, codes=(5,))


def objects(repository: Path) -> set[str]:
    return set(os.listdir(repository / "objects"))


def stop_at_first_object(publish: BackgroundCommand, repository: Path, known: set[str]) -> None:
    while publish.process.poll() is None and objects(repository) <= known:
        pass
    publish.process.send_signal(signal.SIGSTOP)


def check_old_prune(work: Path, old: Path) -> None:
    """The prune removes a version between a release's first write and its swap. Half of the releases open a channel."""
    noise = random.Random(1).randbytes
    model = noise(MODEL_BYTES)
    overlaps = set()
    with RepositoryFleet(work, work / "releases") as fleet:
        repository = Path(fleet.url)
        prune = ["repo", "prune", fleet.url, "--sign-key", fleet.key, "--keep-last=1", "--grace=0s"]
        write_tree(fleet.build, {"model": model})
        fleet.publish("first")
        for number in range(ROUNDS):
            for page in ("pruned", "withdrawn"):
                write_tree(fleet.build, {"model": noise(MODEL_BYTES)})
                fleet.publish(f"{page} {number}", to="app:branch")
            write_tree(fleet.build, {"model": model, "page": f"hotfix {number}".encode()})
            target = f"app:preview{number}" if number % 2 else "app"
            known, head = objects(repository), (repository / "head").read_bytes()
            publish = fleet.start("publish", fleet.build, target, "--json", *fleet.writing)
            stop_at_first_object(publish, repository, known)
            is_before_swap = (repository / "head").read_bytes() == head
            with BackgroundCommand(work, *prune, binary=old) as pruning:
                try:
                    pruning.process.wait(5)
                    if is_before_swap and (repository / "head").read_bytes() != head:
                        overlaps.add(number % 2)
                except subprocess.TimeoutExpired:
                    pass  # The stopped release has the lock of the head.
                publish.process.send_signal(signal.SIGCONT)
                for each in (pruning, publish):
                    require(each.process.wait(90) == 0, f"{each.process.args!r}: {each.stderr.read_text()}")
            sent = json.loads(publish.stdout.read_text())["bytes_sent"]
            require(sent < MODEL_BYTES / 10, f"hotfix {number} has uploaded {sent} bytes")
            run(*prune, binary=old)
            run("repo", "verify", fleet.url, binary=old)
            machine = work / f"machine-{number}"
            run("deploy", target, machine, *fleet.reading, "--once", binary=old)
            require_data(read_tree(machine / "current") == read_tree(fleet.build), f"hotfix {number} differs")
    require(overlaps == {0, 1}, "no prune has overtaken a hotfix, or none the release of a new channel")


def check_private_directory(work: Path, old: Path) -> None:
    """The old release reads, verifies and continues a repository that records the mode of a private directory."""
    with RepositoryFleet(work, work / "releases") as fleet:
        write_tree(fleet.build, {"page": b""}).chmod(0o700)
        fleet.publish("private")
        run("pull", work / "copy", "--repo", fleet.url)
        require((work / "copy").stat().st_mode & 0o777 == 0o700, "the repository has not recorded the mode")
        run("deploy", "app", work / "web", "--once", *fleet.reading, binary=old)
        require_data(fleet.live("web") == "private", f"the old machine runs {fleet.live('web')}")
        run("publish", write_tree(fleet.build, {"page": b"later"}), "app", *fleet.writing, binary=old)
        run("repo", "verify", fleet.url, binary=old)
        run("repo", "verify", fleet.url)
        run("deploy", "app", work / "web", "--once", *fleet.reading)
        require_data(fleet.live("web") == "later", f"the new machine runs {fleet.live('web')}")
