"""Checks for `tools/bench mixed_versions`: the former release beside a successor, a barred key and a demoted voter."""

import json
from pathlib import Path

from background_command import BackgroundCommand
from local_files import write_tree
from member_patches import lead
from retries import eventually
from streamdiff_tools import require, require_data, wait_until
from token_group import key_reads
from two_sites import KEYSPACE, SiteMember, TwoSites
from versions import mixed_group


def check_old_clients(work: Path, old: Path) -> None:
    """An old machine and an old publisher follow moved votes and a survivor, also once the fenced east is back."""
    page = work / "dest/current/index.html"
    with TwoSites(work) as sites:
        (east,) = sites.east
        west = sites.add(sites.west, "--learner")
        (work / "site.token").write_text(sites.token(KEYSPACE))
        (work / "operator.token").write_text(sites.token("--operator"))
        words = ("deploy", KEYSPACE, work / "dest", f"--token-file={work}/site.token")
        machine = sites.enter_context(BackgroundCommand(work, *words, binary=old))

        def ship(text: str) -> None:
            source = write_tree(work / "source", {"index.html": text.encode()})
            eventually("publish", source, KEYSPACE, "--no-wait", f"--token-file={work}/operator.token", binary=old)
            machine.wait_until(lambda: page.exists() and page.read_text() == text, text)

        ship("first")
        for voter, learner in ((west, east), (east, west)):
            sites.operate("member", "promote", voter.node)
            sites.operate("member", "demote", learner.node)
            ship(f"member {voter.node} votes")

        sites.await_agreement()
        east.kill()
        west.force()
        wait_until(lambda: not key_reads(west, east.setup), 60, "the bar")
        ship("hotfix")
        east.start()
        wait_until(lambda: "is fenced" in east.log_text(), 60, "the fence")
        ship("beside the fenced east")
        stored = sites.operate("get", "index.html", "--in", KEYSPACE, "--server", west.public).stdout
        require_data(stored == "beside the fenced east", f"the successor has {stored!r}")


def check_demotions(work: Path, old: Path, new: Path) -> None:
    """A leader of each release demotes an old member, and the other release's client promotes it again."""
    with mixed_group(work, [old, old, new]) as group:
        first, second, third = group.replicas
        for leader, client in ((third, old), (second, new)):
            lead(group, leader)
            eventually("member", "demote", first.number, server=group, binary=client)
            eventually("put", "flag", "on", server=group, binary=client)
            listed = json.loads(eventually("member", "list", "--json", server=group, binary=client).stdout)
            roles = [each["role"] for each in listed["members"]]
            require(roles == ["learner", "voter", "voter"], f"the client lists {roles}")
            eventually("member", "promote", first.number, server=group, binary=client)
        group.agreed()


def _restart(member: SiteMember, binary: Path) -> None:
    member.stop()
    member.binary = binary
    member.start()


def check_failover(work: Path, in_east: Path, in_west: Path) -> None:
    """A survivor of one release bars and fences a former member of the other."""
    with TwoSites(work) as sites:
        (east,) = sites.east
        west = sites.add(sites.west, "--learner")
        _restart(east, in_east)
        _restart(west, in_west)
        sites.await_agreement()
        # The operator's token names only the east, so its client has to learn the west's address first.
        sites.operate("put", "flag", "on")
        wait_until(lambda: sites.operate("verify", "--group", code=None).returncode == 0, 90, "equal roots")
        east.kill()
        west.force()
        wait_until(lambda: not key_reads(west, east.setup), 60, "the bar")
        sites.operate("put", "flag", "off")
        east.start()
        wait_until(lambda: "is fenced" in east.log_text(), 60, "the fence")
        sites.operate("put", "flag", "later")
        stored = sites.operate("get", "flag", "--server", west.public).stdout
        require_data(stored == "later", "an acknowledged write has not reached the successor")


def check_old_removed_member(work: Path, old: Path) -> None:
    """An old member obeys a bar. Once removed, it is barred itself, and learns to stop."""
    with TwoSites(work) as sites:
        (first,) = sites.east
        leaving, remaining = (sites.add(sites.west, "--learner") for _ in range(2))
        _restart(remaining, old)
        sites.await_agreement()
        leaving.kill()
        sites.operate("member", "remove", leaving.node)
        wait_until(lambda: not key_reads(remaining, leaving.setup), 60, "the bar on the old member")

        remaining.stop()
        sites.operate("member", "remove", remaining.node)
        wait_until(lambda: not key_reads(first, remaining.setup), 60, "the bar")
        with BackgroundCommand(work, "serve", "--setup", remaining.setup, binary=old) as removed:
            require(removed.process.wait(60) == 5, "the removed member does not stop")
            require("was removed" in removed.stderr.read_text(), removed.stderr.read_text())
