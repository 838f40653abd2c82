"""Checks for `tools/bench mixed_versions`: mirror histories together with an older release."""

import json
import shutil
from pathlib import Path

from altered_state import Alteration
from local_files import write_tree
from mirrors import Addressed, FollowingMirror, mirror_command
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


def _mirror_under_each_leader(source: Server, group: Group) -> None:
    fill(source)
    for leader in (3, 1, 3, 2):
        eventually("transfer-leader", leader, server=group)
        # Each restart begins an epoch, which a leader of release 0.2.0 does not record.
        source.stop()
        source.start()
        run("put", "a", leader, server=source)
        run(*mirror_command(source, group))
        require(run("get", "a", server=group).stdout == str(leader), f"the round under node {leader} missed a put")


def check_changing_leaders(work: Path, old: Path, new: Path) -> None:
    """An old leader attaches and continues a mirror between the rounds of new leaders."""
    with Server(work / "source") as source, mixed_group(work, [new, new, old]) as group:
        _mirror_under_each_leader(source, group)
        eventually("verify", "--group", server=group)


def check_old_leader(work: Path, old: Path, new: Path) -> None:
    """A leader that records no histories refuses --accept-loss, and a new leader distrusts its detach."""
    with Server(work / "source") as source, mixed_group(work, [new, new, old]) as group:
        _mirror_under_each_leader(source, group)
        eventually("transfer-leader", 3, server=group)
        message = run(*mirror_command(source, group, "--accept-loss"), codes=(5,)).stderr
        require("takes no snapshot" in message, f"an old leader accepted a loss: {message}")
        detach(group, old)
        run("put", "b", "new", server=group)
        eventually("transfer-leader", 1, server=group)
        require_refusal(source, group, new, "no record of its content")
        run(*mirror_command(source, group, "--accept-loss"))
        require(run("get", "b", server=group).stdout == "old", "--accept-loss did not overwrite the target")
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


def check_uncounted_deletions(work: Path, old: Path) -> None:
    """A source that cannot count deletions does not ignore --stop-on-mass-deletion."""
    with Server(work / "source", binary=old) as source, Server(work / "target") as target:
        fill(source)
        flags = ("--follow", "--stop-on-mass-deletion")
        message = run(*mirror_command(source, target, *flags), codes=(5,), timeout=60).stderr
        require("cannot count deletions" in message, f"the flag was ignored: {message}")


def check_old_source(work: Path, old: Path, new: Path) -> None:
    """A new target protects its writes from an old source, even from one that cannot prove its history."""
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


def check_deadlines(work: Path, old: Path, new: Path) -> None:
    """No deadline reaches or meets a side that knows none, also if it appears while the mirror runs."""
    with Server(work / "east") as east, Server(work / "west") as west, Server(work / "old", binary=old) as former:
        fill(east)
        fill(west)
        with FollowingMirror(work, east, former) as process:
            run("put", "session", "value", "--ttl", "1h", server=east)
            code, message = process.ending()
        require(code == 5 and "upgrade the target" in message, f"exit {code}: {message}")
        require_refusal(east, former, new, "upgrade the target")
        require_refusal(east, former, old, "command cannot copy")
        require_refusal(east, west, old, "command cannot copy")
        run("get", "session", server=former, codes=(1,))
        detach(former, new)
        require_refusal(east, former, new, "upgrade the target")
        run("put", "still", "writable", server=former)

        run("put", "a", "old", "--ttl", "1h", server=west)
        for client in (old, new):
            require_refusal(former, west, client, "knows no deadlines")
        run("delete", "session", server=east)
        require_refusal(east, west, old, "knows no deadlines")
        require("deadline" in run_json("get", "a", server=west), "a refused mirror cleared a deadline")
        run("expire", "a", "never", server=west)
        run(*mirror_command(east, west), binary=old)


def check_deadlines_with_old_member(work: Path, old: Path, new: Path) -> None:
    """A target with an old member refuses deadlines, and stays writable."""
    with Server(work / "source") as source, mixed_group(work, [new, new, old]) as group:
        run("put", "session", "value", "--ttl", "1h", server=source)
        eventually("put", "key", "value", server=group)
        eventually("transfer-leader", 1, server=group)
        require_refusal(source, group, new, "upgrade")
        run("put", "still", "writable", server=group)


def check_channel(work: Path, old: Path) -> None:
    """An old source or target is refused before any change. An old machine follows a mirrored rollback."""
    at = ("--atomic", "--at", "stable")
    with Server(work / "east") as east, Server(work / "west") as west, Server(work / "old", binary=old) as former:

        def publish(name: bytes, server: Server) -> None:
            run("publish", write_tree(work / "source", {"name": name}), "default", server=server)

        def require_deployment(name: bytes) -> None:
            run(*mirror_command(east, west, *at))
            run("deploy", "default", work / "app", "--once", server=west, binary=old)
            require_data((work / "app/current/name").read_bytes() == name, f"the machine does not run {name!r}")

        publish(b"good", east)
        for source, target, reason in ((east, former, "without mirror --at"), (former, west, "would ignore --at")):
            message = run(*mirror_command(source, target, *at), codes=(5,)).stderr
            require(reason in message, f"expected {reason!r}, not: {message}")
            publish(b"still writable", target)
        require_deployment(b"good")
        publish(b"bad", east)
        require_deployment(b"bad")
        run("rollback", "default", server=east)
        require_deployment(b"good")


def check_failover(work: Path, old: Path) -> None:
    """An old site and a new one mirror a channel in both directions, and the new one keeps its hotfix."""
    at = ("--atomic", "--at", "stable")
    with Server(work / "east", binary=old) as east, Server(work / "west") as west:

        def publish(name: str, server: Server) -> None:
            run("publish", write_tree(work / "source", {"name": name.encode()}), "default", server=server)

        def require_mirror(source: Server, target: Server, name: str, binary: Path) -> None:
            run(*mirror_command(source, target, *at), binary=binary)
            require_data(run("get", "name", "--in=default", server=target).stdout == name, f"{name} has not arrived")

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
        run("snapshot", "create", server=east)
        for words in (("restore", "@latest", "default"), ("get", "name", "--at=@latest:stable")):
            message = run(*words, server=east, codes=(5,)).stderr
            require("snapshot export" in message, message)
    # The former release starts on the receipts, and detaches the keyspace.
    with Server(work / "west", binary=old) as west:
        detach(west, old)
        run("verify", "--deep", server=west, binary=old)
