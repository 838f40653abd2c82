"""Checks of `tools/bench mixed_versions`: the unfinished-push mark among clients and members of an older release."""

import signal
from pathlib import Path

from altered_state import Alteration
from background_command import BackgroundCommand
from file_trees import read_tree
from retries import eventually
from streamdiff_tools import BINARY, Server, require, run, wait_until
from unfinished_pushes import held_push, interrupt_push, is_marked, write_release
from versions import mixed_group, repair


def check_unfinished_pushes(work: Path, old: Path) -> None:
    _check_downgrade(work, old)
    _check_group(work, old)
    _check_upgrade(work / "upgrade", old)


def _check_downgrade(work: Path, old: Path) -> None:
    """The old client's pushes set and remove the mark, and the old server keeps it."""
    with Server(work / "single", "--no-packs") as server:
        server.arguments = ()  # the old release lacks the flag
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
        eventually("transfer-leader", new.number, server=group)
        run("put", "key", "value", "--keyspace", "plain", server=group)
        interrupt_push(release, new, signal.SIGKILL)
        eventually("verify", "--group", server=group)
        eventually("transfer-leader", 2, server=group)
        repair(group, new, lambda member: Alteration(work).alter_value(member, b"key"))
        require(is_marked(new), "the repair from an old member lost the mark")
        eventually("transfer-leader", new.number, server=group)
        run("push", release, server=group)
        require(not is_marked(new), "a completed push left the mark")
        eventually("verify", "--group", server=group)
        for member in group.replicas[1:]:
            status = group.status(member)
            require(status and not status["counters"]["copies_taken"], f"member {member.number} diverged")


def check_leader_without_marks(work: Path, old: Path) -> None:
    """A new member does not let `pull --atomic` deploy what a leader without marks has half changed."""
    first, second, third = (write_release(work / f"release-{number}", number) for number in (1, 2, 3))
    deploy = ("pull", work / "app", "--atomic")
    with mixed_group(work, [BINARY, old, BINARY]) as group:
        new, former, _ = group.replicas
        eventually("transfer-leader", new.number, server=group)
        run("push", first, server=group)
        with BackgroundCommand(work, "pull", work / "followed", "--atomic", "--follow", server=new) as follower:
            follower.wait_until((work / "followed/current").exists, "the first deployment")
            eventually("transfer-leader", former.number, server=group)
            with held_push(second, former) as (push, hold):
                require("unfinished push" in run(*deploy, server=new, codes=(5,)).stderr, "a running push is hidden")
                hold.resume()
                require(push.wait(60) == 0, "the held push failed")
            follower.wait_until(lambda: "too old" in follower.stderr.read_text(), "the refusal")
            interrupt_push(third, former, signal.SIGTERM)
            run(*deploy, server=new, codes=(5,))
            require(not (work / "app").exists(), "content of an old leader was deployed")
            require(read_tree(work / "followed/current") == read_tree(first), "the follower deployed it")
            run("push", third, server=group)
            eventually("transfer-leader", new.number, server=group)
            wait_until(lambda: read_tree(work / "followed/current") == read_tree(third), 120, "the next deployment")
        eventually("verify", "--group", server=group)


def _check_upgrade(work: Path, old: Path) -> None:
    """A push that was killed under the old release gets its mark before the new one removes its writer record."""
    work.mkdir()
    first, second = (write_release(work / f"release-{number}", number) for number in (1, 2))
    with Server(work / "data", binary=old) as server:
        run("push", first, server=server)
        with held_push(second, server, "--chunk-max", "16KiB"):
            server.kill()
        server.binary = BINARY
        run("pull", work / "app", "--atomic", server=server.start(), codes=(5,))
        # This push takes over the keyspace, and the deletion guard stops it before its first change.
        (work / "empty").mkdir()
        run("push", work / "empty", server=server, codes=(5,))
        require(is_marked(server), "the mark went with the writer record")
        run("push", second, server=server)
        run("pull", work / "app", "--atomic", server=server)
        require(read_tree(work / "app/current") == read_tree(second), "the completed push was not deployed")
