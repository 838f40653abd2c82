"""A group knows its tokens, and its machines outlive its servers. TokenLedgerTests has the decisions."""

import contextlib
import json
import shutil
import tarfile

import pytest

from background_command import BackgroundCommand
from initialized_server import InitializedServer, command
from invited_member import InvitedMember, force_new_group
from local_files import write_tree
from recordings import certificate_date
from streamdiff_tools import ROOT, Server, wait_until
from token_group import RESERVED, admits, copy_setup, forged, record_file, stored_records


@pytest.fixture
def running(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def first(running, tmp_path):
    return running.enter_context(InitializedServer(tmp_path))


def joined(running, first, name):
    member = running.push(InvitedMember(first.setup.parent / name))
    member.join(first.setup)
    return member


def deploying(running, dest, invited):
    token = dest.with_suffix(".token")
    token.write_text(invited["token"])
    words = ["deploy", "site", dest, "--token-file", token, "--name=web", "--interval=1s"]
    return running.enter_context(BackgroundCommand(dest.parent, *words))


def test_an_untouched_machine_outlives_growth_a_loss_a_renewal_and_a_restore(running, first, tmp_path):
    page = tmp_path / "web/current/page"
    copy = copy_setup(first, tmp_path / "copy")

    def release(text):
        first.operate("publish", write_tree(tmp_path / "site", {"page": text.encode()}), "site", "--no-wait")
        machine.wait_until(lambda: page.exists() and page.read_text() == text, text)

    machine = deploying(running, tmp_path / "web", first.invite("site"))
    release("alone")
    second, third = joined(running, first, "second"), joined(running, first, "third")
    leaked = first.invite("site", "--publish", "--name=leaked")
    assert admits(third, leaked)
    first.invite("--revoke=leaked")
    release("in a group")

    first.kill()
    shutil.rmtree(first.data_dir)
    first.start()
    assert "member 1 waits" in first.log_text()
    first.operate("member", "remove", 1)
    release("beside the emptied first server")

    first.kill()
    shutil.rmtree(first.setup)
    release("without the first server")
    assert not admits(second, leaked) and not admits(third, leaked)

    shutil.copy(copy / "ca.key", second.setup)
    certificate = (second.setup / "node.crt").read_bytes()
    command("init", "--renew", "--setup", second.setup)
    assert (second.setup / "node.crt").read_bytes() != certificate
    second.stop()
    second.start()
    release("after a renewal")

    second.kill()
    third.stop()
    force_new_group(third)
    release("after a forced group")

    first.operate("snapshot", "export", tmp_path / "backup.sdx")
    third.kill()
    said = command("init", "--restore", tmp_path / "backup.sdx", copy, "--setup", first.setup).stderr
    assert "revocations" in said and "may be lost" in said
    first.start()
    release("after a restore")
    assert not admits(first, leaked)


def test_the_first_host_revokes_and_issues_tokens_while_its_server_is_down(running, first, tmp_path):
    second, third = joined(running, first, "second"), joined(running, first, "third")
    leaked = first.invite("site", "--publish", "--name=leaked")
    first.kill()
    said = command("invite", "--revoke=leaked", "--setup", first.setup, code=2).stderr
    assert "all members that answer obey it" in said and "not replicated" not in said
    assert not admits(second, leaked) and not admits(third, leaked)
    issued = json.loads(command("invite", "site", "--publish", "--json", "--setup", first.setup, code=2).stdout)
    (tmp_path / "ci.token").write_text(issued["token"])
    command("publish", write_tree(tmp_path / "site", {"page": b"one"}), "site", "--token-file", tmp_path / "ci.token")


def test_forged_replayed_and_deleted_records_grant_nothing(running, first, tmp_path):
    second = joined(running, first, "second")
    kept, stolen = first.invite("site"), first.invite("site", "--name=stolen")
    earlier = stored_records(first)
    first.invite("--revoke=stolen")
    assert "tokens" not in first.operate("health", code=None).stdout

    first.operate("drop", RESERVED, "--yes")
    wait_until(lambda: not admits(second, kept), 60, "the loss of the grant")
    assert "in its tokens" in first.operate("health", code=1).stdout
    key = next(key for key in earlier if kept["name"] in key)
    replay = record_file(tmp_path / "replay.ndjson", earlier | {key: forged(earlier[key]), "token/junk": b"\xff"})
    # The leader puts the revocation back, perhaps while this push still verifies its result.
    first.operate("push", replay, "--keyspace", RESERVED, "--delete-anyway", code=None)
    wait_until(lambda: "no trusted CA has signed" in second.log_text(), 60, "the forgery in the log")
    assert not admits(second, kept) and not admits(second, stolen)
    wait_until(lambda: f"token/{stolen['name']}/revoked" in stored_records(first), 60, "the revocation to return")
    assert first.invite("--check", kept["name"])["replicated"]

    command("certs", "client", first.setup, "bob", "--role=writer")
    writer = [
        f"--tls-{kind}={first.setup}/{name}"
        for kind, name in [("cert", "bob.crt"), ("key", "bob.key"), ("ca", "ca.crt")]
    ]
    denied = command("delete", key, "--keyspace", RESERVED, "--server", first.address, *writer, code=5)
    assert "needs the role operator" in denied.stderr

    second.kill()
    late = first.invite("site", code=2)
    assert not late["replicated"] and admits(first, late)
    second.start()
    assert admits(second, kept) and not admits(second, stolen)
    first.operate("put", "key", "needs a leader")
    assert first.invite("--check", late["name"])["replicated"] and admits(second, late)


def test_namesakes_count_apart_and_a_machine_with_a_new_token_once(running, first, tmp_path):
    def states():
        machines = json.loads(first.operate("rollout", "status", "--keyspace=site", "--json").stdout)["machines"]
        return {each["identity"]: each["state"] for each in machines}

    first.operate("publish", write_tree(tmp_path / "site", {"page": b"one"}), "site")
    tokens = [first.invite("site") for _ in range(3)]
    dead, old, new = (each["name"] for each in tokens)
    machines = [deploying(running, tmp_path / name, token) for name, token in zip("ab", tokens, strict=False)]
    wait_until(lambda: states() == {dead: "current", old: "current"}, 90, "both machines", pause=0.2)
    wait_until(lambda: len(list(tmp_path.glob("?/.*/machine"))) == 2, 60, "the saved ids")
    for machine in machines:
        machine.process.kill()
    deploying(running, tmp_path / "b", tokens[2])
    wait_until(lambda: states() == {dead: "silent", new: "current"}, 90, "the new token", pause=0.2)


def test_stored_records_of_format_1_still_grant_and_revoke(tmp_path, monkeypatch):
    """The setup is older than both tokens. The state has their grants, and only the member's file the revocation."""
    for name, value in certificate_date(tmp_path, 2030).items():
        monkeypatch.setenv(name, value)
    with tarfile.open(ROOT / "Tests/Fixtures/token-records-1/server.tar.xz") as archive:
        archive.extractall(tmp_path)
    valid, revoked = ({"token": (tmp_path / f"{name}.token").read_text()} for name in ["valid", "revoked"])
    with Server(tmp_path / "data", "--setup", str(tmp_path / "setup")) as server:
        assert admits(server, valid) and not admits(server, revoked)
        (tmp_path / "setup/server.conf").unlink()

        def listed():
            words = ["invite", "--list", "--json", "--setup", tmp_path / "setup", "--server", server.address]
            return {each["label"]: each["state"] for each in json.loads(command(*words).stdout)["tokens"]}

        wait_until(lambda: listed() == {"admin": "expired", "revoked": "revoked", "valid": "valid"}, 60, "the list")
