"""Patches between members in a group whose members run different releases."""

import shutil
from pathlib import Path

from member_patches import FORCED, ChangingTree, counters, lead
from streamdiff_tools import require, run, run_json
from versions import mixed_group


def check_member_patches(work: Path, old: Path, new: Path) -> None:
    """A new leader patches for the new follower only, also with an old client. An old leader sends no patches."""
    tree = ChangingTree(work / "tree")
    group = mixed_group(work, [new, new, old])
    for member in group.replicas:
        member.arguments += FORCED
    with group:
        first, second, oldest = group.replicas

        def update(client: Path) -> int:
            before = counters(second, "received").saved_bytes
            tree.change()
            run("push", tree.path, server=group, binary=client)
            group.agreed()
            run("verify", tree.path, server=group)
            return counters(second, "received").saved_bytes - before

        lead(group, first)
        update(new)
        size = sum(file.stat().st_size for file in tree.files())
        for client in (new, old):
            saved = update(client)
            require(saved > size / 2, f"patches saved {saved} of {size} bytes with the client {client}")
        sent, received = counters(first, "sent"), counters(second, "received")
        require(sent == received, f"the leader sent {sent}, and the new follower received {received}")
        lead(group, oldest)
        require(update(new) == 0, "the old leader sent patches")


def check_both_directions(work: Path, old: Path, new: Path) -> None:
    """If both releases have patches, a leader of each saves bytes for a follower of the other."""
    tree = ChangingTree(work / "tree")
    size = sum(file.stat().st_size for file in tree.files())
    group = mixed_group(work, [new, old, old])
    for member in group.replicas:
        member.arguments += FORCED
    with group:
        first, second, _ = group.replicas
        for leader, follower in ((first, second), (second, first)):
            lead(group, leader)
            run("push", tree.path, server=group)
            group.agreed()
            before = counters(follower, "received").saved_bytes
            tree.change()
            run("push", tree.path, server=group)
            group.agreed()
            run("verify", tree.path, server=group)
            saved = counters(follower, "received").saved_bytes - before
            require(saved > size / 2, f"the patches of node {leader.number} saved {saved} of {size} bytes")


def check_push_base(work: Path, old: Path, new: Path) -> None:
    """An old leader makes `push --base` compare. A new one sends its old follower no dense edits."""
    tree = ChangingTree(work / "tree", files=1, size=400_000)
    group = mixed_group(work, [new, new, old])
    for member in group.replicas:
        member.arguments += FORCED
    with group:
        first, _, oldest = group.replicas
        lead(group, first)
        run("push", tree.path, server=group, binary=new)
        for leader in (first, oldest):
            lead(group, leader)
            group.agreed()
            base = shutil.copytree(tree.path, work / f"base-{leader.number}")
            tree.change(step=100)
            result = run_json("push", tree.path, "--base", base, server=group)
            require(result["patched"] == (leader is first), f"node {leader.number} led a push with the result {result}")
            group.agreed()
            run("verify", tree.path, server=group)
        received = counters(oldest, "received")
        require(received.patches > 0 and received.fallbacks == 0, f"the old follower received {received}")
