"""A server from a release's `init`, which `invite --member` and `init --join` have grown into a group of three.

Its tokens are from before the growth, so they name only the first host. Its programs believe that it is 2010.
"""

import contextlib
import json
import os
import re
from unittest import mock

from file_trees import read_tree
from initialized_server import command
from invited_member import InvitedMember
from local_files import write_tree
from recordings import PORTS, certificate_date, pack, recorded_ports
from retries import eventually
from streamdiff_tools import wait_until

ARCHIVE = "growth.tar.xz"
NAMES = ["first", "second", "third"]


@contextlib.contextmanager
def hosts(work):
    """Yields the three members, which have not started yet."""
    variables = certificate_date(work, 2010) | {"XDG_STATE_HOME": str(work / "state"), "STREAMDIFF_LOG_PREFILL": "off"}
    with recorded_ports(), mock.patch.dict(os.environ, variables), contextlib.ExitStack() as running:
        members = [running.push(InvitedMember(work / name)) for name in NAMES]
        for member, port in zip(members, PORTS, strict=True):
            member.port = port
        yield members


def token(work, name):
    return f"--token-file={work}/{name}.token"


def deploy(work):
    eventually("deploy", "site", work / "dest", "--once", token(work, "machine"))
    return read_tree(work / "dest/current")


def record(folder, work):
    """The token `stolen` is revoked, and the machine has learned the members' addresses."""
    with hosts(work) as (first, *others):

        def issue(name, *words):
            (work / f"{name}.token").touch(0o600)
            (work / f"{name}.token").write_text(command(*words, "--setup", first.setup).stdout)

        issue("operator", "init", f"127.0.0.1:{first.port}")
        first.start()
        for name in ("machine", "stolen"):
            issue(name, "invite", "site", f"--name={name}")
        for member in others:
            member.join(first.setup)
        command("invite", "--revoke=stolen", "--setup", first.setup)
        command("publish", write_tree(work / "site", {"page": b"one"}), "site", "--no-wait", token(work, "operator"))

        def knows_the_members():
            deploy(work)
            return any(str(PORTS[2]) in path.read_text() for path in work.glob("state/**/*.list"))

        wait_until(knows_the_members, 90, "the members' addresses")
        for member in (*others, first):
            assert member.stop() == 0
    # Reports age by the real clock.
    for path in [*work.glob("*/data/rollout-*"), *work.glob("*/data.log")]:
        path.unlink()
    pack(folder / ARCHIVE, work, *NAMES, "state", "dest", *(path.name for path in work.glob("*.token")))


def move_setups(work):
    """Points each setup to its data directory where it has been unpacked."""
    for settings in work.glob("*/server.conf"):
        moved = f'data-dir = "{settings.parent}/data"'
        settings.write_text(re.sub("^data-dir = .*", moved, settings.read_text(), flags=re.MULTILINE))


def grown_group(work):
    move_setups(work)
    operator = token(work, "operator")
    with hosts(work) as (first, second, third):
        second.start()
        third.start()
        eventually("publish", write_tree(work / "site", {"page": b"two"}), "site", "--no-wait", operator, server=second)
        assert deploy(work) == {"page": b"two"}, "the machine needs the first host"
        stolen = (token(work, "stolen"), "--server", third.address)
        assert "revoked" in command("deploy", "site", work / "copy", "--once", *stolen, code=5).stderr

        first.start()
        eventually("verify", "--group", operator)
        with contextlib.ExitStack() as running:
            fourth = running.push(InvitedMember(work / "fourth"))
            assert "member 4" in fourth.join(first.setup)
            listed = json.loads(command("member", "list", "--json", operator).stdout)["members"]
        assert [each["role"] for each in listed] == ["voter"] * 4


PARTS = [grown_group]
