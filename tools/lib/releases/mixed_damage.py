"""A check of `tools/bench mixed_versions`: backups of a server whose versions are partly damaged."""

import json
import random
from pathlib import Path

from atomic_pushes import pulled, tree
from published_repository import PublishedRepository
from rotten_bits import rot
from snapshots import WHOLE_CHUNKS
from streamdiff_tools import Server, require, run

TAGS = ("copied", "lost", "whole", "newest")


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
        check_restore(work / "export", old, ["snapshot", "restore", file], ["whole"])
        check_restore(work / "backup", old, ["repo", "restore", *repo.reading[1:]], ["copied", "whole"])

        for tag in TAGS:
            run("push", work / tag, "--repair", server=server, codes=(0, 3))
        run(*backup, server=server, binary=old)
        run("repo", "verify", *repo.reading[1:])


def check_restore(work: Path, old: Path, command: list[object], saved: list[str]) -> None:
    work.mkdir()
    done = run(*command, "--data-dir", work / "data", "--versions", "--json", binary=old, codes=(0, 2))
    result = json.loads(done.stdout)
    named = {TAGS[number - 1] for gap in result["incomplete"] for number in gap["versions"]}
    require(named == set(TAGS) - set(saved), f"the old release names these gaps: {result['incomplete']}")
    with Server(work / "data", binary=old) as restored:
        for tag in saved:
            require(pulled(restored, work, f"--at={tag}") == {"model": model(tag)}, f"{tag} differs")
