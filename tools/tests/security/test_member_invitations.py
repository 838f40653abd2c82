"""`invite --member` and `init --join`."""

import contextlib
import json
import os
import shutil
import tarfile

import pytest

from background_command import BackgroundCommand
from initialized_server import InitializedServer, command
from invited_member import InvitedMember
from private_host import private_host
from recordings import certificate_date
from retries import eventually
from streamdiff_tools import ROOT, Server, wait_until


def roles_of_members(first, asked):
    listed = json.loads(first.operate("member", "list", "--json", "--server", asked.address).stdout)
    return {each["address"]: each["role"] for each in listed["members"]}


def test_a_group_grows_renews_replaces_its_first_host_and_is_restored(tmp_path):
    with contextlib.ExitStack() as running:
        first = running.enter_context(InitializedServer(tmp_path))
        first.operate("put", "key", "value")
        with (first.setup / "roles.conf").open("a") as roles:
            roles.write("deny = mallory\n")
        second, third, fourth = (running.push(InvitedMember(tmp_path / name)) for name in "bcd")
        assert "a group of two" in second.join(first.setup)
        assert "one of 3 voters" in third.join(first.setup)
        assert roles_of_members(first, third) == {each.address: "voter" for each in (first, second, third)}
        assert "deny = mallory" in (third.setup / "roles.conf").read_text()
        assert not (third.setup / "ca.key").exists() and (third.setup / "node.key").stat().st_mode & 0o777 == 0o600

        assert "invite --member" in command("init", "--renew", "--setup", third.setup, code=5).stderr
        line = first.invite("--member", third.address)
        assert "renewed" in third.accept(line["token"]).stdout
        wait_until(lambda: line["name"] in third.log_text(), 60, "the new certificate")
        assert "has joined already" in fourth.accept(line["token"], code=5).stderr and not fourth.setup.exists()
        assert "the line is for" in second.accept(line["token"], code=5).stderr
        assert "permission denied" in command("member", "remove", 2, STREAMDIFF_TOKEN=line["token"], code=5).stderr

        first.kill()
        shutil.copy(first.setup / "ca.key", second.setup)
        (tmp_path / "operator.token").write_text(first.operator)
        operator = f"--token-file={tmp_path}/operator.token"
        eventually("member", "remove", 1, operator, server=second)
        assert "member 4" in fourth.join(second.setup)
        assert roles_of_members(first, fourth) == {each.address: "voter" for each in (second, third, fourth)}
        eventually("snapshot", "export", tmp_path / "group.sdx", operator, server=fourth)

    shutil.rmtree(second.data_dir)
    command("init", "--restore", tmp_path / "group.sdx", "--setup", second.setup)
    with second:
        assert first.operate("get", "key", "--server", second.address).stdout.strip() == "value"
        assert roles_of_members(first, second) == {second.address: "voter"}


def test_interrupted_invitations_continue_and_a_lost_disk_is_replaced(tmp_path):
    with contextlib.ExitStack() as running:
        first = running.enter_context(InitializedServer(tmp_path))
        members = [running.push(InvitedMember(tmp_path / name)) for name in "bc"]
        lines = []
        for member in members:
            with member.invitation(first.setup) as interrupted:
                lines += interrupted.lines()
        assert [line["node_id"] for line in lines] == [2, 3]
        assert roles_of_members(first, first) == {first.address: "voter"}
        for member, line in zip(members, lines, strict=True):
            member.accept(line["token"])
            (member.setup / "server.conf").unlink()
            member.accept(line["token"])
            member.start()
            member.accept(line["token"])
            assert first.invite("--member", member.address)["node_id"] == line["node_id"]

        lost = members[1]
        lost.kill()
        shutil.rmtree(lost.data_dir)
        assert "member remove 3" in lost.accept(lines[1]["token"], code=5).stderr
        first.operate("member", "remove", 3)
        assert "one of 3 voters" in lost.join(first.setup)


def test_a_mistake_changes_nothing(tmp_path):
    member = InvitedMember(tmp_path / "member")
    other = InitializedServer(tmp_path / "other")
    with InitializedServer(tmp_path) as first:
        for host, cause, code in [(first.address, "is this server", 5), ("*.example.com", "not a DNS name", 64)]:
            assert cause in command("invite", "--member", host, "--setup", first.setup, code=code).stderr
        with member.invitation(first.setup) as invite:
            line = invite.lines()[0]["token"]
        assert "a client's token" in member.accept(first.operator, code=5).stderr
        assert "incomplete" in member.accept(line[:500], code=5).stderr
        assert "another CA" in command("init", "--join", "--setup", other.setup, stdin=line, code=5).stderr
        assert "init --join" in command("login", stdin=line, code=5, XDG_CONFIG_HOME=tmp_path).stderr
    assert "no member has sent its roles" in member.accept(line, code=4).stderr
    assert not member.setup.exists()


def test_a_stored_invitation_and_member_of_format_1_still_work(tmp_path, monkeypatch):
    for name, value in certificate_date(tmp_path, 2030).items():
        monkeypatch.setenv(name, value)
    with tarfile.open(ROOT / "Tests/Fixtures/member-1/setups.tar.xz") as archive:
        archive.extractall(tmp_path)
    # The fixture has no data, without which the first host would wait for its group.
    Server(tmp_path / "first-data").start().stop()
    first = Server(tmp_path / "first-data", f"--setup={tmp_path}/first")
    with first, Server(tmp_path / "second-data", f"--setup={tmp_path}/second") as second:
        command("status", "--token-file", tmp_path / "line", "--server", first.address)
        operator = ("--token-file", tmp_path / "operator.token", "--server", first.address)
        words = ("invite", "--member=127.0.0.1:1", "--json", "--setup", tmp_path / "first")
        with BackgroundCommand(tmp_path, *words, server=first) as invite:
            invite.wait_until(invite.lines, "the line")
            assert invite.lines()[0]["node_id"] == 3
        command("member", "add", f"2={second.address}", "--promote", *operator)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_joins_through_a_pipe_and_gets_a_service():
    script = """
        set -ex -o pipefail
        streamdiff init 127.0.0.1:7401 --setup first > operator.token
        streamdiff serve --setup first &> first.log &
        streamdiff status --wait --token-file operator.token
        streamdiff invite --member 127.0.0.1 --setup first | streamdiff init --join
        streamdiff invite --member 127.0.0.1 --setup first | streamdiff init --join
        stat -c %U:%G:%a /etc/streamdiff/node.key /var/lib/streamdiff
    """
    with private_host("member", "") as host:
        done = host.run(script)
    assert done.returncode == 0, done.stdout
    for text in ("one of 2 voters", "renewed the certificate", "root:streamdiff:640\nstreamdiff:streamdiff:700"):
        assert text in done.stdout
