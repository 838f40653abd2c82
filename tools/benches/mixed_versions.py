"""tools/bench mixed_versions: this build and each release work together as client, server and group members.

Each check runs against every release that it suits, newest first. The first run builds the releases into the cache.
"""

import argparse
import random
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
import mixed_atomic
import mixed_batches
import mixed_channels
import mixed_damage
import mixed_deadlines
import mixed_deployments
import mixed_features
import mixed_files
import mixed_hotfixes
import mixed_member_patches
import mixed_migrations
import mixed_mirrors
import mixed_parts
import mixed_patches
import mixed_reports
import mixed_repositories
import mixed_rollouts
import mixed_tagged_backups
import mixed_tokens
import mixed_verbs
import mixed_verdicts
import snapshots
from altered_state import Alteration
from load import Load
from mixed_backups import check_backups, check_exports_with_deadlines
from mixed_formats import check_downgrade, check_history_in_packs, check_packs
from mixed_health import check_health
from mixed_history import check_history, check_restore
from mixed_pulls import check_pulls, check_queued_pulls, check_slow_downloads
from mixed_pushes import check_leader_without_marks, check_unfinished_pushes
from replica_group import Group
from retries import eventually
from streamdiff_tools import BINARY, Server, main, ndjson, require, run, scratch, wait_until
from upgrades import Writer, signal_upgrade
from versions import (
    RELEASES,
    V0_1,
    V0_2,
    V0_3,
    V0_4,
    V0_5,
    V0_6,
    V0_7,
    V0_8,
    Release,
    binary_of,
    mixed_group,
    release_of,
    repair,
)


class Workload:
    """A directory and an NDJSON file that change a little before each push."""

    def __init__(self, work: Path) -> None:
        self.random = random.Random(1)
        self.tree = work / "tree"
        self.lines = work / "lines.ndjson"
        self.round = 0
        (self.tree / "empty").mkdir(parents=True)
        (self.tree / "link").symlink_to("large")
        (self.tree / "large").write_text(self.random.randbytes(500_000).hex("\n", 30))
        for number in range(40):
            (self.tree / f"file-{number}").write_bytes(self.random.randbytes(number * 500))
        ndjson(self.lines, 2000)

    def change(self) -> None:
        self.round += 1
        text = (self.tree / "large").read_text()
        offset = self.random.randrange(len(text))
        (self.tree / "large").write_text(f"{text[:offset]}inserted{text[offset:]}")
        (self.tree / f"file-{self.round}").rename(self.tree / f"renamed-{self.round}")
        kept = self.lines.read_text().split("\n", 1)[1]
        self.lines.write_text(kept.replace(" item ", " changed ", 20))

    def round_trip(self, server: Server | Group, writer: Path, reader: Path) -> None:
        """Pushes a change with one client, and pulls it over the previous copy with the other."""
        self.change()
        run("put", "round", self.round, server=server, binary=writer)
        require(run("get", "round", server=server, binary=reader).stdout == str(self.round), "get missed a put")
        for source in (self.tree, self.lines):
            keyspace = ("--keyspace", source.stem)
            run("push", source, *keyspace, server=server, binary=writer)
            run("pull", source.with_stem("copy"), *keyspace, server=server, binary=reader)
            run("verify", source, *keyspace, server=server, binary=reader)
        compared = subprocess.run(["diff", "-rq", "--no-dereference", self.tree, self.tree.with_stem("copy")])
        require(compared.returncode == 0, "the pulled directory differs")
        pulled = self.lines.with_stem("copy").read_text().splitlines()
        require(pulled == sorted(self.lines.read_text().splitlines()), "the pulled NDJSON differs")


def check_pair(work: Path, client: Path, serving: Path) -> None:
    workload = Workload(work)
    with Server(work / "data", binary=serving) as server:
        for writer, reader in [(client, client), (client, client), (client, serving), (serving, client)]:
            workload.round_trip(server, writer, reader)
        for command in (["status"], ["scan"], ["tune"], ["delete", "round"]):
            run(*command, server=server, binary=client)


def check_group(work: Path, majority: Path, minority: Path) -> None:
    """Each member leads once and is repaired once. Then the members are upgraded one at a time."""
    workload = Workload(work)
    alteration = Alteration(work)
    with mixed_group(work, [majority, majority, minority]) as group:
        for position, leader in enumerate(group.replicas):
            eventually("transfer-leader", leader.number, server=group)
            workload.round_trip(group, majority, minority)
            workload.round_trip(group, minority, majority)
            repair(group, group.replicas[position - 1], lambda member: alteration.alter_value(member, b"round"))
        for member in group.replicas:
            eventually("transfer-leader", member.number, server=group)
            member.kill()
            workload.round_trip(group, majority, minority)
            member.binary = BINARY
            group.rejoin(member)
            eventually("verify", "--group", server=group)
        workload.round_trip(group, minority, majority)
        group.agreed()
        run("verify", "--deep", server=group)


def check_rolling_upgrade(work: Path, old: Path, new: Path) -> None:
    """Upgrades one member at a time and goes back again. No call of an old or a new client may fail."""
    with mixed_group(work, [old] * 3) as group:
        group.leader()
        writers = [Writer(group, "old", old), Writer(group, "new", new)]
        with Load(*writers) as load:
            for binary in (new, old):
                for member in group.replicas:
                    load.advance()
                    require(member.stop() == 0, f"node {member.number} did not stop cleanly")
                    member.binary = binary
                    group.rejoin(member)
                    eventually("verify", "--group", server=group)
        for writer in writers:
            writer.check()
        group.agreed()


def check_handover(work: Path, old: Path, new: Path, members: int) -> None:
    """SIGUSR2 replaces each member's binary, and then puts the old one back. No call may fail, and snapshots stay."""
    links = [work / f"streamdiff-{number}" for number in range(members)]
    for link in links:
        link.symlink_to(old)
    with mixed_group(work, links) as group:
        eventually("put", "key", "before", server=group)
        snapshot = snapshots.create(group)
        run("put", "key", "after", server=group)
        writers = [Writer(group, "old", old), Writer(group, "new", new)]
        with Load(*writers) as load:
            for binary in (new, old):
                for member, link in zip(group.replicas, links, strict=True):
                    load.advance()
                    link.unlink()
                    link.symlink_to(binary.resolve())
                    signal_upgrade(member)
                    require(binary.samefile(f"/proc/{member.pid}/exe"), f"node {member.number} does not run {binary}")
                    eventually("verify", "--group", server=group)
                    require(snapshot in snapshots.kept(member), f"node {member.number} lost its snapshot")
                    require(run("get", "key", "--at", snapshot, server=member).stdout == "before", "a snapshot changed")
            load.advance()
        for writer in writers:
            writer.check()
        group.agreed()


def check_interrupted_scan(work: Path, old: Path, new: Path, other: Path) -> None:
    """A damaged new member begins a scan. Only a member that reports a root may finish it; 0.2.0 reports none."""
    ndjson(work / "lines.ndjson", 10_000)
    with mixed_group(work, [new, old, other]) as group:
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
        if release_of(other) >= V0_3:
            require(scan.returncode == 0 and scan.stdout == expected, f"the scan was not finished: {scan.stderr}")
        else:
            require(scan.returncode == 4 and "root" in scan.stderr, f"exit {scan.returncode}: {scan.stderr}")
            require(expected.startswith(scan.stdout), "the scan printed wrong entries")


class Check(NamedTuple):
    """`function` takes a scratch directory and then `arguments`, in which OLD stands for the older binary."""

    name: str
    function: Callable[..., None]
    arguments: tuple[object, ...]
    first: Release
    last: Release | None

    def suits(self, release: Release) -> bool:
        return self.first <= release <= (self.last or release)


def for_releases(
    first: Release, last: Release | None, *rows: tuple[str, Callable[..., None], tuple[object, ...]]
) -> list[Check]:
    return [Check(*row, first, last) for row in rows]


OLD, NEW = object(), BINARY
CHECKS = [
    *for_releases(
        V0_1,
        None,
        ("old client, new server", check_pair, (OLD, NEW)),
        ("new client, old server", check_pair, (NEW, OLD)),
        ("two old members, one new", check_group, (OLD, NEW)),
        ("two new members, one old", check_group, (NEW, OLD)),
        ("rolling upgrade under load", check_rolling_upgrade, (OLD, NEW)),
    ),
    # SIGUSR2 kills release 0.1.0, which also lacks the commands that these checks use.
    *for_releases(
        V0_2,
        None,
        ("SIGUSR2 handover of a single server", check_handover, (OLD, NEW, 1)),
        ("SIGUSR2 handover of a group", check_handover, (OLD, NEW, 3)),
        ("pulls: old client", check_pulls, (OLD, NEW)),
        ("pulls: an old client waits for a slot", check_queued_pulls, (OLD,)),
        ("pulls: old server", check_pulls, (NEW, OLD)),
        ("health with old members", check_health, (OLD, NEW)),
        ("conditional puts and backup reports", mixed_files.check_conditions_and_reports, (OLD, NEW)),
        ("exports, restores and rollbacks", check_restore, (OLD,)),
        ("unfinished pushes with old members", check_unfinished_pushes, (OLD,)),
        ("mirror: a detach on record under an old leader", mixed_mirrors.check_detach_record, (OLD, NEW)),
        ("mirror: old and new leaders", mixed_mirrors.check_changing_leaders, (OLD, NEW)),
        ("mirror: old client", mixed_mirrors.check_old_client, (OLD,)),
        ("mirror: old source", mixed_mirrors.check_old_source, (OLD, NEW)),
        ("mirror: patches", mixed_patches.check_mirror, (OLD, NEW)),
        ("migration from etcd: old and new leaders", mixed_migrations.check_continuation, (OLD, NEW, "etcd")),
        ("migration from Redis: old and new leaders", mixed_migrations.check_continuation, (OLD, NEW, "redis")),
        ("interrupted scan, one old member", check_interrupted_scan, (OLD, NEW, NEW)),
        ("interrupted scan, two old members", check_interrupted_scan, (OLD, NEW, OLD)),
    ),
    # These need a release that lacks what 0.3.0 added.
    *for_releases(
        V0_2,
        V0_2,
        ("--path and counts of files: old server", mixed_parts.check_old_server, (OLD,)),
        ("ls: an old leader refuses", mixed_files.check_missing_ls, (OLD, NEW)),
        ("patches for new members only", mixed_member_patches.check_member_patches, (OLD, NEW)),
        ("histories with old members", check_history, (OLD,)),
        ("repository backups with old members", check_backups, (OLD,)),
        ("exports with deadlines and old clients", check_exports_with_deadlines, (OLD,)),
        ("downgrade before and after the first version", check_downgrade, (OLD,)),
        ("downgrade before and after the first deadline", mixed_deadlines.check_directory, (OLD,)),
        ("deadlines: a mixed group refuses", mixed_deadlines.check_group, (OLD,)),
        ("unfinished pushes under a leader without marks", check_leader_without_marks, (OLD,)),
        ("mirror: attached and detached by an old leader", mixed_mirrors.check_old_leader, (OLD, NEW)),
        ("mirror: a source that counts no deletions", mixed_mirrors.check_uncounted_deletions, (OLD,)),
        ("mirror: deadlines and an old server or client", mixed_mirrors.check_deadlines, (OLD, NEW)),
        ("mirror: deadlines and an old member", mixed_mirrors.check_deadlines_with_old_member, (OLD, NEW)),
        ("atomic: old client", mixed_atomic.check_old_client, (OLD,)),
        ("atomic: a mixed group refuses", mixed_atomic.check_mixed_group, (OLD, NEW)),
        ("migration: options that need an upgrade", mixed_migrations.check_options, (OLD, NEW)),
        ("migration: a failover after an old leader", mixed_migrations.check_unproven_failover, (OLD, NEW)),
    ),
    *for_releases(
        V0_3,
        None,
        ("features of 0.3.0: old client, new server", mixed_features.check_pair, (OLD, NEW)),
        ("features of 0.3.0: new client, old server", mixed_features.check_pair, (NEW, OLD)),
        ("features of 0.3.0: a mixed group", mixed_features.check_group, (OLD, NEW)),
        ("a repacked repository with version numbers", mixed_repositories.check_repacked, (OLD, NEW)),
        ("restored numbers: downgrade", mixed_repositories.check_downgrade, (OLD, NEW)),
        ("patches between old and new members", mixed_member_patches.check_both_directions, (OLD, NEW)),
    ),
    *for_releases(
        V0_6,
        None,
        ("slow downloads: old slow machines", check_slow_downloads, (OLD, NEW)),
        ("slow downloads: old fast machine and publisher", check_slow_downloads, (NEW, OLD)),
        ("verbs: old server", mixed_verbs.check_verbs, (OLD, NEW)),
        ("verbs: new server", mixed_verbs.check_verbs, (NEW, OLD)),
        ("verbs and marks: old server", mixed_verbs.check_marks, (OLD, OLD, NEW)),
        ("verbs and marks: new server", mixed_verbs.check_marks, (NEW, OLD, NEW)),
        ("verbs and shared reports: old leader", mixed_verbs.check_group, (NEW, OLD)),
        ("verbs and shared reports: new leader", mixed_verbs.check_group, (OLD, NEW)),
        ("verbs with a repository: old readers", mixed_repositories.check_old_readers, (OLD,)),
        ("tokens: old setup", mixed_verbs.check_tokens, (OLD, NEW)),
        ("tokens: new setup", mixed_verbs.check_tokens, (NEW, OLD)),
        ("tokens: joined and restored setups", mixed_verbs.check_later_setups, (OLD,)),
        ("saved patches in either release", mixed_patches.check_continued_steps, (OLD, NEW)),
        ("backups with gaps: old client", mixed_damage.check_gaps, (OLD,)),
        ("files set aside in either release", mixed_deployments.check_files_set_aside, (OLD, NEW)),
    ),
    *for_releases(
        V0_7,
        None,
        ("batches in both releases: old server", mixed_rollouts.check_batches, (OLD, NEW)),
        ("batches in both releases: new server", mixed_rollouts.check_batches, (NEW, OLD)),
        ("batches in both releases: a new leader continues", mixed_rollouts.check_change_of_leader, (OLD, NEW)),
        ("batches in both releases: an old leader continues", mixed_rollouts.check_change_of_leader, (NEW, OLD)),
        ("batches in both releases: a return halts", mixed_rollouts.check_halted_return, (OLD, NEW)),
        ("the link to the former tree in either release", mixed_deployments.check_previous_link, (OLD, NEW)),
        ("rollbacks to kept trees in either release", mixed_deployments.check_kept_trees, (OLD, NEW)),
        ("first copies: old server", mixed_deployments.check_first_copies, (OLD, NEW)),
        ("first copies: new server", mixed_deployments.check_first_copies, (NEW, OLD)),
        ("--repo in both releases: old repository", mixed_rollouts.check_repository, (OLD, NEW)),
        ("--repo in both releases: new repository", mixed_rollouts.check_repository, (NEW, OLD)),
        ("--repo: a hotfix beside an old prune", mixed_hotfixes.check_old_prune, (OLD,)),
        ("tokens: an emptied first host and a forced survivor", mixed_verbs.check_lost_hosts, (OLD,)),
        ("the guard of a patch: the same verdicts", mixed_verdicts.check_patched_pushes, (OLD,)),
        ("the guard of a patch: --prefix", mixed_verdicts.check_prefix, (OLD,)),
        ("the guard of a patch: --follow", mixed_verdicts.check_follow, (OLD,)),
    ),
    # This needs a release that mirrors channels, and keeps no receipts.
    *for_releases(V0_7, V0_8, ("mirror: a failover between two releases", mixed_mirrors.check_failover, (OLD,))),
    # These need a release with batches and token records that ignores the file `failures` and members' keys.
    *for_releases(
        V0_7,
        V0_7,
        ("batches in both releases: a saved rejection", mixed_rollouts.check_failure_record, (OLD, NEW)),
        ("tokens: members' keys beside an old leader", mixed_tokens.check_member_keys, (OLD,)),
    ),
    # These need a release with the verbs, but without token records and rollouts in batches.
    *for_releases(
        V0_6,
        V0_6,
        ("mirror: a channel and an old server or machine", mixed_mirrors.check_channel, (OLD,)),
        ("tokens: records beside an old member", mixed_tokens.check_old_member, (OLD,)),
        ("batches: old machines", mixed_batches.check_old_machines, (OLD,)),
        ("batches: an old client steps in", mixed_batches.check_old_client, (OLD,)),
        ("batches: an old server refuses", mixed_batches.check_old_server, (OLD,)),
        ("batches: a mixed group refuses", mixed_batches.check_old_member, (OLD, NEW)),
        ("batches: downgrade before and after the first", mixed_batches.check_downgrade, (OLD,)),
        ("batches: an old deploy takes over a trial", mixed_batches.check_trial, (OLD,)),
    ),
    # These need a release that lacks what 0.4.0 added.
    *for_releases(
        V0_3,
        V0_3,
        ("locks and expiry in a mixed group", mixed_deadlines.check_locks, (OLD,)),
        ("tagged versions in backups: old client", mixed_tagged_backups.check_old_client, (OLD,)),
        ("tagged versions in backups: old server", mixed_tagged_backups.check_old_server, (OLD,)),
        ("restored numbers: an old member", mixed_repositories.check_old_member, (OLD, NEW)),
        ("push --base with old members", mixed_member_patches.check_push_base, (OLD, NEW)),
        ("channels: old client", mixed_channels.check_old_client, (OLD,)),
        ("channels: a mixed group refuses", mixed_channels.check_mixed_group, (OLD, NEW)),
    ),
    *for_releases(V0_2, V0_3, ("downgrade from packs by an export", check_packs, (OLD,))),
    *for_releases(V0_3, V0_3, ("reports of pulls: an old member", mixed_reports.check_old_member, (OLD, NEW))),
    *for_releases(V0_4, V0_4, ("intervals, gates and scoped roles", mixed_reports.check_fleet_features, (OLD, NEW))),
    *for_releases(V0_5, None, ("the way back in either release", mixed_deployments.check_way_back, (OLD, NEW))),
    *for_releases(V0_5, V0_5, ("shared reports and retries", mixed_reports.check_shared_reports, (OLD, NEW))),
    *for_releases(V0_5, None, ("a patch whose last frame is wrong", mixed_patches.check_refused_patch, (OLD, NEW))),
    *for_releases(V0_5, None, ("deflate frames and held pieces", mixed_patches.check_deflate, (OLD, NEW))),
    *for_releases(V0_5, V0_5, ("saved patches: a downgrade", mixed_patches.check_saved_steps, (OLD, NEW, False))),
    *for_releases(V0_5, V0_5, ("saved patches: also a kill", mixed_patches.check_saved_steps, (OLD, NEW, True))),
    *for_releases(V0_4, V0_4, ("data formats 9 and 10", check_history_in_packs, (OLD,))),
    *for_releases(V0_4, V0_4, ("patches after mishaps", mixed_patches.check_mishaps, (OLD, NEW))),
    *for_releases(V0_4, V0_4, ("patches of models", mixed_patches.check_models, (OLD, NEW))),
]


def run_checks(checks: list[Check], old: Path) -> int:
    """Runs those that suit the binary, and returns their number."""
    require(old.is_file(), f"{old}: no such file")
    release = release_of(old)
    suited = [check for check in checks if check.suits(release)]
    for check in suited:
        print(f"{release}: {check.name}", flush=True)
        with scratch() as work:
            check.function(Path(work), *(old if each is OLD else each for each in check.arguments))
    return len(suited)


def check_all() -> str:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--revision", action="append", default=[], help="run against this git revision only; repeatable"
    )
    parser.add_argument(
        "--binary", action="append", default=[], type=Path, help="run against this older build only; repeatable"
    )
    parser.add_argument("--only", default="", metavar="TEXT", help="run only the checks with TEXT in their name")
    parser.add_argument("--list", action="store_true", help="list the checks and the releases that each one suits")
    options = parser.parse_args()
    checks = [check for check in CHECKS if options.only in check.name]
    require(checks, f"no check has {options.only!r} in its name")
    if options.list:
        for check in checks:
            print(f"{check.name:<50}", *filter(check.suits, RELEASES))
        return f"{len(checks)} checks listed"
    revisions = options.revision
    if not revisions and not options.binary:
        revisions = [RELEASES[each] for each in reversed(RELEASES) if any(check.suits(each) for check in checks)]
    count = sum(run_checks(checks, binary.resolve()) for binary in options.binary)
    count += sum(run_checks(checks, binary_of(revision)) for revision in revisions)
    require(count, f"no check with {options.only!r} in its name suits that release; see --list")
    return f"{count} checks"


if __name__ == "__main__":
    main(check_all)
