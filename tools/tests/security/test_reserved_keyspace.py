"""Listings skip the keyspace of the tokens, and backups of the whole server keep it."""

import json

import pytest

from initialized_server import InitializedServer, command
from streamdiff_tools import Server

RESERVED = "_streamdiff.access"


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    work = tmp_path_factory.mktemp("reserved")
    with InitializedServer(work) as server:
        server.invite("site")
        (work / "index.html").write_text("hello")
        server.operate("publish", work / "index.html", "site")
        server.records = server.operate("scan", "--keyspace", RESERVED).stdout
        assert "token/" in server.records
        yield server


def without_reserved(done):
    assert "site" in done.stdout + done.stderr and RESERVED not in done.stdout + done.stderr
    return done


def check_restore(host, data, *arguments):
    said = without_reserved(command(*arguments, "--data-dir", data, "--versions")).stderr
    assert "revocations since this backup may be lost" in said and "invite --revoke" in said
    without_reserved(command("check", "--data-dir", data))
    with Server(data) as restored:
        flags = ["--keyspace", RESERVED, "--server", restored.address]
        assert command("scan", *flags).stdout == host.records
        # A versioned keyspace would refuse this.
        command("put", "key", "value", *flags)


def test_listings_skip_it_and_its_name_works(host, tmp_path):
    for arguments in ("status", "ls --keyspaces", "snapshot create", "snapshot list --json"):
        without_reserved(host.operate(*arguments.split()))
    assert json.loads(without_reserved(host.operate("status", "--json")).stdout)["counters"]["keyspaces"] == 1
    without_reserved(host.operate("pull", tmp_path / "none", "--keyspace", "missing", code=1))
    assert "token/" in host.operate("pull", "-", "--keyspace", RESERVED).stdout


def test_an_export_keeps_it(host, tmp_path):
    without_reserved(host.operate("snapshot", "export", tmp_path / "all.sdx"))
    check_restore(host, tmp_path / "data", "snapshot", "restore", tmp_path / "all.sdx")


def test_a_repository_keeps_it_and_has_an_only_keyspace(host, tmp_path):
    repository = tmp_path / "repository"
    command("repo", "init", repository)
    assert "1 of 1 keyspaces" in host.operate("repo", "backup", repository, "--all").stdout
    without_reserved(command("repo", "log", repository))
    command("pull", tmp_path / "site", "--repo", repository)
    assert (tmp_path / "site/index.html").read_text() == "hello"
    assert "token/" in command("pull", "-", "--repo", repository, "--keyspace", RESERVED).stdout
    check_restore(host, tmp_path / "data", "repo", "restore", repository)
