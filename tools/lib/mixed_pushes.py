"""A check of `tools/bench mixed_versions`: the unfinished-push mark among clients and members that do not know it."""

import signal
from pathlib import Path

from altered_state import Alteration
from streamdiff_tools import BINARY, Server, require, run
from unfinished_pushes import interrupt_push, is_marked, write_release
from versions import mixed_group, repair, wait_for_success


def check_unfinished_pushes(work: Path, old: Path) -> None:
    _check_downgrade(work, old)
    _check_group(work, old)


def _check_downgrade(work: Path, old: Path) -> None:
    """The old client's pushes set and remove the mark, and the old server keeps it."""
    with Server(work / "single") as server:
        for how in (signal.SIGTERM, signal.SIGKILL):
            release = write_release(work / how.name, how.value)
            interrupt_push(release, server, how, binary=old)
            require(is_marked(server), f"{how.name} left no mark")
            run("snapshot", "create", server=server)
            run("snapshot", "export", work / "export", server=server)
            run("snapshot", "verify", work / "export", binary=old)
            server.stop()
            run("check", "--data-dir", server.data_dir, binary=old)
            server.binary = old
            run("pull", work / f"copy-{how.name}", server=server.start(), binary=old)
            server.stop()
            server.binary = BINARY
            require(is_marked(server.start()), "the old release lost the mark")
            run("push", release, "--exclude", "file-23", server=server, binary=old)
            require(not is_marked(server), "the old client's completed push left the mark")


def _check_group(work: Path, old: Path) -> None:
    """All members agree on the root with and without the mark, and old members pass it on in a repair."""
    release = write_release(work / "release", 1)
    with mixed_group(work, [BINARY, old, old]) as group:
        new = group.replicas[0]
        wait_for_success(group, "transfer-leader", new.number)
        run("put", "key", "value", "--keyspace", "plain", server=group)
        interrupt_push(release, new, signal.SIGKILL)
        wait_for_success(group, "verify", "--group")
        wait_for_success(group, "transfer-leader", 2)
        repair(group, new, lambda member: Alteration(work).alter_value(member, b"key"))
        require(is_marked(new), "the repair from an old member lost the mark")
        wait_for_success(group, "transfer-leader", new.number)
        run("push", release, server=group)
        require(not is_marked(new), "a completed push left the mark")
        wait_for_success(group, "verify", "--group")
        for member in group.replicas[1:]:
            status = group.status(member)
            require(status and not status["counters"]["copies_taken"], f"member {member.number} diverged")
