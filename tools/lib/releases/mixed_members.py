"""Checks of `tools/bench mixed_versions`: groups whose members run different releases."""

import signal
from pathlib import Path

from altered_state import Alteration
from expiring_keys import put_key, wait_for_deadlines
from member_patches import lead
from retries import eventually
from stock_files import generate, report_backup
from streamdiff_tools import BINARY, Server, ndjson, require, require_data, run, run_json, status, wait_until
from unfinished_pushes import interrupt_push, is_marked, write_release
from versions import mixed_group, repair


def check_health(work: Path, old: Path, new: Path) -> None:
    """Shows each member's version, and does not advise removing members from a group without a quorum."""
    binaries = [old, old, new]
    with mixed_group(work, binaries) as group:
        eventually("health", server=group)
        shown = [member["version"] for member in run_json("health", server=group, codes=(0, 1))["members"]]
        require(shown == [run("--version", binary=each).stdout.strip() for each in binaries], f"versions {shown}")
        survivor, *others = group.replicas
        for member in others:
            member.kill()
        printed = eventually("health", server=survivor, codes=(1,), until=lambda done: "no quorum" in done.stdout)
        require("member remove" not in printed.stdout, printed.stdout)


def check_conditions_and_reports(work: Path, old: Path, new: Path) -> None:
    """An old leader honours conditions, and all members share reports of backups."""
    with mixed_group(work, [old, new, new]) as group:
        former, second, third = group.replicas
        eventually("transfer-leader", former.number, server=group)
        run("put", "k", "first", "--if-absent", server=former, binary=new)
        for member in group.replicas:
            for condition in ("--if-absent", "--if-value=other"):
                run("put", "k", "second", condition, server=member, binary=new, codes=(5,))
        require(run("get", "k", server=group, binary=new).stdout == "first", "a failed condition wrote")

        generate(work)
        report_backup(second.address, "repository", index=1)
        wait_until(lambda: status(third)["repository_backups"], 60, "the report to spread", pause=0.1)
        wait_until(lambda: status(former)["repository_backups"], 60, "the report to reach the leader", pause=0.1)
        run("status", "--forget-repository=repository", server=former, binary=new)
        wait_until(lambda: not status(third)["repository_backups"], 60, "the report to be forgotten", pause=0.1)
        group.agreed()


def check_locks(work: Path, old: Path, new: Path) -> None:
    """Under either leader, all members apply a conditional refresh and an expiry."""
    with mixed_group(work, [old, new, old]) as group:
        eventually("put", "lock", "value", "--ttl=1h", server=group)
        for leader in group.replicas[:2]:
            lead(group, leader)
            put_key(group, "brief", "1ms")
            refreshed = run_json("expire", "lock", "2h", "--if-value=value", server=group)["deadline_ms"]
            run("expire", "lock", "3h", "--if-value=other", server=group, codes=(5,))
            for member in group.replicas:
                wait_for_deadlines(member, {"lock": refreshed}, "--consistency=local")
        eventually("verify", "--group", server=group)


def check_follower_reads(work: Path, old: Path, new: Path) -> None:
    """A follower of each release serves linearizable reads under a leader of the other."""
    with mixed_group(work, [old, new, new]) as group:
        former, recent, _ = group.replicas
        for leader, follower in ((former, recent), (recent, former)):
            lead(group, leader)
            run("put", "key", leader.number, server=leader)
            for client in (old, new):
                _await_follower_read(follower, client, str(leader.number))


def _await_follower_read(follower: Server, client: Path, expected: str) -> None:
    def count() -> int:
        return int(status(follower)["counters"]["follower_reads"])

    def is_served() -> bool:
        before = count()
        require_data(run("get", "key", server=follower, binary=client).stdout == expected, "a read is stale")
        return count() > before

    wait_until(is_served, 60, f"{follower.binary} to serve a read of {client} as a follower")


def check_interrupted_scan(work: Path, first: Path, other: Path) -> None:
    """A damaged member begins a scan, and a member of the other release finishes it."""
    ndjson(work / "lines.ndjson", 10_000)
    with mixed_group(work, [first, other, other]) as group:
        damaged, leader, _ = group.replicas
        eventually("transfer-leader", leader.number, server=group)
        run("push", work / "lines.ndjson", server=group)
        expected = run("scan", server=leader).stdout
        group.agreed()
        damaged.stop()
        Alteration(work).alter_value(damaged, b"user/000009000")
        group.rejoin(damaged)
        scans = []

        def has_met_damage() -> bool:
            scans.append(run("scan", server=group, codes=(0, 4)))
            return bool((group.status(damaged) or {}).get("counters", {}).get("reads_damaged"))

        wait_until(has_met_damage, 60, "a scan to meet the damage")
        scan = scans[-1]
        require(scan.returncode == 0 and scan.stdout == expected, f"the scan was not finished: {scan.stderr}")


def check_unfinished_push(work: Path, old: Path) -> None:
    """All members agree on the root with and without a push's mark, and old members pass it on in a repair."""
    release = write_release(work / "release", 1)
    with mixed_group(work, [BINARY, old, old]) as group:
        new = group.replicas[0]
        eventually("transfer-leader", new.number, server=group)
        run("put", "key", "value", "--keyspace", "plain", server=group)
        interrupt_push(release, new, signal.SIGKILL, binary=old)
        eventually("verify", "--group", server=group)
        eventually("transfer-leader", 2, server=group)
        repair(group, new, lambda member: Alteration(work).alter_value(member, b"key"))
        require(is_marked(new), "the repair from an old member lost the mark")
        eventually("transfer-leader", new.number, server=group)
        run("push", release, server=group)
        require(not is_marked(new), "a completed push left the mark")
        eventually("verify", "--group", server=group)
        for member in group.replicas[1:]:
            require(not status(member)["counters"]["copies_taken"], f"member {member.number} diverged")
