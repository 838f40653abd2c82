"""The host that `init` has set up is a member like the others, once it has grown into a group."""

import contextlib
import json
import shutil

import pytest

from background_command import BackgroundCommand
from initialized_server import InitializedServer, command
from invited_member import InvitedMember
from streamdiff_tools import ROOT, free_port
from token_group import copy_setup


@pytest.fixture
def running(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with contextlib.ExitStack() as stack:
        yield stack


def lose_disk(server):
    server.kill()
    shutil.rmtree(server.data_dir)


@pytest.mark.main_rows("recorded")
@pytest.mark.parametrize("growth", ["recorded", "inferred"])
def test_an_emptied_first_host_is_not_restored_but_added_again(running, tmp_path, growth):
    first = running.enter_context(InitializedServer(tmp_path))
    early = copy_setup(first, tmp_path / "early")
    first.operate("put", "key", "value")
    second, third = (running.push(InvitedMember(tmp_path / name)) for name in ("second", "third"))
    assert "fresh CI runner" in second.join(first.setup)
    assert "fresh CI runner" not in third.join(first.setup)
    settings = [line for line in (first.setup / "member.conf").read_text().splitlines() if line[0] != "#"]
    recorded = (ROOT / "Tests/Fixtures/member-2/member.conf").read_text()
    assert settings == recorded.format(second=second.address, third=third.address).splitlines()
    if growth == "inferred":
        (first.setup / "member.conf").unlink()
    backup = tmp_path / "backup.sdx"
    first.operate("snapshot", "export", backup)
    copy = copy_setup(first, tmp_path / "copy")
    lose_disk(first)
    first.operate("member", "remove", 1)

    def restore(*arguments, code, state="elsewhere"):
        return command("init", "--restore", backup, *arguments, code=code, XDG_STATE_HOME=tmp_path / state).stderr

    assert "init --join" in restore("--setup", first.setup, code=5)
    assert "init --join" in restore(copy, "--setup", tmp_path / "new", code=5)
    # This copy is older than the group, and the operator's commands have saved its addresses.
    assert "init --join" in restore(early, "--setup", tmp_path / "new", code=5, state="state")
    # A new host has neither, but the backup names the members.
    assert "init --join" in restore(early, "--setup", tmp_path / "new", code=5)
    assert "init --join" in restore(early / "ca.key", "--address", first.address, "--setup", tmp_path / "new", code=5)
    assert not first.data_dir.exists() and not (tmp_path / "new").exists()
    drill = ("--setup", tmp_path / "drill", f"--address=127.0.0.1:{free_port()}")
    assert "still has a quorum" in restore(copy, *drill, code=0)

    first.start()
    assert "member 1 waits" in first.log_text()
    assert first.invite("site")["replicated"]
    words = ("invite", "--member", first.address, "--json", "--setup", first.setup)
    with BackgroundCommand(tmp_path, *words) as invite:
        assert invite.process.wait(120) == 0, invite.stderr.read_text()
        assert invite.lines()[0]["node_id"] == 1
    members = json.loads(first.operate("member", "list", "--json").stdout)["members"]
    assert [each["role"] for each in members] == ["voter"] * 3

    lose_disk(third)
    assert "init --join" in restore("--setup", third.setup, code=5)

    first.operate("member", "remove", 3)
    assert "on record" not in command("invite", "--revoke", "member-3", "--setup", first.setup).stderr
    assert "no key of member-9 is on record" in command("invite", "--revoke", "member-9", "--setup", first.setup).stderr
    third.start()
    with third.invitation(first.setup) as invite:
        invite.wait_until(lambda: "still uses a revoked key" in invite.stderr.read_text(), "the advice")
        third.kill()
        third.accept(invite.lines()[0]["token"])
        third.start()
        assert invite.process.wait(120) == 0, invite.stderr.read_text()


def test_an_invitation_that_nobody_used_names_the_ways_out(running, tmp_path):
    first = running.enter_context(InitializedServer(tmp_path))
    first.operate("put", "key", "value")
    first.operate("snapshot", "export", tmp_path / "backup.sdx")
    with InvitedMember(tmp_path / "absent").invitation(first.setup):
        pass
    lose_disk(first)
    first.start()
    assert "member 1 waits" in first.log_text() and "`streamdiff init --empty`" in first.log_text()

    first.stop()
    invitations = shutil.copytree(first.setup / "invitations", tmp_path / "invitations")
    command("init", "--empty", "--setup", first.setup)
    first.start()
    first.operate("put", "key", "other")

    lose_disk(first)
    invitations.rename(first.setup / "invitations")
    command("init", "--restore", tmp_path / "backup.sdx", "--setup", first.setup)
    assert not (first.setup / "invitations").exists()
    first.start()
    assert first.operate("get", "key").stdout.strip() == "value"
