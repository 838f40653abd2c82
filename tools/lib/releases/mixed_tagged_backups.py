"""Checks of `tools/bench mixed_versions`: tagged versions in backups, with release 0.3.0."""

from pathlib import Path

from atomic_pushes import pulled, release, tree
from file_trees import read_tree
from published_repository import PublishedRepository
from streamdiff_tools import Server, require, run, run_json


def publish(server: Server, work: Path, name: str, *flags: str) -> None:
    run("push", tree(work / "source", release(name, 8)), "--atomic", *flags, server=server)


def check_old_client(work: Path, old: Path) -> None:
    """The old release verifies and prunes new backups, restores their newest version, and serves restored tags."""
    file, repo = work / "backup.sdx", PublishedRepository(work, is_encrypted=True)
    with Server(work / "data") as server:
        for name in "abc":
            publish(server, work, name, f"--tag=tag-{name}")
            repo.backup(server)
        run("snapshot", "export", file, server=server)
        run("push", file, "--keyspace=copy", "--from-keyspace=default", server=server, binary=old)
        require(pulled(server, work, "--keyspace=copy") == release("c", 8), "an old push read other content")
        run("repo", "prune", repo.url, *repo.writing, "--keep-last=1", "--grace=0s", binary=old)
        for at in range(2):
            run("pull", work / "site", *repo.reading, binary=old)
            require(read_tree(work / "site") == release("c", 8), f"old pull {at} read other content")
        for command, *source in (("snapshot", file), ("repo", *repo.reading[1:])):
            run(command, "verify", *source, binary=old)
            run(command, "verify", *source)
            run(command, "restore", *source, "--data-dir", work / f"{command}-newest", binary=old)
            with Server(work / f"{command}-newest", binary=old) as restored:
                require(pulled(restored, work) == release("c", 8), f"an old {command} restore has other content")
            run(command, "restore", *source, "--data-dir", work / f"{command}-all", "--versions", "--no-packs")
            with Server(work / f"{command}-all", binary=old) as restored:
                publish(restored, work, "d")
                for name in "abc":
                    require(pulled(restored, work, f"--at=tag-{name}") == release(name, 8), f"tag-{name} differs")
        run("version", "untag", "tag-a", server=server)
        run("repo", "backup", repo.url, "--all", *repo.writing, server=server, binary=old)
        restore = ("repo", "restore", *repo.reading[1:], "--data-dir", work / "last", "--versions")
        run(*restore, codes=(5,))
        repo.backup(server)
        require(list(run_json(*restore)["tags"]["default"]) == ["tag-b", "tag-c"], "a backup has stale tags")


def check_old_server(work: Path, old: Path) -> None:
    """A backup of an old server names the tags that it omits, and --versions refuses it."""
    file, repo = work / "backup.sdx", work / "repo"
    run("repo", "init", repo)
    with Server(work / "data", binary=old) as server:
        publish(server, work, "a", "--tag=stable")
        publish(server, work, "b", "--tag=canary")
        for backup in (("snapshot", "export", file), ("repo", "backup", repo, "--all")):
            warning = run(*backup, server=server).stderr
            require("omits the tags canary (v2), stable (v1)" in warning, f"{backup} warned: {warning}")
    for command, source in (("snapshot", file), ("repo", repo)):
        run(command, "restore", source, "--data-dir", work / f"{command}-restored", "--versions", codes=(5,))
        run(command, "restore", source, "--data-dir", work / f"{command}-restored")
