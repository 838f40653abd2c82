"""A check of `tools/bench mixed_versions`: backups to a repository from a group with older members."""

from pathlib import Path

from streamdiff_tools import BINARY, require, run, run_json
from versions import mixed_group, wait_for_success


def check_backups(work: Path, old: Path) -> None:
    """An old leader is refused with a remedy. A new one continues the same history after it."""
    backup = ("repo", "backup", work / "repo", "--all")
    run("repo", "init", work / "repo")
    with mixed_group(work, [BINARY, old, old]) as group:
        wait_for_success(group, "transfer-leader", 1)
        run("put", "key", "first", server=group)
        require(run_json(*backup, server=group)["version"] == 1, "no backup under a new leader")
        wait_for_success(group, "transfer-leader", 2)
        run("put", "key", "second", server=group)
        refusal = run(*backup, server=group, codes=(5,)).stderr
        require("upgrade all members" in refusal, f"an old leader was refused with: {refusal}")
        wait_for_success(group, "transfer-leader", 1)
        require(run_json(*backup, server=group)["version"] == 2, "no backup after an old leader's term")
