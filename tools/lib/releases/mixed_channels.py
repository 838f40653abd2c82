"""Tags that move, with clients and members of a release whose tags cannot."""

from pathlib import Path

from atomic_pushes import data_format, tree
from channels import TagFollower, publish, release, tags
from file_trees import read_tree
from published_repository import PublishedRepository
from retries import eventually
from streamdiff_tools import Server, require, run
from versions import mixed_group


def check_old_client(work: Path, old: Path) -> None:
    """An old client pulls by a moved tag. It refuses a repository only while that has tags."""
    with Server(work / "data", "--no-packs") as server:
        for number in (1, 2):
            publish(server, work, number, "--tag", "stable", "--move")
        run("version", "rollback", "stable", server=server)
        run("pull", work / "site", "--atomic", "--at", "stable", server=server, binary=old)
        require(read_tree(work / "site/current") == release(1), "an old client pulled another version")
        run("version", "untag", "stable", server=server, binary=old)
        server.stop()
    refusal = run("check", "--data-dir", work / "data", binary=old, codes=(5,)).stderr
    require("data format 8 is newer" in refusal, f"an unclear refusal: {refusal}")
    repo = PublishedRepository(work / "publisher")
    repo.push(release(1), "--tag", "stable")
    for command in (("pull", work / "copy", *repo.reading), ("repo", "prune", repo.url, *repo.writing)):
        refusal = run(*command, binary=old, codes=(5,)).stderr
        require("(tags): upgrade" in refusal, f"an unclear refusal: {refusal}")
    run("repo", "untag", repo.url, "stable", *repo.writing)
    run("pull", work / "copy", *repo.reading, binary=old)


def check_mixed_group(work: Path, old: Path, new: Path) -> None:
    """Any leader refuses a move. A follower of the old member follows a tag that is set again."""
    with mixed_group(work, [old, new, new], packs=False) as group:
        eventually("push", tree(work / "source", release(1)), "--atomic", "--tag", "stable", server=group)
        publish(group, work, 2)
        push = ("push", tree(work / "next", release(3)), "--tag", "stable", "--move")
        for leader in group.replicas[:2]:
            eventually("transfer-leader", leader.number, server=group)
            for command in (push, ("version", "tag", "v2", "stable", "--move")):
                refusal = run(*command, server=group, codes=(5,)).stderr
                require("upgrade" in refusal, f"an unclear refusal: {refusal}")
        require(tags(group) == {"stable": 1} and data_format(group.replicas[1]) == 6, "a refused move had an effect")
        with TagFollower(work / "site", "stable", server=group.replicas[0]) as follower:
            follower.wait_for(1)
            run("version", "untag", "stable", server=group)
            run("version", "tag", "v2", "stable", server=group)
            follower.wait_for(2)
