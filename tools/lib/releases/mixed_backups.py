"""Checks of `tools/bench mixed_versions`: each release restores the exports and backups of the other."""

import json
import random
import shutil
from pathlib import Path

from atomic_pushes import pulled, release, tree
from expiring_keys import deadlines
from published_repository import PublishedRepository
from rotten_bits import rot
from snapshots import WHOLE_CHUNKS
from streamdiff_tools import BINARY, Server, require, require_data, run, run_json

TAGS = ("copied", "lost", "whole", "newest")


def check_backups(work: Path, serving: Path, client: Path) -> None:
    """Tagged versions and deadlines survive a backup by the client, and a restore by either release for the other."""
    file, repo = work / "backup.sdx", PublishedRepository(work, is_encrypted=True)
    expiring = "--keyspace=expiring"
    with Server(work / "data", binary=serving) as server:
        for name in "abc":
            run("push", tree(work / "source", release(name, 8)), "--atomic", f"--tag=tag-{name}", server=server)
        deadline = run_json("put", "key", "value", "--ttl=1h", expiring, server=server)["deadline_ms"]
        run("snapshot", "export", file, server=server, binary=client)
        run("repo", "backup", repo.url, "--all", *repo.writing, server=server, binary=client)
    for command, *source in (("snapshot", file), ("repo", *repo.reading[1:])):
        for number, (restoring, other) in enumerate([(serving, client), (client, serving)]):
            data = work / f"{command}-{number}"
            run(command, "verify", *source, binary=restoring)
            run(command, "restore", *source, "--data-dir", data, "--versions", binary=restoring)
            with Server(data, binary=other) as restored:
                pushed = run_json("push", tree(work / "source", release("d", 8)), "--atomic", server=restored)
                require_data(pushed["version"] > 60_000, f"the numbers began again: {pushed}")
                for name in "abc":
                    require_data(pulled(restored, work, f"--at=tag-{name}") == release(name, 8), f"tag-{name} differs")
                require_data(deadlines(restored, expiring) == {"key": deadline}, f"{data} has another deadline")


def check_restores(work: Path, serving: Path, client: Path) -> None:
    """Either release restores from the other's snapshot, and from its export after a rollback."""
    with Server(work / "data", binary=serving) as server:
        run("put", "key", "old", "--keyspace=keys", server=server)
        for name in ("good", "bad"):
            run("publish", tree(work / "source", release(name, 8)), "app", server=server)
        run("rollback", "app", server=server)
        index = run_json("snapshot", "create", server=server)["index"]
        run("snapshot", "export", work / "backup.sdx", server=server, binary=serving)
        run("put", "key", "new", "--keyspace=keys", server=server)
        run("snapshot", "rollback", index, "--keyspace=keys", server=server, binary=client)
        require_data(run("get", "key", "--keyspace=keys", server=server).stdout == "old", "the key is not back")
        run("drop", "app", "--yes", server=server)
        run("restore", index, "app", server=server, binary=client)
        require_data(pulled(server, work, "--keyspace=app") == release("good", 8), "stable is not back")
    run("snapshot", "restore", work / "backup.sdx", "--data-dir", work / "restored", "--versions", binary=client)
    with Server(work / "restored", binary=client) as restored:
        require_data(pulled(restored, work, "--keyspace=app") == release("good", 8), "the export lacks stable")


def _position(server: Server) -> tuple[object, ...]:
    scan = run_json("scan", "--consistency", "local", server=server)
    require("-" in scan["history"], f"no epoch in {scan['history']}")
    return ("--after", scan["index"], "--history", scan["history"])


def check_histories(work: Path, old: Path) -> None:
    """The old release reads a new export and serves a new restore. A rollback that it has served is detected."""
    with Server(work / "data") as server:
        run("put", "key", "value", server=server)
        first = _position(server)
        run("snapshot", "export", work / "export", server=server)
    run("snapshot", "verify", work / "export", binary=old)
    run("snapshot", "restore", work / "export", "--data-dir", work / "restored")
    with Server(work / "restored", binary=old) as server:
        require(run("get", "key", server=server).stdout == "value", "the old release cannot serve a new restore")
        run("watch", *first[:2], server=server, binary=old, codes=(1,), timeout=60)
        server.stop()
        shutil.copytree(server.data_dir, work / "copy")
        server.binary = BINARY
        run("put", "key", "lost", server=server.start())
        lost = _position(server)
    with Server(work / "copy", binary=old) as server:
        for _ in range(5):
            run("put", "key", "other", server=server)
        server.stop()
        server.binary = BINARY
        refusal = run("watch", *lost, server=server.start(), codes=(1,), timeout=60).stderr
        require("another history" in refusal, f"a rollback to the old release was not detected: {refusal}")


def model(tag: str) -> bytes:
    return random.Random(tag).randbytes(200_000)


def check_gaps(work: Path, old: Path) -> None:
    """The old release restores what a new backup has saved, names what it lacks, and continues the repository."""
    file, repo = work / "backup.sdx", PublishedRepository(work, is_encrypted=True)
    backup = ("repo", "backup", repo.url, "--all", *repo.writing)
    with Server(work / "data") as server:
        for tag in TAGS:
            source = tree(work / tag, {"model": model(tag)})
            run("push", source, "--atomic", f"--tag={tag}", *WHOLE_CHUNKS, server=server)
            if tag == "copied":
                run(*backup, server=server, binary=old)
        rot(server, model("copied"), model("lost"), model("newest"))
        run(*backup, server=server, codes=(3,))
        run("snapshot", "export", file, server=server, codes=(3,))
        _require_gaps(work / "export", old, ["snapshot", "restore", file], ["whole"])
        _require_gaps(work / "backup", old, ["repo", "restore", *repo.reading[1:]], ["copied", "whole"])

        for tag in TAGS:
            run("push", work / tag, "--repair", server=server, codes=(0, 3))
        run(*backup, server=server, binary=old)
        run("repo", "verify", *repo.reading[1:])


def _require_gaps(work: Path, old: Path, command: list[object], saved: list[str]) -> None:
    work.mkdir()
    done = run(*command, "--data-dir", work / "data", "--versions", "--json", binary=old, codes=(0, 2))
    result = json.loads(done.stdout)
    named = {TAGS[number - 1] for gap in result["incomplete"] for number in gap["versions"]}
    require(named == set(TAGS) - set(saved), f"the old release names these gaps: {result['incomplete']}")
    with Server(work / "data", binary=old) as restored:
        for tag in saved:
            require(pulled(restored, work, f"--at={tag}") == {"model": model(tag)}, f"{tag} differs")
