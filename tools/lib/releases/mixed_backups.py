"""Checks of `tools/bench mixed_versions`: backups with older members and clients."""

from pathlib import Path

from retries import eventually
from streamdiff_tools import BINARY, Server, require, run, run_json
from versions import mixed_group


def check_backups(work: Path, old: Path) -> None:
    """An old leader is refused with a remedy. A new one continues the same history after it."""
    backup = ("repo", "backup", work / "repo", "--all")
    run("repo", "init", work / "repo")
    with mixed_group(work, [BINARY, old, old]) as group:
        eventually("transfer-leader", 1, server=group)
        run("put", "key", "first", server=group)
        require(run_json(*backup, server=group)["version"] == 1, "no backup under a new leader")
        eventually("transfer-leader", 2, server=group)
        run("put", "key", "second", server=group)
        refusal = run(*backup, server=group, codes=(5,)).stderr
        require("upgrade all members" in refusal, f"an old leader was refused with: {refusal}")
        eventually("transfer-leader", 1, server=group)
        require(run_json(*backup, server=group)["version"] == 2, "no backup after an old leader's term")


def check_exports_with_deadlines(work: Path, old: Path) -> None:
    """An old release neither makes nor restores a backup that would lack deadlines."""
    file, restored = work / "backup.sdx", work / "restored"

    def refused(*command: object, words: str, server: Server | None = None) -> None:
        done = run(*command, server=server, binary=old, codes=None, text=False)
        require(done.returncode != 0 and words.encode() in done.stderr, f"{command} gave: {done.stderr}")
        require(not done.stdout, f"{command} wrote output")

    with Server(work / "data") as server:
        run("put", "key", "value", "--ttl", "1h", server=server)
        snapshot = run_json("snapshot", "create", server=server)["index"]
        run("snapshot", "export", file, server=server)
        before = file.read_bytes()
        for command in (("export", file), ("rollback", snapshot)):
            refused("snapshot", *command, words="upgrade the client", server=server)
        require(file.read_bytes() == before, "a refused export changed the earlier one")
        refused("push", file, words="export format 2", server=server)
        refused("snapshot", "restore", file, "--data-dir", restored, words="export format 2")
        run("snapshot", "restore", file, "--data-dir", restored, "--no-packs")
        refused("serve", "--data-dir", restored, "--listen", "127.0.0.1:0", words="data format 7")
        run("expire", "key", "never", server=server)
        run("snapshot", "export", file, server=server, binary=old)
        without = run_json("snapshot", "create", server=server)["index"]
        run("snapshot", "rollback", without, server=server, binary=old)
        run("expire", "key", "1h", server=server)
        refused("snapshot", "rollback", without, words="upgrade the client", server=server)
