"""Passing trouble does not end a follower. `FollowPolicyTests` has the limits and all other failures."""

import contextlib
import fcntl
import os
import time

import pytest

from faulty_proxy import s3_error
from file_trees import read_tree
from local_files import write_tree
from object_stores import ACCESS_KEY, SECRET_KEY
from shared_server import own_keyspace, own_status
from streamdiff_tools import run
from test_follow_directory import await_message, following

server = own_keyspace


def build(name):
    return {f"pages/{number}": f"{name} {number}".encode() for number in range(10)}


@contextlib.contextmanager
def locked(directory):
    """Holds the lock that a pull holds."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


@pytest.mark.main_rows("server-[]")
@pytest.mark.parametrize(("origin", "flags"), [("server", []), ("server", ["--atomic"]), ("repository", [])], ids=str)
def test_a_pull_waits_for_the_lock_of_another(tmp_path, server, origin, flags):
    dest = tmp_path / "dest"
    tree = dest / "current" if flags else dest
    place, polling = ["--server", server.address], []
    if origin == "repository":
        place, polling = ["--repo", tmp_path / "repo"], ["--interval", "50ms"]
        run("repo", "init", place[1])
    run("push", write_tree(tmp_path / "source", build("one")), *place)
    with following(tmp_path, None, "pull", dest, *place, *polling, *flags) as pull:
        with locked(dest):
            run("push", write_tree(tmp_path / "source", build("two")), *place)
            await_message(pull, "waiting up to 1m for that pull")
            assert read_tree(tree) == build("one")
        await_message(pull, "works again")
        assert read_tree(tree) == build("two")


def test_a_push_waits_until_an_emptied_source_is_filled_and_quiet(tmp_path, server):
    source = write_tree(tmp_path / "source", build("one"))
    with following(tmp_path, server, "push", source, "--atomic") as push:
        (source / "pages").rename(tmp_path / "old")
        await_message(push, f"waiting up to 1m for {source}")
        assert own_status(server)["root"] == push.lines()[0]["root"]
        # A push that merely paused for 5 s after the refusal would now come too early.
        time.sleep(1)
        pages = write_tree(tmp_path / "next", build("two")) / "pages"
        filled = time.monotonic()
        pages.rename(source / "pages")
        push.wait_until(lambda: len(push.lines()) > 1, "the second version")
        assert time.monotonic() - filled >= 5
    assert [line["version"] for line in push.lines()] == [1, 2]
    run("pull", tmp_path / "copy", server=server)
    assert read_tree(tmp_path / "copy") == build("two")


@pytest.mark.main_rows("push")
@pytest.mark.parametrize("verb", ["push", "backup"])
def test_a_writer_waits_for_credentials_that_come_late(tmp_path, server, s3, s3_proxy, monkeypatch, verb):
    def issue(key):
        (tmp_path / "next").write_text(f"[default]\naws_access_key_id = {key}\naws_secret_access_key = {SECRET_KEY}\n")
        (tmp_path / "next").rename(tmp_path / "credentials")

    def release(name):
        (tmp_path / "page").write_text(name)
        (tmp_path / "page").rename(source / "page")
        run("push", source, "--atomic", server=server)

    source = write_tree(tmp_path / "source", {"page": b""})
    issue(ACCESS_KEY)
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    run("repo", "init", s3.url)
    release("one")
    backup = ["repo", "backup", s3.url, "--keyspace", own_status(server)["name"], "--interval", "50ms"]
    command = ["push", source, "--repo", s3.url] if verb == "push" else [*backup, "--server", server.address]
    with following(tmp_path, None, *command) as writer:
        issue("expired")
        s3_proxy.arm(lambda _: s3_error(400, "ExpiredToken"))
        release("two")
        await_message(writer, "waiting up to 1m for the storage")
        writer.wait_until(
            lambda: any("=expired/" in each.headers["Authorization"] for each in s3_proxy.faults), "a try"
        )
        s3_proxy.arm()
        assert len(writer.lines()) == 1
        issue(ACCESS_KEY)
        writer.wait_until(lambda: len(writer.lines()) > 1, "the second version")
    run("pull", tmp_path / "copy", "--repo", s3.url)
    assert read_tree(tmp_path / "copy") == {"page": b"two"}


@pytest.mark.main_rows("QuotaExceeded")
@pytest.mark.parametrize("code", ["QuotaExceeded", "AccessDenied"])
def test_a_backup_prunes_while_its_uploads_fail(tmp_path, server, s3, s3_proxy, code):
    def is_full_until_a_prune(request):
        has_space = any(each.method == "PUT" and each.path.endswith("/head") for each in s3_proxy.requests)
        is_upload = request.method == "PUT" and "/objects/" in request.path
        return s3_error(403, code) if is_upload and not has_space else None

    run("repo", "init", s3.url)
    run("put", "k", "first", server=server)
    command = ["repo", "backup", s3.url, "--keyspace", own_status(server)["name"], "--interval", "1s"]
    with following(tmp_path, server, *command, "--keep-last", "1", "--grace", "0s") as backup:
        run("put", "k", "second", server=server)
        backup.wait_until(lambda: len(backup.lines()) > 1, "the second version")
        s3_proxy.arm(is_full_until_a_prune)
        run("put", "k", "third", server=server)
        backup.wait_until(lambda: any(line.get("version") == 3 for line in backup.lines()), "the third version")
    assert s3_proxy.faults and "injected" in backup.stderr.read_text()
    assert backup.lines()[2]["pruned"]["removed"] == [1]
    assert '"third"' in run("pull", "-", "--repo", s3.url).stdout
