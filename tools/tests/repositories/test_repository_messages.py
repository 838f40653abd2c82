"""What the repository commands say after a mistake or damage, and that their advice works."""

import hashlib
import os
import pty
import random
import re
import shutil
import subprocess

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from proxy_faults import Hold
from published_repository import PublishedRepository
from streamdiff_tools import BINARY, run, status, wait_until
from tcp_proxy import Proxy

FILES = {"large": random.Random(1).randbytes(200_000)}


@pytest.fixture(autouse=True)
def machine(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))


@pytest.fixture
def repo(tmp_path):
    published = PublishedRepository(tmp_path)
    published.push(FILES)
    return published


def said(*arguments, code, server=None):
    return run(*arguments, codes=(code,), server=server).stderr


def largest_object(repo):
    return max((repo.directory / "objects").iterdir(), key=lambda path: path.stat().st_size)


def test_a_server_address_is_not_taken_for_a_directory(tmp_path):
    for address, advice in [("127.0.0.1:29400/b/x", "AWS_ENDPOINT_URL"), ("s3:b", "s3://"), ("s3:/x", "s3://")]:
        for command in (["repo", "init"], ["repo", "log"], ["pull", "dest", "--repo"]):
            assert advice in said(*command, address, code=5)
        assert not (tmp_path / address).exists()
    for name in ("./host:9000", "2026-03-01T06:30"):
        assert f"directory {(tmp_path / name).resolve()}:" in run("repo", "init", name).stdout


def test_a_restore_names_the_keyspaces_that_its_version_lacks(server):
    run("repo", "init", "repo")
    for name in ("default", "users"):
        run("put", "k", "v", "--keyspace", name, server=server)
    run("repo", "backup", "repo", "--all", server=server)
    run("repo", "backup", "repo", "--keyspace", "default", server=server)
    assert "v2 lacks 1 keyspace that v1 has (users)" in said("repo", "restore", "repo", "--data-dir", "a", code=0)
    assert said("repo", "restore", "repo", "--data-dir", "b", "--at", "v1", code=0) == ""
    occupied = said("repo", "restore", "repo", "--data-dir", "b", code=5)
    assert "b: is not empty" in occupied and "foreign" not in occupied
    assert "ls --keyspaces" in said("repo", "backup", "repo", "--keyspace", "typo", server=server, code=1)


def test_a_lost_head_leads_to_rebuild_on_a_new_machine(repo, tmp_path):
    (repo.directory / "head").unlink()
    shutil.rmtree(tmp_path / "state")
    assert "repo rebuild" in said("repo", "log", repo.url, code=1)
    largest_object(repo).unlink()
    assert "from a copy" in said("repo", "rebuild", repo.url, *repo.writing, code=3)


def test_writers_refuse_a_web_server_before_any_request(repo, nginx, server):
    (nginx.root / "site").symlink_to(repo.directory)
    url, push = f"{nginx.url}/site", ["push", repo.work / "source"]
    for command in ([*push, "--repo"], [*push, "--dry-run", "--repo"], ["repo", "prune"]):
        assert "cannot be written over HTTP" in said(*command, url, *repo.writing, code=5)
    assert "cannot be written over HTTP" in said("repo", "backup", url, "--all", server=server, code=5)
    assert nginx.take_requests() == []


def test_progress_counts_the_bytes_of_an_unfinished_response(repo, nginx):
    (nginx.root / "site").symlink_to(repo.directory)
    hold = Hold(50_000, replies=True)
    with Proxy(nginx.port, hold) as proxy:
        screen, terminal = pty.openpty()
        command = [BINARY, "pull", "dest", "--repo", f"http://{proxy.address}/site", "--trust", repo.public_key]
        with subprocess.Popen(command, stdout=terminal, stderr=terminal) as pull:
            os.close(terminal)
            try:
                shown = b""
                # The only block has 200 kB. Reading fails if the pull ends first.
                while not re.search(rb"receiving  ([4-9]|\d\d)(\.\d+)? [kK]", shown):
                    shown += os.read(screen, 4096)
                hold.wait()
            finally:
                pull.kill()
                os.close(screen)


def test_a_forged_format_is_not_authentic_under_an_encryption_key(tmp_path):
    run("repo", "keygen", "key", "--encryption")
    run("repo", "init", "repo", "--encrypt-key", "key")
    head = tmp_path / "repo/head"
    forged = bytearray(head.read_bytes()[:-32])
    forged[4] = 2
    head.unlink()
    head.write_bytes(forged + hashlib.sha256(forged).digest())
    message = said("repo", "log", "repo", "--encrypt-key", "key", code=3)
    assert "tampered" in message and "newer release" in message


def test_a_wrong_server_or_key_is_named(repo, nginx, monkeypatch):
    write_tree(nginx.root / "page", {"head": b"\n<!DOCTYPE html><p>Welcome"})
    message = said("repo", "log", f"{nginx.url}/page", "--trust", repo.public_key, code=1)
    assert f"check the address: {nginx.url}/page/head is a web page" in message
    run("repo", "keygen", "other")
    assert "not signed by the key that you gave" in said("repo", "log", repo.url, "--trust", "other.pub", code=3)
    monkeypatch.setenv("AWS_ENDPOINT_URL", nginx.url.replace("http:", "https:"))
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "access")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    assert f"use {nginx.url}" in said("repo", "log", "s3://bucket/prefix", code=4)


def test_the_advice_of_verify_repairs_a_pushed_version(repo, tmp_path):
    damaged = largest_object(repo)
    size = damaged.stat().st_size
    damaged.unlink()
    damaged.write_bytes(bytes(size))
    report = run("repo", "verify", repo.url, *repo.writing, codes=(3,)).stdout
    assert damaged.name in report and "1 damaged object" in report and "--delete-anyway" in report
    damaged.unlink()
    repo.push(FILES, "--delete-anyway")
    run("repo", "prune", repo.url, *repo.writing, "--forget", "v1")
    run("repo", "verify", repo.url, *repo.writing)
    repo.pull(tmp_path / "dest")
    assert read_tree(tmp_path / "dest") == FILES


def test_a_long_alarm_keeps_its_remedy(server, tmp_path):
    directory = tmp_path / ("long" * 50)
    run("repo", "init", directory)
    run("put", "k", "v", server=server)
    command = ["repo", "backup", directory, "--all", "--follow", "--interval", "50ms", "--json"]
    with BackgroundCommand(tmp_path, *command, server=server) as follower:
        follower.wait_until(follower.lines, "the first backup")
        (directory / "head").unlink()
        run("put", "k", "w", server=server)

        def alarms_after_a_failure():
            alarms = status(server)["alarms"]
            return alarms if any("failed" in each["problem"] for each in alarms) else None

        (alarm,) = wait_until(alarms_after_a_failure, 60, "an alarm")
    assert "…" in alarm["problem"] and "`streamdiff repo rebuild`" in alarm["problem"]
