"""tools/bench mixed_versions: this build and the former release work together as client, server and group members.

In the names of the checks, "old" is the former release. The first run builds it into the cache.
"""

import argparse
import os
import random
import subprocess
import sys
import time
import traceback
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
import mixed_backups
import mixed_bytes
import mixed_deployments
import mixed_features
import mixed_ledger
import mixed_members
import mixed_migrations
import mixed_mirrors
import mixed_patches
import mixed_pulls
import mixed_repositories
import mixed_rollouts
import mixed_sites
import mixed_upgrades
import mixed_verbs
import mixed_verdicts
from altered_state import Alteration
from replica_group import Group
from retries import eventually
from streamdiff_tools import BINARY, Server, main, ndjson, require, run, scratch
from versions import FORMER_COMMIT, binary_of, mixed_group, repair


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


OLD, NEW = object(), BINARY
# Each function takes a scratch directory, and then the rest of its row. OLD stands for the former release's program.
CHECKS: dict[str, tuple[Any, ...]] = {
    "pulls: an old client waits for a slot": (mixed_pulls.check_queued_pulls, OLD, NEW),
    "pulls: a new client waits for a slot": (mixed_pulls.check_queued_pulls, NEW, OLD),
    "pulls: old client": (mixed_pulls.check_pulls, OLD, NEW),
    "pulls: old server": (mixed_pulls.check_pulls, NEW, OLD),
    "old client, new server": (check_pair, OLD, NEW),
    "new client, old server": (check_pair, NEW, OLD),
    "two old members, one new": (check_group, OLD, NEW),
    "two new members, one old": (check_group, NEW, OLD),
    "bytes: client, server": (mixed_bytes.check_costs, OLD, NEW, mixed_bytes.transfer_costs, 2),
    "bytes: leader, followers": (mixed_bytes.check_costs, OLD, NEW, mixed_bytes.member_costs, 2),
    "bytes: a mirror's source, client, target": (mixed_bytes.check_costs, OLD, NEW, mixed_bytes.mirror_costs, 3),
    "bytes: a repository's two writers, reader": (mixed_bytes.check_costs, OLD, NEW, mixed_bytes.repository_costs, 3),
    "downgrade: a new directory": (mixed_upgrades.check_downgrade, OLD, NEW, NEW),
    "downgrade: a raised directory": (mixed_upgrades.check_downgrade, OLD, NEW, OLD),
    "rolling upgrade: an old group": (mixed_upgrades.check_rolling_upgrade, OLD, NEW),
    "rolling upgrade: a new group": (mixed_upgrades.check_rolling_upgrade, NEW, OLD),
    "SIGUSR2: an old server": (mixed_upgrades.check_handover, OLD, NEW, 1),
    "SIGUSR2: a new server": (mixed_upgrades.check_handover, NEW, OLD, 1),
    "SIGUSR2: an old group": (mixed_upgrades.check_handover, OLD, NEW, 3),
    "SIGUSR2: a new group": (mixed_upgrades.check_handover, NEW, OLD, 3),
    "members: health": (mixed_members.check_health, OLD, NEW),
    "members: conditional puts and backup reports": (mixed_members.check_conditions_and_reports, OLD, NEW),
    "members: locks and expiry": (mixed_members.check_locks, OLD, NEW),
    "members: follower reads": (mixed_members.check_follower_reads, OLD, NEW),
    "members: an unfinished push": (mixed_members.check_unfinished_push, OLD),
    "members: old ones finish a scan": (mixed_members.check_interrupted_scan, NEW, OLD),
    "members: new ones finish a scan": (mixed_members.check_interrupted_scan, OLD, NEW),
    "versions, deadlines and backups: old client": (mixed_features.check_pair, OLD, NEW),
    "versions, deadlines and backups: old server": (mixed_features.check_pair, NEW, OLD),
    "versions, deadlines and backups: a mixed group": (mixed_features.check_group, OLD, NEW),
    "backups: old server": (mixed_backups.check_backups, OLD, NEW),
    "backups: old client": (mixed_backups.check_backups, NEW, OLD),
    "backups: restores, old server": (mixed_backups.check_restores, OLD, NEW),
    "backups: restores, old client": (mixed_backups.check_restores, NEW, OLD),
    "backups: gaps": (mixed_backups.check_gaps, OLD),
    "backups: histories after a restore": (mixed_backups.check_histories, OLD),
    "mirror: a detach on record under an old leader": (mixed_mirrors.check_detach_record, OLD, NEW),
    "mirror: changing leaders, old source": (mixed_mirrors.check_changing_leaders, OLD, NEW, OLD),
    "mirror: changing leaders, new source": (mixed_mirrors.check_changing_leaders, OLD, NEW, NEW),
    "mirror: old client": (mixed_mirrors.check_old_client, OLD),
    "mirror: old source": (mixed_mirrors.check_old_source, OLD, NEW),
    "mirror: a channel's failover and rollback": (mixed_mirrors.check_failover, OLD),
    "mirror: all channels, old source": (mixed_mirrors.check_all_channels, OLD, NEW),
    "mirror: all channels, old target": (mixed_mirrors.check_all_channels, NEW, OLD),
    "migration from etcd": (mixed_migrations.check_continuation, OLD, NEW, "etcd"),
    "migration from Redis": (mixed_migrations.check_continuation, OLD, NEW, "redis"),
    "patches: a mixed group passes them on": (mixed_patches.check_group, OLD, NEW),
    "patches: saved by either release": (mixed_patches.check_continued_steps, OLD, NEW),
    "patches: a wrong last frame": (mixed_patches.check_refused_patch, OLD, NEW),
    "the guard of a patch: the same verdicts": (mixed_verdicts.check_patched_pushes, OLD),
    "the guard of a patch: --prefix": (mixed_verdicts.check_prefix, OLD),
    "the guard of a patch: --follow": (mixed_verdicts.check_follow, OLD),
    "slow downloads: old slow machines": (mixed_pulls.check_slow_downloads, OLD, NEW),
    "slow downloads: old fast machine and publisher": (mixed_pulls.check_slow_downloads, NEW, OLD),
    "verbs: old server": (mixed_verbs.check_verbs, OLD, NEW),
    "verbs: new server": (mixed_verbs.check_verbs, NEW, OLD),
    "verbs and marks: old server": (mixed_verbs.check_marks, OLD, OLD, NEW),
    "verbs and marks: new server": (mixed_verbs.check_marks, NEW, OLD, NEW),
    "verbs and shared reports: old leader": (mixed_verbs.check_group, NEW, OLD),
    "verbs and shared reports: new leader": (mixed_verbs.check_group, OLD, NEW),
    "ledger: old server, then upgraded": (mixed_ledger.check_turns, OLD, NEW),
    "ledger: new server, then downgraded": (mixed_ledger.check_turns, NEW, OLD),
    "ledger: a mixed group": (mixed_ledger.check_group, OLD, NEW),
    "tokens: old setup": (mixed_verbs.check_tokens, OLD, NEW),
    "tokens: new setup": (mixed_verbs.check_tokens, NEW, OLD),
    "tokens: revocations in a mixed group": (mixed_verbs.check_revocations, OLD),
    "tokens: joined and restored setups": (mixed_verbs.check_later_setups, OLD),
    "tokens: an emptied first host and a forced survivor": (mixed_verbs.check_lost_hosts, OLD),
    "sites: an old machine and an old publisher": (mixed_sites.check_old_clients, OLD),
    "sites: an old east and a new west": (mixed_sites.check_failover, OLD, NEW),
    "sites: a new east and an old west": (mixed_sites.check_failover, NEW, OLD),
    "sites: members of both releases are demoted": (mixed_sites.check_demotions, OLD, NEW),
    "sites: an old member beside a bar": (mixed_sites.check_old_removed_member, OLD),
    "batches: old server": (mixed_rollouts.check_batches, OLD, NEW),
    "batches: new server": (mixed_rollouts.check_batches, NEW, OLD),
    "batches: a new leader continues": (mixed_rollouts.check_change_of_leader, OLD, NEW),
    "batches: an old leader continues": (mixed_rollouts.check_change_of_leader, NEW, OLD),
    "batches: a return halts": (mixed_rollouts.check_halted_return, OLD, NEW),
    "DEST: the way back": (mixed_deployments.check_way_back, OLD, NEW),
    "DEST: after pull --atomic of a channel": (mixed_deployments.check_former_channel, OLD),
    "DEST: after pull --atomic of the newest version": (mixed_deployments.check_former_newest, OLD),
    "DEST: after pull --atomic from a repository": (mixed_deployments.check_former_repository, OLD),
    "DEST: files set aside": (mixed_deployments.check_files_set_aside, OLD, NEW),
    "DEST: the link to the former tree": (mixed_deployments.check_previous_link, OLD, NEW),
    "DEST: rollbacks to kept trees": (mixed_deployments.check_kept_trees, OLD, NEW),
    "first copies: old server": (mixed_deployments.check_first_copies, OLD, NEW),
    "first copies: new server": (mixed_deployments.check_first_copies, NEW, OLD),
    "repository: verbs, old creator": (mixed_rollouts.check_repository, OLD, NEW),
    "repository: verbs, new creator": (mixed_rollouts.check_repository, NEW, OLD),
    "repository: a private directory": (mixed_repositories.check_private_directory, OLD),
    "repository: a repack": (mixed_repositories.check_repacked, OLD, NEW),
    "repository: old readers behind a cache": (mixed_repositories.check_old_readers, OLD),
    "repository: a hotfix beside an old prune": (mixed_repositories.check_old_prune, OLD),
    "repository: the ledger beside old writers": (mixed_repositories.check_ledger, OLD),
}


def run_check(name: str, old: Path) -> bool:
    """Prints the outcome, and returns whether the check has passed."""
    function, *arguments = CHECKS[name]
    start = time.monotonic()
    with scratch() as work, scratch() as home:
        os.environ.update(STREAMDIFF_CACHE_DIR=f"{home}/cache", XDG_STATE_HOME=f"{home}/state")
        try:
            function(Path(work), *(old if each is OLD else each for each in arguments))
        except Exception:
            print(f"FAILED {name}\n{traceback.format_exc()}", flush=True)
            return False
    print(f"{time.monotonic() - start:4.0f} s  {name}", flush=True)
    return True


def check_all() -> str:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--revision", default=FORMER_COMMIT, help="take this git revision as the former release")
    parser.add_argument("--binary", type=Path, help="take this program as the former release")
    parser.add_argument("--only", action="append", metavar="TEXT", help="run the checks with TEXT in their name")
    parser.add_argument("--jobs", type=int, default=4, help="run so many checks at once; most of them mainly wait")
    parser.add_argument("--list", action="store_true", help="list the checks")
    options = parser.parse_args()
    names = [name for name in CHECKS if any(text in name for text in options.only or [""])]
    require(names, "no check has such a name; see --list")
    if options.list:
        print(*names, sep="\n")
        return f"{len(names)} checks listed"
    old = options.binary.resolve() if options.binary else binary_of(options.revision)
    require(old.is_file(), f"{old}: no such file")
    with ProcessPoolExecutor(options.jobs) as pool:
        outcomes = {name: pool.submit(run_check, name, old) for name in names}
    failed = [name for name, outcome in outcomes.items() if not outcome.result()]
    require(not failed, "; ".join(failed))
    return f"{len(names)} checks"


if __name__ == "__main__":
    main(check_all)
