"""Checks of `tools/bench mixed_versions`: epochs, exports and restores with an older release."""

import shutil
from pathlib import Path

from altered_state import Alteration
from background_command import BackgroundCommand
from retries import eventually
from streamdiff_tools import BINARY, Server, require, run, run_json
from versions import mixed_group, repair


def _position(server: Server) -> tuple[object, ...]:
    scan = run_json("scan", "--consistency", "local", server=server)
    require("-" in scan["history"], f"no epoch in {scan['history']}")
    return ("--after", scan["index"], "--history", scan["history"])


def _resume(work: Path, server: Server, position: tuple[object, ...]) -> None:
    with BackgroundCommand(work, "watch", "--progress", *position, server=server) as watch:
        watch.wait_until(watch.lines, "the start of the watch")


def check_history(work: Path, old: Path) -> None:
    """A leader without epochs causes no false alarm, and such members pass epochs on in a repair."""
    with mixed_group(work, [BINARY, old, old]) as group:
        new = group.replicas[0]
        eventually("transfer-leader", new.number, server=group)
        run("put", "key", "value", server=group)
        first = _position(new)
        eventually("transfer-leader", 2, server=group)
        eventually("verify", "--group", server=group)
        for member in group.replicas:
            _resume(work, member, first)
        repair(group, new, lambda member: Alteration(work).alter_value(member, b"key"))
        require(_position(new)[3] == first[3], "the repair from an old member lost the epoch")
        eventually("transfer-leader", new.number, server=group)
        run("snapshot", "export", work / "export", server=group)
        run("snapshot", "verify", work / "export", binary=old)


def check_restore(work: Path, old: Path) -> None:
    """The old release reads a new export and serves a new restore. A rollback that it has served is detected."""
    with Server(work / "data") as server:
        run("put", "key", "value", server=server)
        first = _position(server)
        run("snapshot", "export", work / "export", server=server)
    run("snapshot", "verify", work / "export", binary=old)
    run("snapshot", "restore", work / "export", "--data-dir", work / "restored", "--no-packs")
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
