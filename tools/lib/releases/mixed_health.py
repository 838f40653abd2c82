"""`streamdiff health` in a group whose members run different releases."""

from pathlib import Path

from retries import eventually
from streamdiff_tools import require, run, run_json, wait_until
from versions import V0_3, mixed_group, release_of


def check_health(work: Path, old: Path, new: Path) -> None:
    """Shows each member's version, and replaces an old survivor's advice to remove members without a quorum."""
    binaries = [old, old, new]
    with mixed_group(work, binaries) as group:
        eventually("health", server=group)
        shown = [member["version"] for member in run_json("health", server=group, codes=(0, 1))["members"]]
        require(shown == [run("--version", binary=each).stdout.strip() for each in binaries], f"versions {shown}")
        survivor, *others = group.replicas
        for member in others:
            member.kill()
        if release_of(old) < V0_3:
            wait_until(lambda: len(group.status(survivor)["alarms"]) == 3, 60, "the survivor's advice", pause=0.1)
        printed = eventually("health", server=survivor, codes=(1,), until=lambda done: "no quorum" in done.stdout)
        require("member remove" not in printed.stdout, printed.stdout)
