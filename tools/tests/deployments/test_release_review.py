"""`publish` accepts ordinary releases, and refuses or warns of broken builds, with a server and with `--repo`."""

import json
import os
import random
import shlex
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import shim
from file_trees import read_tree
from local_files import write_tree
from proxy_faults import Hold
from streamdiff_tools import BINARY, ROOT, Server, run, wait_until
from tcp_proxy import Proxy

POINTER = b"version https://git-lfs.github.com/spec/v1\noid sha256:%s\nsize 200000\n" % (b"4d" * 32)
KEY = b"-----BEGIN PRIVATE KEY-----\nbm90IGEga2V5\n-----END PRIVATE KEY-----\n"
PAGES = {f"page-{number}.html": b"page %d" % number for number in range(8)}


def noise(name, size=200_000):
    return random.Random(name).randbytes(size)


class Project:
    """A source, and a keyspace or a repository of its own."""

    def __init__(self, work, *flags, key=None):
        self.work, self.flags, self.key, self.name = work, flags, key, work.name
        self.source = work / "source"

    def build(self, files):
        shutil.rmtree(self.source, ignore_errors=True)
        self.source.mkdir()
        return write_tree(self.source, files)

    def run(self, verb, *arguments, code=0):
        if self.key:
            arguments += ("--trust", f"{self.key}.pub") if verb == "deploy" else ("--sign-key", self.key)
        return run(verb, *arguments, *self.flags, codes=(code,))

    def publish(self, *flags, source=None, channel="stable", code=0):
        return self.run("publish", source or self.source, f"{self.name}:{channel}", *flags, code=code)

    def release(self, files, *flags, **options):
        self.build(files)
        return self.publish(*flags, **options)

    def findings(self, *flags, **options):
        """The paths of each kind. A warning must be on standard error too, and a refusal must fail the command."""
        done = self.publish("--json", *flags, **options)
        found = json.loads(done.stdout)["findings"]
        assert all(finding["message"] in done.stderr for finding in found)
        assert any(finding["refused"] for finding in found) == (done.returncode == 5)
        return {finding["kind"]: finding["paths"] for finding in found}

    def live(self):
        self.run("deploy", self.name, self.work / "machine", "--once")
        return read_tree(self.work / "machine/current")


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("server") / "data") as running:
        yield running


@pytest.fixture
def served(shared, tmp_path):
    return Project(tmp_path, "--server", shared.address)


@pytest.fixture(params=["server", "repository"])
def project(request, tmp_path):
    if request.param == "server":
        return request.getfixturevalue("served")
    run("repo", "keygen", tmp_path / "sign.key")
    return Project(tmp_path, "--repo", tmp_path / "releases", key=tmp_path / "sign.key")


# Ordinary releases


def bundle(name):
    return {"index.html": name.encode(), f"assets/{name}": noise(name)}


def test_the_spelling_of_a_hash_decides_nothing(project):
    project.release(bundle("index.BvDSY1aH.js"))
    assert "warning" not in project.release(bundle("Mraktzjd.js")).stderr
    project.release(bundle("main.abcdwxyz.js"), channel="canary")
    trust = ["--trust", f"{project.key}.pub"] if project.key else []
    canary = project.work / "canary"
    with BackgroundCommand(project.work, "deploy", f"{project.name}:canary", canary, *trust, *project.flags) as job:
        job.wait_until((canary / "current").exists, "the canary")
        project.run("promote", project.name)
    assert project.live() == bundle("main.abcdwxyz.js")


def test_a_single_file_needs_a_related_name(served, tmp_path):
    for name, code in (("app-2.0rc1.jar", 0), ("app-2.0.jar", 0), ("backup.jar", 5)):
        served.publish(source=write_tree(tmp_path, {name: noise(name)}) / name, code=code)


def test_a_push_keeps_its_rule(served):
    served.run("push", served.build(bundle("index.js")), "--atomic", "--keyspace", served.name)
    served.run("push", served.build(bundle("other.js")), "--keyspace", served.name, code=5)
    write_tree(served.source, bundle("index.js") | {"assets/index.js": POINTER})
    assert served.run("push", served.source, "--keyspace", served.name).stderr == ""


def test_a_refusal_names_the_files_and_their_bytes(project):
    project.release(PAGES | {"model": noise(1, 2_000_000), "data": noise(2)})
    message = project.release(PAGES, code=5).stderr
    assert "2 of the 10 files" in message and "records" not in message
    assert "the loss is 2.2 MB, in model (2.0 MB) and data (200.0 kB)" in message


# Git LFS


@pytest.mark.quick
def test_a_pointer_does_not_replace_a_model(project):
    good = PAGES | {"model.bin": noise(1)}
    project.release(good)
    project.build(good | {"model.bin": POINTER})
    for flags in (["--dry-run"], [], []):
        assert project.findings(*flags, code=5) == {"lfs_pointer_replaces_content": ["model.bin"]}
    assert "git lfs pull" in project.publish(channel="new", code=5).stderr
    assert project.live() == good
    assert project.findings("--delete-anyway") == {"lfs_pointer_replaces_content": ["model.bin"]}
    write_tree(project.source, {"page-0.html": b"edited"})
    assert project.findings() == {}


def test_the_review_uses_the_channel_and_not_the_newest_version(served):
    served.release(PAGES | {"model.bin": noise(1)})
    served.release(PAGES | {"model.bin": POINTER}, "--delete-anyway", channel="trial")
    served.publish(code=5)


# Warnings


def test_each_warning_comes_once(project):
    project.release(PAGES | {"catalog.db": noise(1)})
    keys = {f"tls/{number}.pem": KEY + b"%d" % number for number in range(4)}
    harmless = {".env.example": b"KEY=", "tls/ca.pem": b"-----BEGIN CERTIFICATE-----\n", "talk.key": b"slides"}
    project.build(PAGES | keys | harmless | {"catalog.db": b"", "logo.png": POINTER, ".env": b"KEY=1"})
    (project.source / "latest").symlink_to(project.source / "page-0.html")
    (project.source / "shell").symlink_to("/bin/sh")
    expected = {
        "new_lfs_pointer": ["logo.png"],
        "file_shrank": ["catalog.db"],
        "absolute_link_into_source": ["latest"],
        "new_secret": [".env", "tls/0.pem", "tls/1.pem"],
    }
    assert project.findings("--dry-run") == project.findings() == expected
    assert project.findings() == {}
    (project.source / "tls").rename(project.source / "certificates")
    write_tree(project.source, {".env": b"KEY=2"})
    assert project.findings() == {}


def test_a_build_without_content_gets_a_warning(served):
    served.build({"index.html": b"", "app.js": b""})
    (served.source / "assets").symlink_to("missing")
    assert served.findings() == {"no_content": []}
    assert served.findings() == {}


def test_the_warning_of_private_files_has_a_command_that_works(served):
    served.release(PAGES)
    subprocess.run(["chmod", "-R", "go-rwx", served.source], check=True)
    command = served.publish().stderr.split("`")[1]
    write_tree(served.source, {"page-0.html": b"edited"})
    assert served.findings() == {}
    subprocess.run(shlex.split(command), check=True)
    assert all(path.stat().st_mode & 0o004 for path in served.source.iterdir())


def test_the_changes_show_a_lost_page_a_disabled_program_and_a_closed_directory(project):
    files = PAGES | {"index.html": b"home", "bin/run": b"#!/bin/sh\n", "lib/a.so.1": b"\x7fELF", "notes": b"text"}
    project.build(files)
    for name in ("bin/run", "lib/a.so.1", "notes"):
        (project.source / name).chmod(0o755)
    project.publish()
    project.build(files | {"bin/run": b"#!/bin/sh\ntrue\n"})
    (project.source / "index.html").rename(project.source / "bin/index.html")
    (project.source / "lib").chmod(0o700)
    expected = {"lost_index_page": ["index.html"], "lost_execute_permission": ["bin/run"], "closed_directory": ["lib/"]}
    assert project.findings("--dry-run") == project.findings(channel="canary") == project.findings() == expected
    write_tree(project.source, {"bin/run": b"#!/bin/sh\nfalse\n"})
    assert project.findings() == {}


# Sizes


def test_a_file_that_cannot_fit_is_refused_by_its_size(served):
    with open(served.build(PAGES) / "disk.img", "wb") as image:
        image.truncate(1 << 40)
    assert "disk.img has 1.1 TB" in served.publish(code=5).stderr
    assert served.name not in served.run("status").stdout
    assert "disk.img" in served.run("push", served.source, "--keyspace", served.name, code=1).stderr
    served.run("pull", served.work / "copy", "--keyspace", served.name)
    assert read_tree(served.work / "copy") == PAGES


def test_holes_are_not_read_and_give_the_same_root_as_zeros(served, tmp_path):
    with open(served.build({}) / "disk.img", "wb") as image:
        for offset in (5, (20 << 20) - 7, 45 << 20):
            image.seek(offset)
            image.write(noise(offset, 10_000))
        image.truncate(70 << 20)
    served.publish()
    dense = write_tree(tmp_path / "dense", {"disk.img": (served.source / "disk.img").read_bytes()})
    assert served.live() == read_tree(dense) and "nothing changed" in served.publish(source=dense).stdout
    with subprocess.Popen(
        [BINARY, "publish", served.source, served.name, "--checksum", "--dry-run", *served.flags]
    ) as job:
        os.waitid(os.P_PID, job.pid, os.WEXITED | os.WNOWAIT)
        assert int(Path(f"/proc/{job.pid}/io").read_text().split()[1]) < 5 << 20
    assert job.returncode == 0


def test_empty_directories_are_no_lost_content(project):
    project.build(PAGES)
    for number in range(100):
        (project.source / f"cache/{number}").mkdir(parents=True)
    project.publish()
    assert "warning" not in project.release(PAGES).stderr


# SQLite


def commit_and_die(database, script):
    """Leaves the log behind, as a job that is killed does."""
    program = "import os, sqlite3, sys; db = sqlite3.connect(sys.argv[1]); db.executescript(sys.argv[2]); os._exit(0)"
    subprocess.run([sys.executable, "-c", program, database, f"pragma journal_mode=wal; {script}"], check=True)
    assert Path(f"{database}-wal").stat().st_size > 0


def test_a_database_does_not_go_without_its_commits(project, tmp_path):
    database = tmp_path / "catalog.db"
    commit_and_die(database, "create table prices(n); pragma wal_checkpoint")
    assert project.findings(source=database) == {}
    published = database.read_bytes()
    commit_and_die(database, "insert into prices values(1)")
    assert database.read_bytes() == published
    for _ in range(2):
        assert project.findings(source=database, code=5) == {"database_lacks_commits": ["catalog.db"]}
    with closing(sqlite3.connect(database)) as writer:
        writer.execute("select * from prices").fetchall()
        assert "wal_checkpoint(TRUNCATE)" in project.publish(source=database, code=5).stderr
        writer.execute("pragma wal_checkpoint(TRUNCATE)")
    assert project.findings(source=database) == {}


def test_the_log_of_a_replaced_database_gets_no_checkpoint(served, tmp_path):
    database = tmp_path / "catalog.db"
    commit_and_die(database, "create table old(n)")
    with closing(sqlite3.connect(tmp_path / "new.db")) as writer:
        writer.execute("create table new(n)")
    (tmp_path / "new.db").replace(database)
    message = served.publish(source=database, code=5).stderr
    assert "remove the -wal and -shm files" in message and "checkpoint" not in message


@pytest.mark.parametrize("as_directory", [False, True])
def test_a_database_does_not_go_with_half_a_transaction(served, as_directory):
    database = served.build(PAGES) / "catalog.db"
    source = served.source if as_directory else database
    with closing(sqlite3.connect(database)) as writer:
        writer.executescript("pragma journal_mode=persist; create table t as select zeroblob(900000) as b")
    assert Path(f"{database}-journal").exists() and served.findings(source=source) == {}
    published = database.read_bytes()
    program = "import os, sqlite3, sys; db = sqlite3.connect(sys.argv[1]); db.executescript(sys.argv[2]); os._exit(0)"
    script = "pragma cache_size=5; begin; update t set b = printf('%.900000c', 'x')"
    subprocess.run([sys.executable, "-c", program, database, script], check=True)
    assert database.read_bytes() != published
    assert served.findings(source=source, code=5) == {"database_in_transaction": ["catalog.db"]}
    with closing(sqlite3.connect(database)) as reader:
        reader.execute("pragma integrity_check").fetchall()
    assert served.findings(source=source) == {}


def test_the_files_of_a_reader_may_go_but_not_a_log_with_data(project):
    database = {"catalog.db": noise(1, 8192)}
    project.release(database | {"catalog.db-shm": bytes(32768), "catalog.db-wal": b""})
    project.release(database)
    assert project.live() == database
    project.release(database | {"catalog.db-shm": bytes(32768), "catalog.db-wal": noise(2)})
    assert "catalog.db-wal" in project.release(database, code=5).stderr


def test_only_a_committed_log_that_is_left_out_matters(served, tmp_path):
    database = served.build(PAGES) / "catalog.db"
    commit_and_die(database, "create table prices(n)")
    log = Path(f"{database}-wal")
    os.utime(log, (1, 1))
    assert served.findings("--exclude", "*-wal") == {"database_may_lack_commits": ["catalog.db"]}
    assert served.findings("--exclude", "*-wal") == {}
    os.utime(log, (2**32, 2**32))
    assert served.findings("--exclude", "*-wal") == {"database_may_lack_commits": ["catalog.db"]}
    assert served.findings() == {"database_has_log": ["catalog.db"]}
    write_tree(served.source, {"page-0.html": b"edited"})
    assert served.findings() == {}
    os.utime(log, (1, 1))
    assert served.findings("--exclude", "*-wal") == {"database_may_lack_commits": ["catalog.db"]}

    linked = Project(tmp_path / "linked", *served.flags)
    write_tree(linked.source, PAGES)
    (linked.source / "catalog.db").symlink_to(database)
    linked.publish("--copy-links", code=5)
    log.write_bytes(log.read_bytes()[:-1])
    assert linked.findings("--copy-links") == {}
    log.write_bytes(noise(1, 5000))
    assert linked.findings("--copy-links") == {"database_may_lack_commits": ["catalog.db"]}


@pytest.mark.parametrize("flags", [["--file"], []], ids=["file", "directory"])
def test_a_push_names_a_database_once(served, tmp_path, flags):
    database = served.build(PAGES) / "catalog.db"
    words = ["push", database if flags else served.source, *flags, "--keyspace", served.name, *served.flags]
    with closing(sqlite3.connect(database, isolation_level=None)) as writer:
        writer.executescript("pragma journal_mode=wal; create table prices(n)")
        assert "changes to catalog.db" in run(*words).stderr
        writer.execute("pragma wal_checkpoint(truncate)")
        assert "SQLite" not in run(*words).stderr
        with BackgroundCommand(tmp_path, *words, "--follow", "--json") as follower:
            follower.wait_until(follower.lines, "the first round")
            writer.executescript("insert into prices values(1); pragma wal_checkpoint(truncate)")
            follower.wait_until(lambda: len(follower.lines()) > 1, "the second round")
            assert follower.stderr.read_text().count("`VACUUM INTO`") == 1


# A build that is still running


def test_a_file_that_cannot_be_asked_must_stay_unchanged(served, tmp_path, monkeypatch):
    served.release(PAGES)
    monkeypatch.setenv("LD_PRELOAD", str(shim(tmp_path, ROOT / "tools/tests/shims/no_leases.c")))
    with open(served.source / "app.js", "wb", buffering=0) as writer:
        writer.write(b"first half")
        with BackgroundCommand(tmp_path, "publish", served.source, served.name, *served.flags) as job:

            def has_ended():
                writer.write(b".")
                return job.process.poll() is not None

            job.wait_until(lambda: "must stay unchanged" in job.stderr.read_text(), "the wait")
            wait_until(has_ended, 90, "the refusal", pause=0.2)
            assert job.process.returncode == 1 and "still writing app.js" in job.stderr.read_text()
    assert served.live() == PAGES
    for path in served.source.iterdir():
        os.utime(path, (1, 1))
    assert "must stay unchanged" not in served.publish().stderr


CHANGES = {
    "comes": (lambda source: (source / "assets/late.js").write_text("late"), 1),
    "goes": (lambda source: (source / "page-0.html").unlink(), 1),
    "is-replaced": (lambda source: (source / "build.log").replace(source / "page-0.html"), 1),
    "is-excluded": (lambda source: (source / "assets/late.log").write_text("late"), 0),
}


@pytest.mark.parametrize("name", CHANGES)
def test_a_name_that_changes_after_the_scan_stops_the_version(served, shared, tmp_path, name):
    change, code = CHANGES[name]
    size = 3_000_000
    served.release(PAGES)
    write_tree(served.source, {"assets/model": noise(1, size), "build.log": b"log"})
    hold = Hold(0, replies=True)
    with Proxy(shared.address, hold) as proxy:
        words = ["publish", served.source, served.name, "--exclude", "*.log", "--server", proxy.address]
        with BackgroundCommand(tmp_path, *words) as job:
            counters = Path(f"/proc/{job.process.pid}/io")
            job.wait_until(lambda: hold.is_holding and int(counters.read_text().split()[1]) > size, "the scan")
            change(served.source)
            hold.resume()
            assert job.process.wait(90) == code, job.stderr.read_text()
    if code:
        assert "nothing was published" in job.stderr.read_text()
        assert served.live() == PAGES


# What a version leaves out


def test_the_ignore_file_needs_no_flag(project):
    rules = b"\xef\xbb\xbf# secrets\r\n.env\r\n*.log\r\n!keep.log\r\n!drop.log\r\n"
    kept = PAGES | {".streamdiffignore": rules, "keep.log": b"1"}
    done = project.release(kept | {".env": b"KEY=1", "a/b.log": b"2", "drop.log": b"3"}, "--exclude", "drop.log")
    assert f"using 4 patterns from {project.source}/.streamdiffignore" in done.stderr
    assert {path: data for path, data in project.live().items() if data is not None} == kept


def test_a_release_that_has_lost_its_ignore_file_is_refused(project):
    rules = {".streamdiffignore": b"*.db\nkeys/\n"}
    private = {"shop.db": b"rows", "keys/api": b"secret"}
    project.release(PAGES | rules | private)
    project.build(PAGES | private)
    for options in ({}, {"channel": "new"}):
        assert project.findings(code=5, **options) == {"lost_ignore_file": ["keys/api", "shop.db"]}
    assert project.findings("--exclude=*.db", "--exclude=keys", channel="flags") == {}
    assert project.findings(code=5) == {"lost_ignore_file": ["keys/api", "shop.db"]}
    assert project.live() == PAGES | rules
    assert project.findings("--delete-anyway") == {"lost_ignore_file": ["keys/api", "shop.db"]}


def test_ignore_rules_without_an_effect_are_named(served):
    served.build(
        PAGES | {".streamdiffignore": b".*\n!docs/.*", "docs/.streamdiffignore": b"*"}
    )
    message = served.publish("--dry-run").stderr
    assert "excludes itself" in message
    assert served.findings() == {"nested_ignore_file": ["docs/.streamdiffignore"]}


@pytest.mark.parametrize("rule", [b"source/private.csv", b"/source/private.csv"])
def test_an_ignore_rule_that_begins_with_the_source_ships_nothing(served, rule):
    served.build(PAGES | {".streamdiffignore": rule, "private.csv": b"customers"})
    assert "Write '/private.csv'" in served.publish(code=5).stderr


def test_an_ignore_file_outside_the_source_gets_a_warning(served, tmp_path, monkeypatch):
    (tmp_path / ".streamdiffignore").write_text("*.html\n")
    monkeypatch.chdir(tmp_path)
    assert "./.streamdiffignore is not used" in served.release(PAGES).stderr


def test_an_ignore_file_that_cannot_be_used_stops_the_release(served):
    path = served.build({".env": b"KEY=1"}) / ".streamdiffignore"
    for text, problem in (("a\n.env # secret\n", "line 2"), ("./.env\n", "matches nothing")):
        path.write_text(text)
        message = served.publish(code=64).stderr
        assert ".streamdiffignore" in message and problem in message
    path.unlink()
    path.symlink_to("missing")
    assert "regular file" in served.publish(code=64).stderr


def test_the_own_cache_and_state_stay_out_of_the_version(project, tmp_path, monkeypatch):
    files = PAGES | {".local/notes": b"the user's"}
    project.build(files)
    monkeypatch.delenv("STREAMDIFF_CACHE_DIR")
    monkeypatch.setenv("XDG_CACHE_HOME", str(project.source / ".cache [ci]"))
    monkeypatch.setenv("XDG_STATE_HOME", str(project.source / ".local/state"))
    project.publish()
    other = write_tree(tmp_path / "other", {"secret": noise(1)})
    project.run("publish", other, f"{project.name}-other", "--keep-base")
    assert noise(1) in read_tree(project.source).values()
    assert "nothing changed" in project.publish().stdout
    assert project.live() == files
