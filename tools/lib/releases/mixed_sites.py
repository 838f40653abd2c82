"""Checks for `tools/bench mixed_versions`: the former release beside a successor, a barred key and a demoted voter."""

import json
from pathlib import Path

from background_command import BackgroundCommand
from local_files import write_tree
from member_patches import lead
from retries import eventually
from streamdiff_tools import require, require_data, run, run_json, wait_until
from token_group import key_reads
from two_sites import KEYSPACE, TwoSites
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


def check_old_former_members(work: Path, old: Path, new: Path) -> None:
    """Old members can be demoted. They ignore the fence, so the survivor raises an alarm, and machines refuse them."""
    with mixed_group(work, [old, old, new]) as group:
        first, second, west = group.replicas
        for leader in (west, second):
            lead(group, west)
            eventually("member", "demote", first.number, server=group)
            lead(group, leader)
            eventually("put", "flag", "on", server=group, binary=old)
            listed = json.loads(eventually("member", "list", "--json", server=group, binary=old).stdout)
            roles = [each["role"] for each in listed["members"]]
            require(roles == ["learner", "voter", "voter"], f"the old client lists {roles}")
            eventually("member", "promote", first.number, server=group, binary=old)
        eventually("publish", write_tree(work / "source", {"page": b"first"}), "site", "--no-wait", server=group)
        group.agreed()

        west.stop()
        former = run_json("check", "--data-dir", west.data_dir)["group"]
        flags = ("--data-dir", west.data_dir, "--listen", west.address, "--force-new-group", former)
        require("still has a quorum" in run("serve", *flags, codes=(5,)).stderr, "old members do not count")
        for member in (first, second):
            member.kill()
        west.arguments = (*west.arguments, "--force-new-group", former)
        eventually("put", "flag", "off", server=west.start())
        run("publish", write_tree(work / "source", {"page": b"hotfix"}), "site", "--no-wait", server=west)
        deploy = ("deploy", "site", work / "dest", "--once")
        run(*deploy, server=west)
        for member in (first, second):
            member.start()
        eventually("status", "--wait", server=first, binary=old)
        wait_until(lambda: "is not fenced" in run("health", server=west, codes=None).stdout, 90, "the alarm", pause=1)
        # Without TLS, an old member names its group only to a pull. `check_old_east` has the other clients.
        refusal = run(*deploy, server=first, codes=(5,)).stderr
        require("has superseded" in refusal, f"a new machine does not refuse the former group: {refusal}")
        require_data((work / "dest/current/page").read_text() == "hotfix", "the machine has gone back")
        require_data(run("get", "flag", server=west, binary=old).stdout == "off", "the successor has lost its write")


def check_old_east(work: Path, old: Path) -> None:
    """A new client that has followed the survivor refuses an old member of the former group, which is not fenced."""
    with TwoSites(work) as sites:
        (east,) = sites.east
        east.stop()
        east.binary = old
        east.start()
        west = sites.add(sites.west, "--learner")
        sites.operate("put", "flag", "on")
        wait_until(lambda: sites.operate("verify", "--group", code=None).returncode == 0, 90, "equal roots")
        east.kill()
        west.force()
        sites.operate("put", "flag", "off")
        east.start()
        refusal = sites.operate("get", "flag", "--server", east.public, code=4).stderr
        require("has superseded" in refusal, f"a new client does not refuse the former group: {refusal}")
        require_data(sites.operate("get", "flag").stdout == "off", "a client with the token has gone back")
        sites.operate("put", "flag", "later")
        stored = sites.operate("get", "flag", "--server", west.public).stdout
        require_data(stored == "later", "an acknowledged write has not reached the successor")


def check_old_removed_member(work: Path, old: Path) -> None:
    """No key is barred while a member runs the former release. Once removed, it is barred, and learns to stop."""
    with TwoSites(work) as sites:
        (first,) = sites.east
        leaving, remaining = (sites.add(sites.west, "--learner") for _ in range(2))
        remaining.stop()
        remaining.binary = old
        remaining.start()
        sites.await_agreement()
        leaving.kill()
        warning = sites.operate("member", "remove", leaving.node).stderr
        require("cannot bar the key" in warning, f"the removal does not warn: {warning}")
        sites.await_agreement()

        remaining.stop()
        sites.operate("member", "remove", remaining.node)
        wait_until(lambda: not key_reads(first, remaining.setup), 60, "the bar")
        with BackgroundCommand(work, "serve", "--setup", remaining.setup, binary=old) as removed:
            require(removed.process.wait(60) == 5, "the removed member does not stop")
            require("was removed" in removed.stderr.read_text(), removed.stderr.read_text())
