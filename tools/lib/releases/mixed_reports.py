"""Checks of `tools/bench mixed_versions`: reports of pulls beside older releases."""

from pathlib import Path
from typing import Any

from background_command import BackgroundCommand
from certificates import Authority
from file_trees import read_tree
from local_files import write_tree
from retries import eventually
from streamdiff_tools import Server, require, require_data, run, run_json, wait_until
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


def check_fleet_features(work: Path, old: Path, new: Path) -> None:
    """Beside release 0.4.0, `--interval` waits for the upgrade, and an operator of one keyspace raises an alarm."""
    authority = Authority(work / "certs")
    node, flags = authority.node().flags, tuple(authority.client("admin").flags)
    group = mixed_group(work, [old, new, new])
    group.client_flags = flags
    for member in group.replicas:
        member.arguments += tuple(node)
        member.client_flags = flags
    former, recent, _ = group.replicas

    def intervals() -> list[float]:
        return [each["interval_seconds"] for each in run_json("rollout", "status", server=recent)["machines"]]

    def has_alarm() -> bool:
        return "node 1 runs a release that rejects" in run("status", server=recent, codes=None).stdout

    with group:
        eventually("push", write_tree(work / "source", {"page": b"1"}), "--atomic", server=group)
        group.agreed()
        authority.roles.write_text("operator default = ci\n")
        wait_until(has_alarm, 60, "the alarm")
        run("pull", work / "once", "--atomic", "--name=once", server=former, binary=old)
        follow = ("pull", work / "web", "--follow", "--name=web", "--interval=5m", *flags)
        with BackgroundCommand(work, *follow, server=recent) as follower:
            for member in (former, recent):
                run("rollout", "wait", "v1", "--count=2", server=member, binary=old)
                run("rollout", "wait", "v1", "--all", server=member)
            require(intervals() == [None, 10] and "no effect" in follower.stderr.read_text(), "--interval took effect")
            require("upgrade" in run("rollout", "forget", "once", server=recent, codes=(5,)).stderr, "no advice")
            former.stop()
            former.binary = new
            group.rejoin(former)
            follower.wait_until(lambda: intervals() == [300] and not has_alarm(), "the effects of the upgrade")


def check_shared_reports(work: Path, old: Path, new: Path) -> None:
    """Beside release 0.5.0 the gate needs every member. After the upgrade two suffice. A downgrade keeps reports."""
    authority = Authority(work / "certs")
    node, flags = authority.node().flags, tuple(authority.client("admin").flags)
    group = mixed_group(work, [old, new, new])
    group.client_flags = flags
    for member in group.replicas:
        member.arguments += tuple(node)
        member.client_flags = flags
    former, recent, other = group.replicas

    def status(member: Server = recent) -> Any:
        return run_json("rollout", "status", server=member)

    def names(member: Server = recent) -> list[str]:
        return sorted(each["name"] for each in status(member)["machines"])

    def replace(binary: Path) -> None:
        former.stop()
        former.binary = binary
        group.rejoin(former)

    with group:
        eventually("push", write_tree(work / "source", {"page": b"1"}), "--atomic", server=group)
        group.agreed()
        for name, member in (("early", former), ("retired", other)):
            run("pull", work / name, "--atomic", f"--name={name}", server=member, binary=old)
        run("rollout", "forget", "retired", server=former, binary=old)
        for member in (former, recent):
            require("upgrade" in run("rollout", "retry", server=member, codes=(5,)).stderr, "no advice to upgrade")
        wait_until(lambda: status()["complete"], 90, "a complete list", 1)
        for dead in (other, former):
            dead.stop()
            require(not status()["complete"], f"the list is complete without node {dead.number}")
            require("retired" not in names(), "a copy of a forgotten machine has stayed")
            run("rollout", "forget", "early", server=recent, codes=(4,))
            group.rejoin(dead)

        replace(new)
        follow = ("pull", work / "web", "--atomic", "--follow", "--name=web", "--exec=false", *flags)
        with BackgroundCommand(work, *follow, server=former, binary=old) as follower:
            follower.wait_until(lambda: status()["counts"]["failed"] == 1, "the old follower's failure")
            said = run("rollout", "retry", server=recent, codes=(1,)).stderr
            require("upgrade and restart it on web" in said, f"the old follower is not named: {said}")
        wait_until(lambda: status()["complete"], 90, "a complete list", 1)
        former.stop()
        require(status()["complete"] and names() == ["early", "web"], f"two members do not suffice: {status()}")

        replace(old)
        require(names(former) == ["early", "web"], "the old release has lost the saved reports")
        wait_until(lambda: not any(each["covered"] for each in status()["members"]), 60, "the former rule", 0.5)
