"""Files of other users. The commands run as root without capabilities, which may do no more than any user."""

import os
import pathlib
import shutil
import signal
import subprocess

import pytest

from atomic_pushes import history, pulled
from background_command import BackgroundCommand
from deploy_commands import deploying_once
from file_trees import read_tree
from local_files import write_tree
from shared_server import own_keyspace
from streamdiff_tools import BINARY, freeze, run

server = own_keyspace

UNPRIVILEGED = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"]
OTHER = "daemon"

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to give files to another user")


def give_away(*paths):
    for path in paths:
        shutil.chown(path, OTHER, OTHER)


@pytest.fixture
def deploy(server, tmp_path):
    """Publishes another version, deploys it to `dest`, and returns the messages."""

    def deploy(*flags, code=0):
        files = {f"{name}/file": name.encode() for name in "abyz"} | {"page": b"%d" % next(numbers)}
        run("push", write_tree(tmp_path / "source", files), "--atomic", server=server)
        command = [*UNPRIVILEGED, BINARY, *deploying_once(tmp_path / "dest"), "--server", server.address, *flags]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        assert done.returncode == code, done.stderr
        return done.stderr

    numbers = iter(range(100))
    return deploy


@pytest.mark.main_rows("new.json-", "new/deep/weights-half")
@pytest.mark.parametrize(("name", "start"), [("new.json", b""), ("new/deep/weights", b"half"), ("new/empty", b"")])
def test_an_open_file_that_inotify_has_seen_no_write_to_is_not_published(server, tmp_path, name, start):
    source = write_tree(tmp_path / "source", {"page": b"1"})
    with BackgroundCommand(
        tmp_path, "push", source, "--atomic", "--follow", "--json", server=server, prefix=UNPRIVILEGED
    ) as push:
        push.wait_until(push.lines, "the first round")
        freeze(push.process.pid)
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        with (source / name).open("wb", buffering=0) as file:
            give_away(source / name)
            file.write(start)
            push.process.send_signal(signal.SIGCONT)
            push.wait_until(lambda: f"{name} belongs to user {OTHER}" in push.stderr.read_text(), "the wait")
            file.write(b" and the rest")
        push.wait_until(lambda: len(history(server)) > 1, "the version")
    assert len(history(server)) == 2 and pulled(server, tmp_path)[name] == start + b" and the rest"


@pytest.mark.parametrize(("first", "moved"), [("source/d/w.tmp", "source/d/w.tmp"), ("elsewhere/w", "elsewhere")])
def test_an_open_file_that_is_renamed_is_not_published(server, tmp_path, first, moved):
    source = write_tree(tmp_path / "source", {"d/page": b"1"})
    (tmp_path / "elsewhere").mkdir()
    name = "d/new" if first == moved else "d/new/w"
    command = ("push", source, "--atomic", "--follow", "--json", "--exclude=*.tmp")
    with BackgroundCommand(tmp_path, *command, server=server, prefix=UNPRIVILEGED) as push:
        push.wait_until(push.lines, "the first round")
        with (tmp_path / first).open("wb", buffering=0) as file:
            give_away(tmp_path / first)
            file.write(b"half")
            (tmp_path / moved).rename(source / "d/new")
            push.wait_until(lambda: name in push.stderr.read_text(), "the wait")
            file.write(b" and the rest")
        push.wait_until(lambda: len(history(server)) > 1, "the version")
    assert len(history(server)) == 2 and pulled(server, tmp_path)[name] == b"half and the rest"


def test_a_deployment_that_another_user_has_made_names_a_remedy_that_works(deploy, tmp_path):
    deploy()
    subprocess.run(["chown", "-hR", OTHER, *(tmp_path / "dest").iterdir()], check=True)
    said = deploy(code=5)
    assert f"belongs to user {OTHER}" in said and "chown -hR" in said
    subprocess.run(["chown", "-hR", "root", tmp_path / "dest"], check=True)
    deploy()


def test_an_excluded_file_of_another_user_names_a_remedy_that_works(deploy, tmp_path):
    if pathlib.Path("/proc/sys/fs/protected_hardlinks").read_text() != "1\n":
        pytest.skip("this kernel lets every user link every file")
    deploy()
    secret = write_tree(tmp_path / "dest/current", {".env": b"secret"}) / ".env"
    give_away(secret)
    said = deploy("--exclude=.env", code=5)
    assert f"belongs to user {OTHER}" in said and "--shared .env" in said and "--delete-anyway" not in said
    os.renames(secret, tmp_path / "dest/shared/.env")
    deploy("--shared=.env")
    assert (secret.read_bytes(), secret.owner()) == (b"secret", OTHER)


def test_a_directory_does_not_change_its_owner_silently(deploy, tmp_path):
    deploy()
    (tmp_path / "dest/current/uploads").mkdir()
    assert deploy("--exclude=uploads/") == ""
    give_away(tmp_path / "dest/current/uploads")
    said = deploy("--exclude=uploads/")
    assert f"uploads/ belongs to user {OTHER}" in said and "--shared" in said


def test_a_cache_of_another_user_is_set_aside_if_it_cannot_be_removed(deploy, tmp_path):
    deploy()
    old = write_tree((tmp_path / "dest/current").resolve(), {"m/foreign": b"data"})
    give_away(old / "m", old / "m/foreign")
    assert "set-aside/unversioned" in deploy("--disposable=m/", "--keep=1")
    assert read_tree(tmp_path / "dest/set-aside/unversioned" / old.name) == {"m/foreign": b"data"}


def test_only_the_foreign_file_of_an_old_tree_stays(deploy, tmp_path):
    deploy()
    old = (tmp_path / "dest/current").resolve()
    deploy()
    write_tree(old, {"m/foreign": b"data"})
    give_away(old / "m", old / "m/foreign")
    assert f"belongs to user {OTHER}" in deploy("--exclude=m/", "--keep=1")
    [rest] = set(old.parent.iterdir()) - {(tmp_path / "dest/current").resolve()}
    assert read_tree(rest) == {"m/foreign": b"data"}
    shutil.rmtree(rest / "m")
    deploy("--exclude=m/", "--keep=1")
    assert not rest.exists()


def test_a_set_id_file_of_an_old_tree_loses_its_bits_or_is_named(deploy, tmp_path):
    deploy()
    old = write_tree((tmp_path / "dest/current").resolve(), {"unreadable": b"own", "foreign": b"other"})
    give_away(old / "foreign")
    (old / "foreign").chmod(0o4755)
    (old / "unreadable").chmod(0o4111)
    said = deploy("--keep=1")
    assert "set-id bits of foreign" in said and "set-id bits of unreadable" not in said
    assert (tmp_path / "dest/set-aside/unversioned" / old.name / "unreadable").stat().st_mode & 0o7777 == 0o111


def test_a_database_whose_status_is_denied_holds_a_release(deploy, tmp_path):
    deploy()
    live = write_tree((tmp_path / "dest/current").resolve(), {"a/orders.db": b"SQLite format 3\0".ljust(512)})
    give_away(live / "a")
    (live / "a").chmod(0o744)
    assert "SQLite database a/orders.db" in deploy(code=5)


def test_a_file_of_another_user_is_carried_and_a_directory_holds_unless_it_has_logs(deploy, tmp_path):
    deploy()
    live = write_tree(tmp_path / "dest/current", {"settings": b"mine", "logs/today": b"line"})
    give_away(live / "settings", live / "logs")
    assert "could not carry these files on this machine: logs/. " in deploy()
    assert (live / "settings").owner() == OTHER and not (live / "settings").is_symlink()
    give_away(write_tree(live / "uploads", {"photo": b"photo"}))
    said = deploy(code=5)
    assert "'leave /uploads/'" in said and "--shared uploads" in said
    write_tree(tmp_path / "source", {".streamdiffholds": b"leave /uploads/"})
    deploy()


def test_the_lock_file_that_root_makes_belongs_to_the_owner_of_the_deployment(deploy, server, tmp_path):
    deploy()
    lock = tmp_path / "dest/.streamdiff-atomic/lock"
    lock.unlink()
    give_away(lock.parent)
    run("push", write_tree(tmp_path / "source", {"page": b"new"}), "--atomic", server=server)
    run(*deploying_once(tmp_path / "dest"), server=server)
    assert lock.owner() == OTHER
