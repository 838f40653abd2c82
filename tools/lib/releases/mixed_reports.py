"""Checks of `tools/bench mixed_versions`: reports of pulls with a release that takes none."""

from pathlib import Path

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from retries import eventually
from streamdiff_tools import require, require_data, run, run_json
from versions import mixed_group


def check_old_member(work: Path, old: Path, new: Path) -> None:
    """Pulls from the old member work, the status names it, and its follower appears after the upgrade."""
    with mixed_group(work, [old, new, new]) as group:
        former, recent, _ = group.replicas
        source = write_tree(work / "source", {"page": b"1"})
        eventually("push", source, "--atomic", server=group)
        eventually("transfer-leader", former.number, server=group)
        run("pull", work / "once", "--atomic", server=former)
        require("upgrade" in run("rollout", "status", server=former, codes=(5,)).stderr, "no advice to upgrade")
        flags = ("--atomic", "--follow", "--name", "web")
        with BackgroundCommand(work, "pull", work / "web", *flags, server=former) as follower:
            follower.wait_until(lambda: "does not take reports" in follower.stderr.read_text(), "the warning")
            follower.wait_until((work / "web/current").exists, "the first round")
            require_data(read_tree(work / "web/current") == read_tree(source), "the follower's tree differs")
            status = run_json("rollout", "status", server=group)
            require("does not take reports" in status["members"][0]["error"], f"the old member is hidden: {status}")
            former.stop()
            former.binary = new
            group.rejoin(former)
            run("rollout", "wait", "v1", "--count=1", "--timeout=60s", server=recent)
