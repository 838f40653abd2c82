"""Atomic pushes and mirrors with clients and members of a release that has no versions."""

from pathlib import Path

from atomic_pushes import data_format, history, tree
from mirrors import mirror_command
from retries import eventually
from streamdiff_tools import Server, keyspace, require, run, run_json
from versions import mixed_group


def check_old_client(work: Path, old: Path) -> None:
    """An old client reads and mirrors the newest version, and cannot change it."""
    source = work / "source"
    with Server(work / "data") as server, Server(work / "target", "--no-packs") as target:
        for content in (b"first", b"second"):
            root = run_json("push", tree(source, {"file": content}), "--atomic", server=server)["root"]
        run("pull", work / "copy", server=server, binary=old)
        require((work / "copy/file").read_bytes() == b"second", "an old client pulled another version")
        require(run("get", "file", server=server, binary=old).stdout == "second", "an old client got another version")
        run("verify", source, server=server, binary=old)
        for content in (b"second", b"third"):
            refusal = run("push", tree(source, {"file": content}), server=server, binary=old, codes=(5,)).stderr
            require("upgrade the client" in refusal, f"an unclear refusal: {refusal}")
        require(keyspace(server)["root"] == root and len(history(server)) == 2, "an old client changed the keyspace")
        run(*mirror_command(server, target), binary=old)
        require(keyspace(target)["root"] == root, "an old client mirrored another version")
        require(data_format(target) == 5, "an old mirror command raised its target's feature level")
        run(*mirror_command(server, target, "--atomic"))
        root = run_json("push", source, server=server)["root"]
        run(*mirror_command(server, target), binary=old)
        require(history(target)[-1]["root"] == root, "a versioned target did not publish an old client's round")


def check_mixed_group(work: Path, old: Path, new: Path) -> None:
    """Under an old and under a new leader, `--atomic` is refused and changes nothing."""
    with mixed_group(work, [old, new, new], packs=False) as group, Server(work / "origin") as origin:
        eventually("push", tree(work / "source", {"file": b"before"}), server=group)
        before = group.agreed()
        source = tree(work / "source", {"file": b"after"})
        for name in ("default", "missing"):
            run("push", source, "--keyspace", name, server=origin)
        for leader in group.replicas[:2]:
            eventually("transfer-leader", leader.number, server=group)
            for name in ("default", "missing"):
                flags = ("--atomic", "--keyspace", name)
                push = ["push", str(source), *flags, "--server", group.address]
                for command in (push, mirror_command(origin, group, *flags)):
                    refusal = run(*command, codes=(5,)).stderr
                    require("upgrade" in refusal, f"an unclear refusal: {refusal}")
            after = [(each["name"], each["root"]) for each in group.agreed()]
            require(after == [(each["name"], each["root"]) for each in before], "a refused command changed a keyspace")
            require(data_format(group.replicas[1]) < 4, "a refused command raised the feature level")
        run("push", source, server=group)
