"""Checks for `tools/bench mixed_versions`: the verbs and tokens, with another release in each role."""

import contextlib
import json
import os
import shutil
from pathlib import Path
from typing import Any
from unittest import mock

from background_command import BackgroundCommand
from deployed_machine import release
from file_trees import read_tree
from initialized_server import InitializedServer
from invited_member import InvitedMember, force_new_group
from local_files import write_tree
from retries import eventually
from streamdiff_tools import Server, free_port, require, require_data, run, wait_until
from token_group import admits, copy_setup, key_reads
from versions import mixed_group

BROKEN = 3


class Fleet(contextlib.ExitStack):
    """On each of two channels, one machine of each release. Their `--exec` fails for release `BROKEN`."""

    def __init__(self, work: Path, server: Any, *binaries: Path) -> None:
        super().__init__()
        self.work = work
        self.server = server
        self.binaries = binaries

    def ask(self, client: Path, *words: object, code: int = 0) -> Any:
        return json.loads(run(*words, "--json", server=self.server, binary=client, codes=(code,)).stdout)

    def publish(self, client: Path, number: int, *flags: str, code: int = 0) -> Any:
        source = write_tree(self.work / "source", release(number))
        return self.ask(client, "publish", source, "default", "--timeout=90s", *flags, code=code)

    def follow(self, channel: str) -> None:
        probe = f'--exec=! grep -qx {BROKEN} "$STREAMDIFF_TREE/number"'
        for index, binary in enumerate(self.binaries):
            name = f"{channel}-{index}"
            words = ("deploy", f"default:{channel}", self.work / name, "--name", name, probe)
            self.enter_context(BackgroundCommand(self.work, *words, server=self.server, binary=binary))
        run("rollout", "wait", channel, "--channel", channel, "--count=2", "--timeout=90s", server=self.server)

    def require_release(self, channel: str, number: int) -> None:
        for index in range(len(self.binaries)):
            tree = self.work / f"{channel}-{index}/current"
            require_data(read_tree(tree) == release(number), f"{tree} is not release {number}")

    def await_status(self, channel: str, state: str, version: int) -> None:
        """Waits until the clients of both releases show this for both machines."""

        def is_shown(client: Path) -> bool:
            machines = self.ask(client, "rollout", "status", "--all", "--channel", channel)["machines"]
            return [(each["state"], each["version"]) for each in machines] == [(state, version)] * 2

        wait_until(lambda: all(map(is_shown, self.binaries)), 90, f"{channel} to be {state} at v{version}", 0.3)


def _roll_out(work: Path, server: Any, publisher: Path, other: Path) -> None:
    with Fleet(work, server, publisher, other) as fleet:
        fleet.publish(publisher, 1)
        fleet.ask(other, "version", "tag", "v1", "canary")
        fleet.follow("stable")
        fleet.follow("canary")
        require(fleet.publish(publisher, 2, "--via=canary")["promoted"], "a good version was not promoted")
        fleet.require_release("stable", 2)

        failed = fleet.publish(publisher, BROKEN, "--via=canary", code=1)
        require(failed["promoted"] is False, f"a broken version was promoted: {failed}")
        fleet.await_status("canary", "failed", 2)
        fleet.await_status("stable", "current", 2)
        fleet.require_release("canary", 2)
        retried = fleet.ask(other, "rollout", "retry")
        require(retried["asked"]["count"] == 2, f"a canary cannot retry: {retried}")

        fleet.ask(other, "rollback", "default")
        fleet.require_release("stable", 1)
        again = run("rollback", "default", server=server, binary=publisher, codes=(5,))
        require("already rolled back" in again.stderr, f"the other release's rollback is unknown: {again.stderr}")

        fleet.publish(publisher, 4)
        fleet.require_release("stable", 4)
        fleet.ask(other, "rollback", "default", "--to=v2")
        fleet.require_release("stable", 2)
        roots = {fleet.ask(client, "status")["keyspaces"][0]["root"] for client in fleet.binaries}
        require_data(len(roots) == 1, f"the releases show different roots: {roots}")


def check_verbs(work: Path, serving: Path, client: Path) -> None:
    """Each release publishes and promotes once, and the other one rolls back."""
    for name, publisher, other in (("first", client, serving), ("second", serving, client)):
        (work / name).mkdir()
        with Server(work / name / "data", binary=serving) as server:
            _roll_out(work / name, server, publisher, other)


def check_marks(work: Path, serving: Path, old: Path, new: Path) -> None:
    """The new client keeps the last good version on either server, and its mark outlives a restart or an upgrade."""
    with Server(work / "data", binary=serving) as server, Fleet(work, server, old, new) as fleet:
        fleet.publish(old, 1)
        fleet.follow("stable")
        fleet.ask(old, "version", "keep", "1")
        fleet.publish(old, BROKEN, code=1)
        fleet.publish(new, 4)
        fleet.ask(new, "rollback", "default")
        fleet.require_release("stable", 1)
        run("rollback", "default", server=server, binary=old, codes=(5,))

        fleet.publish(new, BROKEN, "--allow=withdrawn", code=1)
        fleet.publish(new, 5)
        fleet.publish(old, 6)
        fleet.ask(new, "rollback", "default")
        fleet.require_release("stable", 5)
        require(fleet.ask(new, "promote", "default:stable", "wide")["promoted"], "stable was not promoted")
        fleet.ask(new, "status", "default")

        server.stop()
        server.binary = new
        server.start()
        fleet.ask(serving, "version", "untag", "stable", "--yes")
        tags = [tag for each in fleet.ask(old, "version", "log")["versions"] for tag in each["tags"]]
        require(tags == ["wide"], f"removing the channel has left {tags}")


def check_group(work: Path, majority: Path, minority: Path) -> None:
    """The only member of its release leads, and takes all reports. The others know the machines without it."""
    with mixed_group(work, [minority, majority, majority]) as group:
        leader, survivor, _ = group.replicas

        def status() -> Any:
            return json.loads(run("rollout", "status", "--all", "--json", server=survivor, binary=majority).stdout)

        eventually("transfer-leader", leader.number, server=group)
        eventually("verify", "--group", server=group)
        _roll_out(work, leader, majority, minority)
        wait_until(lambda: status()["complete"], 90, "a complete list", 1)
        leader.kill()
        group.leader()
        run("rollout", "forget", "canary-0", "canary-1", server=survivor, binary=minority)
        remaining = status()
        versions = {each["name"]: each["version"] for each in remaining["machines"]}
        require(remaining["complete"], f"two members do not suffice: {remaining}")
        require(versions == {"stable-0": 2, "stable-1": 2}, f"the copies of the reports are {versions}")


def check_tokens(work: Path, issuer: Path, other: Path) -> None:
    """One release writes the setup, the tokens and the login. The other uses them, and adds and revokes a token."""
    setup = f"--setup={work}/setup"
    server = Server(work / "setup/data", setup, binary=other)
    server.port = free_port()

    def issue(binary: Path, name: str, *words: str) -> str:
        path = work / f"{name}.token"
        path.touch(0o600)
        path.write_text(run(*words, setup, binary=binary).stdout)
        return f"--token-file={path}"

    def require_refusal(binary: Path, cause: str, *words: object) -> None:
        said = run(*words, binary=binary, codes=(5,)).stderr
        require(cause in said, f"{words} was refused for another cause than {cause!r}: {said}")

    operator = issue(issuer, "operator", "init", f"127.0.0.1:{server.port}")
    deploy = ("deploy", "site", work / "dest", "--once")
    with mock.patch.dict(os.environ, XDG_CONFIG_HOME=str(work / "config")), server:
        run("login", operator, binary=issuer)
        pipeline = issue(issuer, "pipeline", "invite", "site", "--publish")
        stolen = issue(issuer, "stolen", "invite", "site", "--name=stolen")
        machine = issue(other, "machine", "invite", "site")
        run("invite", "--revoke=stolen", setup, binary=other)
        run("init", "--renew", setup, binary=other)
        for number, (serving, client) in enumerate([(other, issuer), (issuer, other)], 1):
            server.stop()
            server.binary = serving
            server.start()
            run("publish", write_tree(work / "source", release(number)), "site", pipeline, binary=client)
            run(*deploy, machine, binary=client)
            require_data(read_tree(work / "dest/current") == release(number), f"DEST is not release {number}")
            require_refusal(client, "revoked", *deploy, stolen)
            require_refusal(client, "permission denied", "publish", work / "source", "site:other", machine)
            require_refusal(client, "permission denied", "compact", pipeline)
            run("compact", "--login", binary=client)
            listed = json.loads(run("invite", "--list", "--json", setup, binary=client).stdout)["tokens"]
            states = sorted(each["state"] for each in listed)
            require(states == ["revoked", "valid", "valid", "valid"], f"the tokens are {listed}")


def check_revocations(work: Path, old: Path) -> None:
    """Under either leader, grants and revocations reach members of both releases. So does that of a member's key."""
    with contextlib.ExitStack() as running:
        first = running.enter_context(InitializedServer(work))
        older, removed = (running.push(InvitedMember(work / name)) for name in ("older", "removed"))
        older.binary = old
        older.join(first.setup)
        removed.join(first.setup)
        for leader in (1, 2):
            wait_until(
                lambda node=leader: first.operate("transfer-leader", node, code=None).returncode == 0, 60, "a leader"
            )
            kept, stolen = first.invite("site"), first.invite("site", f"--name=stolen-{leader}")
            first.invite(f"--revoke=stolen-{leader}")
            for member in (first, older):
                require(admits(member, kept), f"{member.binary} lacks a grant under node {leader}")
                require(not admits(member, stolen), f"{member.binary} lacks a revocation under node {leader}")
        key = copy_setup(removed, work / "stolen")
        first.operate("member", "remove", 3)
        first.invite("--revoke=member-3")
        require(not key_reads(first, key) and not key_reads(older, key), "a member accepts a revoked key")


def check_later_setups(work: Path, old: Path) -> None:
    """The old release serves from the directories of `init --join` and `init --restore`."""
    with contextlib.ExitStack() as running:
        first = running.enter_context(InitializedServer(work))
        shutil.copytree(first.setup, work / "copy", ignore=shutil.ignore_patterns("data"))
        first.operate("put", "key", "value")
        (work / "later.token").write_text(first.invite("default")["token"])
        read = ("get", "key", f"--token-file={work}/later.token")
        member = running.push(InvitedMember(work / "member"))
        member.join(first.setup)
        first.operate("snapshot", "export", work / "backup.sdx")
        member.stop()
        member.binary = old
        member.start()
        require_data("value" in run(*read, server=member, binary=old).stdout, "the member lacks the key")
    setup = f"--setup={work}/restored"
    run("init", "--restore", work / "backup.sdx", work / "copy", setup)
    with Server(work / "restored/data", setup, binary=old) as restored:
        require_data("value" in run(*read, server=restored, binary=old).stdout, "the restore lacks the key")


def check_lost_hosts(work: Path, old: Path) -> None:
    """The old release waits on an emptied first host, and finds and serves a forced survivor."""
    page = work / "dest/current/page"
    with contextlib.ExitStack() as running:
        first = running.enter_context(InitializedServer(work))
        (work / "site.token").write_text(first.invite("site")["token"])
        member = running.push(InvitedMember(work / "member"))
        member.join(first.setup)
        words = ("deploy", "site", work / "dest", f"--token-file={work}/site.token")
        machine = running.enter_context(BackgroundCommand(work, *words, binary=old))

        def ship(text: str) -> None:
            first.operate("publish", write_tree(work / text, {"page": text.encode()}), "site", "--no-wait")
            machine.wait_until(lambda: page.exists() and page.read_text() == text, text)

        ship("grown")
        first.kill()
        shutil.rmtree(first.data_dir)
        first.binary = old
        first.start()
        require("member 1 waits" in first.log_text(), "the emptied first host serves")
        member.stop()
        force_new_group(member)
        ship("forced")
        member.stop()
        member.binary = old
        member.start()
        ship("downgraded")
