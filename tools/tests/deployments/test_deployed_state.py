"""`deploy` beside a running application: its data, its caches, reverts, and the commands around the switch."""

import contextlib
import fcntl
import os
import pty
import random
import shutil
import sqlite3
import stat
import subprocess
import sys
from types import SimpleNamespace

import pytest

from background_command import BackgroundCommand
from deploy_commands import deploying, deploying_once
from file_trees import read_tree
from local_files import write_tree
from streamdiff_tools import BINARY, Server, run, run_json

DUMP = {"dump.sql": random.Random(1).randbytes(400_000)}


def release(number):
    return {"index.html": b"%d" % number} | {f"pages/{page}": b"page %d" % page for page in range(6)}


@pytest.fixture
def site(server, tmp_path):
    source, dest = tmp_path / "source", tmp_path / "app"

    def push(files, *flags, to=server):
        shutil.rmtree(source, ignore_errors=True)
        source.mkdir()
        return run("push", write_tree(source, files), "--atomic", "--delete-anyway", *flags, server=to)

    def pull(*flags, code=0, source=server, name=None, at=None):
        return run(*deploying_once(dest, *flags, name=name, at=at), server=source, codes=(code,))

    def follow(*flags, source=server):
        return BackgroundCommand(tmp_path, *deploying(dest, *flags), server=source)

    def live():
        with contextlib.suppress(FileNotFoundError):
            return int((dest / "current/index.html").read_text())

    def trees():
        return sorted(os.listdir(dest / "trees"))

    return SimpleNamespace(
        dest=dest, current=dest / "current", push=push, pull=pull, follow=follow, live=live, trees=trees
    )


@pytest.mark.main_rows("wal")
@pytest.mark.parametrize("mode", ["wal", "delete"])
def test_an_excluded_database_in_use_stops_the_switch_until_it_is_shared(site, mode):
    site.push(release(1))
    site.pull("--exclude=db*")
    with contextlib.closing(sqlite3.connect(site.current / "db.sqlite3", isolation_level=None)) as db:
        db.executescript(f"pragma journal_mode={mode}; create table t(n); insert into t values(1); begin")
        db.execute("select * from t")
        site.push(release(2))
        for preview in (["--dry-run"], []):
            assert "--shared db.sqlite3" in site.pull("--exclude=db*", *preview, code=5).stderr
            assert "stop the application" in site.pull("--shared=db.sqlite3", *preview, code=5).stderr
        assert site.live() == 1
    (site.current / "db.sqlite3").rename(site.dest / "shared/db.sqlite3")
    site.pull("--shared=db.sqlite3")
    with contextlib.closing(sqlite3.connect(site.current / "db.sqlite3")) as db:
        assert site.live() == 2 and db.execute("select * from t").fetchall() == [(1,)]


def test_a_database_is_not_shared_without_the_log_that_a_crash_has_left(site):
    site.push(release(1))
    site.pull()
    crash = (
        "import os, sqlite3; db = sqlite3.connect('db.sqlite3'); "
        "db.executescript('pragma journal_mode=wal; create table t(n); insert into t values(1)'); os._exit(0)"
    )
    subprocess.run([sys.executable, "-c", crash], cwd=site.current, check=True)
    for name in ("db.sqlite3", "db.sqlite3-wal"):
        assert f"current/{name}:" in site.pull("--shared=db.sqlite3", "--delete-anyway", code=5).stderr
        (site.current / name).rename(site.dest / "shared" / name)
    site.pull("--shared=db.sqlite3", "--delete-anyway")
    with contextlib.closing(sqlite3.connect(site.current / "db.sqlite3")) as db:
        assert db.execute("select * from t").fetchall() == [(1,)]


def test_a_pull_into_a_parent_directory_does_not_delete_a_deployment(site, server, tmp_path):
    site.push(release(1) | DUMP | {f"more/{number}": b"1" for number in range(40)})
    parent = tmp_path / "srv"
    run("pull", parent, server=server)
    site.push(release(1), "--keyspace=small")
    run(*deploying_once(parent / "app", "--shared=uploads", name="small"), server=server)
    (parent / "app/current/uploads/photo").write_bytes(b"mine")
    for preview in (["--dry-run"], []):
        refused = run("pull", parent, "--delete", *preview, server=server, codes=(5,))
        assert "app/ holds the trees" in refused.stderr
    run("pull", parent, "--delete", "--exclude=/app", server=server)
    assert (parent / "app/current/uploads/photo").read_bytes() == b"mine"


def test_an_upload_to_a_tree_without_the_link_is_not_lost(site):
    site.push(release(1))
    site.pull()
    old = site.current.resolve()
    site.push(release(2))
    flags, upload = ("--shared=uploads", "--keep=1"), f"mkdir -p {old}/uploads && printf mine >{old}/uploads/photo"
    assert "stop the application" in site.pull(*flags, "--check", upload, code=5).stderr
    assert site.live() == 1
    (old / "uploads/photo").rename(site.dest / "first")
    assert "uploads/photo" in site.pull(*flags, "--exec", upload).stderr
    site.push(release(3))
    site.pull(*flags, "--exec=true")
    assert len(site.trees()) == 1
    assert read_tree(site.dest / "set-aside") == {f"{old.name}/uploads/photo": b"mine"}


def test_a_path_stays_shared_when_the_current_link_is_lost(site):
    site.push(release(1))
    site.pull("--shared=uploads")
    (site.current / "uploads/photo").write_bytes(b"mine")
    site.current.unlink()
    site.pull()
    assert (site.current / "uploads/photo").read_bytes() == b"mine"


def test_a_shared_directory_that_has_vanished_holds_the_release(site):
    site.push(release(1))
    assert "missing" not in site.pull("--shared=uploads").stderr
    shutil.rmtree(site.dest / "shared")
    site.push(release(2))
    assert "shared/uploads: is missing: mount its volume" in site.pull(code=5).stderr
    site.push(release(3) | {".streamdiffholds": b"leave /uploads"})
    site.pull()
    assert site.live() == 3 and (site.current / "uploads").is_dir()


def test_a_locked_excluded_file_is_reported(site):
    site.push(release(1))
    site.pull()
    with open(site.current / "queue.lock", "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        site.push(release(2))
        assert "locked the excluded file queue.lock" in site.pull("--exclude=*.lock").stderr
    assert site.live() == 2


def test_no_pull_changes_shared_data(site, server):
    flags = ("--shared=var/uploads", "--shared=.env", "--keep=1")
    site.push(release(1))
    site.pull()
    site.pull(*flags)
    data = {"var/uploads/photo": b"mine", ".env": b"secret"}
    for name, content in data.items():
        (site.current / name).write_bytes(content)
    site.push(release(2) | {"var/uploads/photo": b"theirs", ".env": b"theirs"})
    assert "it changes var/uploads/photo" in site.pull(*flags, "--delete-anyway", code=1).stderr
    site.push(release(3))
    site.pull(*flags)
    assert "still leads" in site.pull(*flags).stdout
    assert {name: (site.current / name).read_bytes() for name in data} == data
    for dest in (site.dest, site.dest / "shared", site.current / "var/uploads"):
        run("pull", dest, "--delete-anyway", server=server, codes=(5,))
    assert "lies in" in site.pull("--shared=var", "--shared=var/uploads", code=5).stderr
    for path in ("../outside", "up*", "{a,b}"):
        site.pull(f"--shared={path}", code=5)
    site.pull("--delete-anyway", at="v2")
    assert {name: (site.current / name).read_bytes() for name in data} == data
    (site.current / ".env").unlink()
    site.pull(at="v2")
    site.pull(at="v2")
    assert (site.current / ".env").read_bytes() == b"theirs"
    assert read_tree(site.dest / "shared") == data


def test_excluded_files_of_removed_trees_are_set_aside_and_caches_are_not(site):
    flags = ("--exclude=*.log", "--disposable=__pycache__", "--keep=1")
    for number in range(1, 4):
        site.push(release(number))
        # A failed command keeps the tree before, in which the application then replaces its log.
        site.pull(*flags, "--exec=true") if number == 1 else site.pull(*flags)
        if number == 1:
            first = write_tree(site.current.resolve(), {"app.log": b"carried", "pages/__pycache__/a": b"1"})
    assert read_tree(site.current) == release(3) | {"app.log": b"carried"}
    write_tree(first, {"pages/late.log": b"only copy"})
    assert "pages/late.log" in site.pull(*flags, "--exec=true").stderr
    assert len(site.trees()) == 1
    assert read_tree(site.dest / "set-aside") == {f"{first.name}/pages/late.log": b"only copy"}
    site.pull(*flags, "--delete-anyway")
    assert read_tree(site.dest / "set-aside") and (site.current / "app.log").exists()


def test_a_leftover_below_a_removed_directory_causes_no_further_switch(site):
    site.push(release(1) | {"old/module": b"1"})
    site.pull("--exclude=__pycache__")
    write_tree(site.current, {"old/__pycache__/module": b"1"})
    site.push(release(2))
    assert ["now leads" in site.pull("--exclude=__pycache__").stdout for _ in range(2)] == [True, False]


def test_a_revert_passes_the_guard_but_other_deletions_do_not(site, server, tmp_path):
    site.push(release(1))
    site.push(release(2) | DUMP)
    site.pull("--exclude=local")
    write_tree(site.current, {"local": b"mine", "stray": b"1"})
    run("version", "revert", "v1", server=server)

    site.push(release(1), "--keyspace=other")
    site.pull("--exclude=local", name="other", code=5)
    with Server(tmp_path / "second") as second:
        site.push(release(1), to=second)
        # Without --accept-loss, the other group would hold the machine before the guard does.
        site.pull("--exclude=local", "--accept-loss", source=second, code=5)
    site.pull("--stop-on-mass-deletion", "--exclude=local", code=5)
    assert site.live() == 2

    site.pull("--exclude=local", "--dry-run")
    site.pull("--exclude=local")
    assert read_tree(site.current) == release(1) | {"local": b"mine", "stray": b"1"}
    site.push({})
    site.pull("--exclude=local", code=5)
    run("drop", "default", "--yes", server=server)
    site.push({"new": b"keyspace"})
    site.pull("--exclude=local", code=5)
    assert site.live() == 1


def test_earlier_versions_are_trusted_too(site):
    site.push(release(1))
    site.push(release(2) | DUMP)
    site.pull(at="v2")
    site.pull("--stop-on-mass-deletion", at="v1", code=5)
    site.pull(at="v1")
    assert read_tree(site.current) == release(1)


def test_a_repository_is_trusted_for_its_pushes_but_not_for_its_backups(site, server, tmp_path):
    for name, code in (("backups", 5), ("pushes", 0)):
        shutil.rmtree(site.dest, ignore_errors=True)
        repo = tmp_path / name
        run("repo", "init", repo)
        for files, expected in ((release(2) | DUMP, 0), (release(1), code)):
            if name == "pushes":
                site.push(files, "--repo", repo, to=None)
            else:
                site.push(files)
                run("repo", "backup", repo, "--all", server=server)
            site.pull("--from", repo, source=None, code=expected)
        assert site.live() == (2 if code else 1)


def test_a_failed_check_keeps_the_old_tree_live(site, server):
    check = ("--check", 'test -e "$STREAMDIFF_TREE/pages/0" && ! grep -q 2 "$STREAMDIFF_TREE/index.html"')
    site.push(release(1))
    site.pull(*check)
    site.push(release(2))
    refused = run_json(*deploying_once(site.dest, *check), server=server, codes=(1,))
    assert not refused["switched"] and "--check failed for v2" in refused["refused"]
    with site.follow(*check) as follower:
        follower.wait_until(lambda: "--check failed" in follower.stderr.read_text(), "the check")
        assert site.live() == 1
        site.push(release(3))
        follower.wait_until(lambda: site.live() == 3, "the next version")


@pytest.mark.parametrize("source", ["server", "repository"])
def test_a_newer_version_ends_a_command_that_hangs(site, server, tmp_path, source):
    where, via = ((), server) if source == "server" else (("--repo", tmp_path / "repo"), None)
    reading = ("--from", tmp_path / "repo", "--interval=100ms") if where else ()
    run("repo", "init", tmp_path / "repo")
    site.push(release(1), *where, to=via)
    command = f'test "$STREAMDIFF_VERSION" != 1 || {{ touch {tmp_path}/hangs; sleep 600; }}'
    with site.follow("--exec", command, "--exec-grace=100ms", *reading, source=via) as follower:
        follower.wait_until((tmp_path / "hangs").exists, "the command")
        site.push(release(2), *where, to=via)
        follower.wait_until(lambda: site.live() == 2, "the next version")
        assert "still running" in follower.stderr.read_text()


def test_a_command_times_out_and_cannot_prompt(site, server):
    site.push(release(1))
    assert "killed after" in site.pull("--exec=sleep 600", "--exec-timeout=100ms", code=1).stderr
    outer, terminal = pty.openpty()
    pull = [BINARY, *deploying_once(site.dest, "--exec", "read password </dev/tty"), "--server", server.address]
    try:
        done = subprocess.run(["setsid", "-wc", *pull], stdin=terminal, capture_output=True, text=True, timeout=120)
    finally:
        os.close(outer)
        os.close(terminal)
    assert done.returncode == 1 and "/dev/tty" in done.stderr


def test_the_umask_does_not_hide_the_trees(site, server):
    site.dest.mkdir()
    for number in (1, 2):
        site.push(release(number))
        pull = [BINARY, *deploying_once(site.dest, "--shared=var/uploads"), "--server", server.address]
        subprocess.run(pull, umask=0o027, check=True, capture_output=True)
        for path in ("trees", "current", "current/var", "shared", "current/var/uploads"):
            assert stat.S_IMODE((site.dest / path).stat().st_mode) == 0o755


def test_a_disk_with_space_for_two_releases_gets_the_third(site, server, small_disk):
    dest = small_disk(5) / "app"
    for number in range(1, 4):
        site.push(release(number) | {"large": random.Random(number).randbytes(2_000_000)})
        said = run(*deploying_once(dest, "--exec=true"), server=server).stderr
    assert "is full" in said and (dest / "current/index.html").read_text() == "3"
    assert sorted(path.read_text() for path in dest.glob("trees/*/index.html")) == ["2", "3"]


def test_a_file_that_returns_under_a_name_has_a_new_time(site):
    good, bad = b"good" * 100, b"bad" * 100
    site.push(release(1) | {"app.js": bad, "app.js.old": good})
    site.pull()
    os.utime(site.current / "app.js.old", (1000, 1000))
    served = (site.current / "app.js").stat().st_mtime_ns
    site.push(release(1) | {"app.js": good})
    site.pull()
    assert (site.current / "app.js").read_bytes() == good
    assert (site.current / "app.js").stat().st_mtime_ns >= served
