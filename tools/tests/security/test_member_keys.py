"""Members' keys are listed and revoked like tokens, and `invite` says when it cannot know all of them."""

import contextlib
import json
import shutil
import tarfile

import pytest

from background_command import BackgroundCommand
from initialized_server import InitializedServer, command
from invited_member import InvitedMember
from streamdiff_tools import ROOT, Server, wait_until
from token_group import admits, copy_setup, key_reads, listed_keys, stored_records


@pytest.fixture
def running(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with contextlib.ExitStack() as stack:
        yield stack


def joined(running, issuer, name):
    member = running.push(InvitedMember(issuer.setup.parent / name))
    member.join(issuer.setup)
    return member


def invite(setup, *arguments, code=0):
    return command("invite", *arguments, "--setup", setup, code=code)


def test_a_removed_member_loses_all_its_keys_and_its_host_can_return(running, tmp_path):
    first = running.enter_context(InitializedServer(tmp_path))
    second = joined(running, first, "second")
    spare = first.invite("--member", second.address)
    keys = listed_keys(first.setup)
    (used,) = set(keys) - {"node", spare["name"]}
    assert keys == {"node": "in use", used: "in use", spare["name"]: "valid"}
    for name in ("node", "member-1", used, "member-2", "member-2-*"):
        assert "is a member and uses the key" in invite(first.setup, "--revoke", name, code=5).stderr
    assert admits(second, spare)
    first.invite("--revoke", spare["name"])
    assert not admits(second, spare) and key_reads(first, second.setup)

    # The group bars only keys that it has seen, and nobody has used this line.
    unused = tmp_path / "unused.token"
    unused.write_text(first.invite("--member", second.address)["token"])
    first.operate("member", "remove", 2)
    second.process.wait(60)
    with BackgroundCommand(tmp_path, "watch", "--json", "--token-file", unused, server=first) as watch:
        watch.wait_until(lambda: first.operate("put", "key", "value") and watch.lines(), "a change", pause=0.2)
        first.invite("--revoke", "member-2")
        assert watch.process.wait(60) == 5
    assert not key_reads(first, second.setup)
    assert listed_keys(first.setup)[used] == "revoked"

    shutil.rmtree(second.setup / "data")
    assert "member 3 " in second.join(first.setup)
    first.operate("put", "key", "needs both members")


def test_invite_on_a_follower_leaves_out_a_member_that_was_just_removed(running, tmp_path):
    first = InitializedServer(tmp_path)
    # A follower learns from the next heartbeat that the removal is committed.
    first.arguments += ("--heartbeat=600ms", "--election=3s")
    running.enter_context(first)
    second, third = joined(running, first, "second"), joined(running, first, "third")
    shutil.copy(first.setup / "ca.key", second.setup)
    third.kill()
    first.operate("member", "remove", 3)
    assert json.loads(invite(second.setup, "site", "--json").stdout)["lacking"] == []


@pytest.mark.exhaustive
def test_another_host_revokes_the_first_and_a_restore_keeps_that(running, tmp_path):
    first = running.enter_context(InitializedServer(tmp_path))
    second, third = joined(running, first, "second"), joined(running, first, "third")
    original = copy_setup(first, tmp_path / "original")
    command("init", "--renew", "--setup", first.setup)
    first.kill()
    shutil.copy(first.setup / "ca.key", second.setup)
    second_host = ("--setup", second.setup)
    assert "does not answer" in command("invite", "--revoke=member-1", *second_host, code=5).stderr
    first.operate("member", "remove", 1, "--server", second.address)
    command("invite", "--revoke=member-1", "--server", f"{second.address},{third.address}", *second_host)
    assert not key_reads(third, original) and not key_reads(third, first.setup)

    first.operate("snapshot", "export", tmp_path / "backup.sdx", "--server", second.address)
    second.kill()
    third.kill()
    restored = tmp_path / "restored"
    command("init", "--restore", tmp_path / "backup.sdx", original, "--setup", restored)
    with Server(restored / "data", environment={"STREAMDIFF_SETUP": restored}) as server:
        assert key_reads(server, restored) and not key_reads(server, original)


@pytest.mark.exhaustive
def test_an_emptied_first_host_revokes_its_own_key_in_the_group(running, tmp_path):
    first = running.enter_context(InitializedServer(tmp_path))
    second = joined(running, first, "second")
    first.operate("member", "remove", 1, "--server", f"{first.address},{second.address}")
    first.kill()
    shutil.rmtree(first.setup / "data")
    first.start()
    assert first.invite("--revoke=member-1")["lacking"] == []
    assert not key_reads(second, first.setup)


def test_early_tokens_reach_a_backup_and_the_key_of_a_lost_host_can_be_revoked(tmp_path):
    server = InitializedServer(tmp_path)
    early, stolen = server.invite("site"), server.invite("site", "--name=stolen")
    server.invite("--revoke=stolen")
    assert server.invite("--list")["complete"]
    with server:
        wait_until(lambda: any(early["name"] in key for key in stored_records(server)), 60, "the stored grant")
        server.operate("snapshot", "export", tmp_path / "backup.sdx")
    lost = server.setup.rename(tmp_path / "lost")
    backup = (tmp_path / "backup.sdx", lost / "ca.key", "--address", server.address)
    command("init", "--restore", *backup, "--setup", server.setup)
    with server:
        assert admits(server, early) and not admits(server, stolen) and key_reads(server, lost)
        server.invite("--revoke=node")
        assert not key_reads(server, lost) and key_reads(server, server.setup)
        assert sorted(listed_keys(server.setup).values()) == ["in use", "revoked"]


def test_without_its_server_a_list_warns_and_a_label_is_refused(tmp_path):
    with InitializedServer(tmp_path) as server:
        older = server.invite("site", "--name=web")
        copy = copy_setup(server, tmp_path / "copy")
        newer = server.invite("site", "--name=web")
        assert not invite(copy, "--list").stderr
    assert "the list may lack" in invite(copy, "--list").stderr
    assert older["name"] in invite(copy, "--revoke=web", code=4).stderr
    assert "nothing was revoked" in invite(copy, "--revoke=node", code=4).stderr
    invite(copy, "--revoke", newer["name"], code=4)
    denied = [line for line in (copy / "roles.conf").read_text().splitlines() if line.startswith("deny")]
    assert denied == [f"deny = CN={newer['name']}"]


@pytest.mark.exhaustive
def test_without_a_leader_the_list_warns_and_only_a_full_name_is_revoked(running, tmp_path):
    first = running.enter_context(InitializedServer(tmp_path))
    older = first.invite("site", "--name=web")
    second = joined(running, first, "second")
    shutil.copy(first.setup / "ca.key", second.setup)
    newer = json.loads(invite(second.setup, "site", "--name=web", "--json").stdout)
    assert len(first.invite("--list")["tokens"]) == 3
    second.kill()

    listed = invite(first.setup, "--list", "--json")
    assert "the list may lack" in listed.stderr and newer["name"] not in listed.stdout
    assert not json.loads(listed.stdout)["complete"]
    assert older["name"] in invite(first.setup, "--revoke=web", code=4).stderr
    assert first.invite("--revoke", newer["name"], code=2)["revoked"]
    assert admits(first, older) and not admits(first, newer)


def test_stored_records_of_keys_still_list_and_revoke(tmp_path):
    """Only `tokens/records` knows the keys and their revocation."""
    with tarfile.open(ROOT / "Tests/Fixtures/key-records-1/setup.tar.xz") as archive:
        archive.extractall(tmp_path)
    keys = json.loads(invite(tmp_path / "setup", "--list", "--json").stdout)["keys"]
    assert [(key["label"], key["state"] == "revoked", key["issued"] is None) for key in keys] == [
        ("member-1", False, False),
        ("member-2", True, True),
        ("member-2", True, False),
    ]
