"""Checks of `tools/bench mixed_versions`: a server changes its release, and goes back again."""

from collections.abc import Callable
from pathlib import Path

import snapshots
from atomic_pushes import data_format, pulled, release, tree
from load import Load
from member_patches import lead
from replica_group import Group
from retries import eventually
from streamdiff_tools import Server, require, require_data, run, wait_until
from upgrades import Writer, signal_upgrade
from versions import mixed_group

NEWEST_FORMAT = 12


def _publish(work: Path, server: Server | Group, name: str) -> None:
    source = tree(work / "source", release(name, 8))
    eventually("push", source, "--atomic", f"--tag={name}", *snapshots.WHOLE_CHUNKS, server=server)


def _require_versions(work: Path, server: Server | Group, *names: str) -> None:
    for name in names:
        require_data(pulled(server, work, f"--at={name}") == release(name, 8), f"version {name} differs")


def check_downgrade(work: Path, old: Path, new: Path, creator: Path) -> None:
    """The releases take turns at a directory that this build creates or raises. A kill makes the next one replay."""
    with Server(work / "data", binary=creator) as server:
        _publish(work, server, "created")
        names = ["created"]
        for turn, binary in enumerate((new, old, new, old)):
            if turn < 2:
                require(server.stop() == 0, "the server did not stop cleanly")
            else:
                server.kill()
            run("check", "--data-dir", server.data_dir, binary=binary)
            server.binary = binary
            names.append(f"turn-{turn}")
            _publish(work, server.start(), names[-1])
            _require_versions(work, server, *names)
            require(data_format(server) == NEWEST_FORMAT, f"the directory has format {data_format(server)}")
            require(any(server.data_dir.glob("state*/*.pack")), "the directory has no packs")
            run("verify", "--deep", server=server, binary=binary)


def _replace_under_load(
    work: Path, group: Group, first: Path, second: Path, replace: Callable[[Server, Path], None]
) -> None:
    """Gives one member after the other the second release, and then the first again. No call of a client may fail."""
    group.leader()
    writers = [Writer(group, "first", first), Writer(group, "second", second)]
    with Load(*writers) as load:
        for binary in (second, first):
            for member in group.replicas:
                load.advance()
                replace(member, binary)
                if member.number == 1:
                    # A new leader commits the newest feature level, also while the other members are old.
                    lead(group, member)
                    wait_until(lambda: {*map(data_format, group.replicas)} == {NEWEST_FORMAT}, 60, "the newest format")
                eventually("verify", "--group", server=group)
        load.advance()
    for writer in writers:
        writer.check()
    _publish(work, group, "after")
    _require_versions(work, group, "before", "after")
    group.agreed()


def check_rolling_upgrade(work: Path, first: Path, second: Path) -> None:
    group = mixed_group(work, [first] * 3)

    def restart(member: Server, binary: Path) -> None:
        require(member.stop() == 0, f"{member.address} did not stop cleanly")
        member.binary = binary
        group.rejoin(member)

    with group:
        _publish(work, group, "before")
        _replace_under_load(work, group, first, second, restart)


def _link(link: Path, binary: Path) -> Path:
    link.unlink(missing_ok=True)
    link.symlink_to(binary.resolve())
    return link


def check_handover(work: Path, first: Path, second: Path, members: int) -> None:
    """SIGUSR2 replaces each member's program, and its snapshots stay."""
    group = mixed_group(work, [_link(work / f"streamdiff-{number}", first) for number in range(members)])

    def hand_over(member: Server, binary: Path) -> None:
        _link(member.binary, binary)
        signal_upgrade(member)
        require(binary.samefile(f"/proc/{member.pid}/exe"), f"{member.address} does not run {binary}")
        wait_until(lambda: group.status(member)["leader"], 60, "a leader")
        require(snapshot in snapshots.kept(member), f"{member.address} lost its snapshot")
        kept = eventually("get", "key", "--keyspace=keys", "--at", snapshot, server=member).stdout
        require_data(kept == "before", "a snapshot changed")

    with group:
        _publish(work, group, "before")
        eventually("put", "key", "before", "--keyspace=keys", server=group)
        snapshot = snapshots.create(group)
        run("put", "key", "after", "--keyspace=keys", server=group)
        _replace_under_load(work, group, first, second, hand_over)
