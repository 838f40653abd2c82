"""The verified name in the writer of versions, moves and running pushes."""

import random

import grpc
import pytest

from background_command import held_command
from certificates import Authority
from local_files import write_tree
from mirrors import mirror_command
from raw_http2 import field
from replica_group import Group
from streamdiff_tools import run, run_json


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("certs"))
    authority.node()
    authority.client("alice")
    authority.client("bob")
    return authority


@pytest.fixture(scope="module")
def secured(tmp_path_factory, authority):
    """A group that also accepts cleartext."""
    with Group(tmp_path_factory.mktemp("group"), arguments=[*authority["node"].flags, "--tls", "optional"]) as group:
        group.leader()
        yield group


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_KEYSPACE", tmp_path.name)
    return write_tree(tmp_path / "site", {"page": b"1"})


def writers(server):
    return [each["writer"] for each in run_json("version", "log", server=server)["versions"]]


@pytest.mark.main_rows("leader", "relay")
@pytest.mark.parametrize("route", ["leader", "follower", "relay"])
def test_every_change_records_the_name_of_its_certificate(request, secured, authority, site, route):
    member = secured.leader() if route == "leader" else secured.followers()[0]

    def command(name, *arguments):
        if route != "relay":
            return run(*arguments, *authority[name].flags, server=member)
        outside = request.getfixturevalue("outside")
        with outside.route_to(member.address) as door:
            return outside(run, *arguments, *authority[name].flags, server=door)

    keyspace = site.parent.name
    command("alice", "publish", site, keyspace, "--no-wait")
    (site / "page").write_text("2")
    command("bob", "push", site)
    command("bob", "version", "tag", "v2", "stable", "--move")
    command("alice", "rollback", keyspace, "--no-wait")
    moves = [each["writer"] for each in run_json("version", "moves", "stable", server=secured)["moves"]]
    command("alice", "version", "untag", "stable", "--yes")
    command("alice", "version", "revert", "v1")
    for texts in (writers(secured), moves):
        assert [text.split()[0] for text in texts] == ["<alice>", "<bob>", "<alice>"]
    logged = secured.leader().log_text()
    assert f"request by alice from 127.0.0.1: version tag v1 stable --move --keyspace {keyspace}" in logged
    assert "by bob from 127.0.0.1: push" not in logged


def test_a_client_cannot_claim_a_verified_name(secured, authority, site):
    for content in "12":
        (site / "page").write_text(content)
        run("push", site, "--atomic", server=secured)
    relay = (("streamdiff-redirect", "yes"), ("streamdiff-relay", "yes"))
    claim = field(1, site.parent.name.encode()) + field(9, "<alice>\r\uff1c".encode() + b"x" * 200)
    for member in (secured.leader(), secured.followers()[0]):
        for version, prefix, channel in [
            (b"v1", "", grpc.insecure_channel(member.address, [("grpc.enable_http_proxy", 0)])),
            (b"v2", "<bob> ", authority["bob"].channel(member.address)),
        ]:
            with channel:
                revert = channel.unary_stream("/streamdiff.v1.Versions/Revert")
                list(revert(claim + field(2, version), metadata=relay, timeout=60))
            assert writers(secured)[0] == f"{prefix}?alice?????".ljust(128, "x")


@pytest.mark.main_rows("flags1")
@pytest.mark.parametrize("flags", [[], ["--atomic"]])
def test_a_waiting_push_learns_who_writes(tmp_path, secured, authority, site, flags):
    (site / "large").write_bytes(random.Random(1).randbytes(2 << 20))
    push = ("push", site, *flags, *authority["alice"].flags)
    with held_command(tmp_path, *push, server=secured.leader(), after=1 << 19):
        assert "written by <alice> " in run("push", site, *flags, "--wait=0s", server=secured, codes=(1,)).stderr


def test_a_mirror_is_named_and_still_recognized(server, secured, authority, site):
    run("push", site, server=server)
    flags = [flag.replace("--tls", "--to-tls") for flag in authority["bob"].flags]
    run(*mirror_command(server, secured, "--atomic", "--keyspace", site.parent.name, *flags))
    (writer,) = writers(secured)
    assert writer.startswith("mirror of group ") and writer.endswith(" <bob>")
