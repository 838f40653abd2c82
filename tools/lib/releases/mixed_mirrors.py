"""Checks for `tools/bench mixed_versions`: mirrors between this build and the former release."""

import json
import shutil
from pathlib import Path

from altered_state import Alteration
from expiring_keys import deadlines, put_key
from local_files import write_tree
from mirrors import Addressed, mirror_command
from replica_group import Group
from retries import eventually
from stores import Redis
from streamdiff_tools import BINARY, Server, require, require_data, run, run_json
from versions import mixed_group, repair


def detach(target: Addressed, binary: Path, *flags: str) -> None:
    run("mirror", "--detach", "--to", target.address, *flags, binary=binary)


def require_refusal(source: Addressed, target: Server | Group, client: Path, reason: str) -> None:
    before = run("pull", "-", server=target).stdout
    message = run(*mirror_command(source, target), codes=(5,), binary=client).stderr
    require(reason in message, f"expected {reason!r}, not: {message}")
    require(run("pull", "-", server=target).stdout == before, "a refused mirror changed the target")


def fill(server: Server) -> None:
    run("push", "-", stdin="".join(json.dumps({"key": key, "value": "old"}) + "\n" for key in "abcd"), server=server)


def check_detach_record(work: Path, old: Path, new: Path) -> None:
    """With a detach on record, leadership passes to an old member and back, and the group roots stay equal."""
    with Server(work / "source") as source, mixed_group(work, [new, new, old]) as group, Redis(work) as store:
        fill(source)
        run("put", "key", "value", "--keyspace", "migrated", server=source)
        eventually("transfer-leader", 1, server=group)
        for name in ("default", "migrated"):
            run(*mirror_command(source, group, "--keyspace", name))
            detach(group, new, "--keyspace", name)
        eventually("transfer-leader", 3, server=group)
        run("put", "a", "new", server=group, binary=old)
        run("migrate", "start", "--to", store.url, "--keyspace", "migrated", server=group, binary=old)
        eventually("verify", "--group", server=group)
        repair(group, group.replicas[1], lambda member: Alteration(work).alter_value(member, b"a"))
        eventually("transfer-leader", 2, server=group)
        eventually("verify", "--group", server=group)
        require_refusal(source, group, new, "was written after it was detached")
        repair(group, group.replicas[2], lambda member: Alteration(work).alter_value(member, b"a"))
        run("drop", "default", "--yes", server=group)
        eventually("verify", "--group", server=group)


def check_changing_leaders(work: Path, old: Path, new: Path, origin: Path) -> None:
    """Old and new leaders take turns at a mirror of keys with deadlines."""
    with Server(work / "source", binary=origin) as source, mixed_group(work, [new, new, old]) as group:
        fill(source)
        for leader, client in ((3, new), (1, old), (3, old), (2, new)):
            eventually("transfer-leader", leader, server=group)
            # Each restart begins an epoch.
            source.stop()
            source.start()
            deadline = put_key(source, "a", f"{leader}h")
            run(*mirror_command(source, group), binary=client)
            require_data(deadlines(group)["a"] == deadline, f"the round under node {leader} missed a deadline")
        eventually("verify", "--group", server=group)


def check_old_client(work: Path, old: Path) -> None:
    """New servers protect their data from an old `mirror` command, and let it fail back and return."""
    with Server(work / "east") as east, Server(work / "west") as west:
        fill(east)
        for source, target in [(east, west), (west, east), (east, west)]:
            run(*mirror_command(source, target), binary=old)
            detach(target, old)
            run("put", "a", f"from {source.address}", server=target)
        require_refusal(east, west, old, "was written after it was detached")
        run("put", "unsent", "value", server=east)
        require_refusal(west, east, old, "never received")
        run("put", "still", "writable", server=east)
        east.stop()
        shutil.copytree(east.data_dir, work / "copy")
        east.start()
        run(*mirror_command(east, west, "--accept-loss"))
        position = run_json("put", "lost", "value", server=east)["index"]
        run(*mirror_command(east, west), binary=old)
        with Server(work / "copy") as restored:
            while run_json("put", "a", "new", server=restored)["index"] <= position + 2:
                pass
            require_refusal(restored, west, old, "another history")


def check_old_source(work: Path, old: Path, new: Path) -> None:
    """A new target protects its writes from an old source."""
    with Server(work / "source", binary=old) as source, Server(work / "target") as target:
        fill(source)
        run(*mirror_command(source, target))
        detach(target, new)
        run("put", "a", "new", server=target)
        require_refusal(source, target, new, "was written after it was detached")
        run(*mirror_command(target, source))
        detach(source, new)
        run(*mirror_command(source, target))
        detach(target, new)
        run("put", "a", "newer", server=target)
        run(*mirror_command(source, target, "--accept-loss"))
        require(run("get", "a", server=target).stdout == "new", "--accept-loss did not overwrite the target")


def check_failover(work: Path, old: Path) -> None:
    """An old site and a new one mirror a channel in both directions, and the new one keeps its hotfix."""
    at = ("--atomic", "--at", "stable")
    with Server(work / "east", binary=old) as east, Server(work / "west") as west:

        def publish(name: str, server: Server) -> None:
            run("publish", write_tree(work / "source", {"name": name.encode()}), "default", server=server)

        def require_mirror(source: Server, target: Server, name: str, binary: Path) -> None:
            run(*mirror_command(source, target, *at), binary=binary)
            run("deploy", "default", work / f"app-{target.port}", "--once", server=target, binary=binary)
            require_data((work / f"app-{target.port}/current/name").read_text() == name, f"{name} has not arrived")

        for name, binary in (("one", old), ("two", BINARY)):
            publish(name, east)
            require_mirror(east, west, name, binary)
        detach(west, old)
        publish("hotfix", west)
        for binary in (old, BINARY):
            message = run(*mirror_command(east, west, *at), codes=(5,), binary=binary).stderr
            require("has moved channel stable" in message, message)
        require_mirror(west, east, "hotfix", BINARY)
        detach(east, BINARY)
        require_mirror(east, west, "hotfix", old)
        publish("three", east)
        require_mirror(east, west, "three", BINARY)
        run("rollback", "default", server=east)
        require_mirror(east, west, "hotfix", old)
    # The former release starts on the receipts, and detaches the keyspace.
    with Server(work / "west", binary=old) as west:
        detach(west, old)
        run("verify", "--deep", server=west, binary=old)


def check_all_channels(work: Path, sending: Path, receiving: Path) -> None:
    """This build's commands read `stable` and mirror every channel, whichever release the servers run."""
    with Server(work / "east", binary=sending) as east, Server(work / "west", binary=receiving) as west:
        for name, channel in (("good", "stable"), ("bad", "stable"), ("next", "canary"), ("draft", "preview")):
            run("publish", write_tree(work / "source", {"name": name.encode()}), f"default:{channel}", server=east)
        run(*mirror_command(east, west, "default"))
        run("rollback", "default", server=east)
        run("version", "untag", "preview", server=east)
        run(*mirror_command(east, west, "default"))
        for site in (east, west):
            read = [run("get", "name", *flags, server=site).stdout for flags in ([], ["--at=canary"])]
            require_data(read == ["good", "next"], f"the channels name {read}")
            run("get", "name", "--at=preview", server=site, codes=(1,))
            run("pull", work / f"copy-{site.port}", server=site)
            require_data((work / f"copy-{site.port}/name").read_text() == "good", "a pull does not get stable")
