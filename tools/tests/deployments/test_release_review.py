"""`publish` accepts ordinary releases, and refuses broken builds, with a server and with `--repo`."""

import os
import shlex
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

import reviewed_project
from background_command import BackgroundCommand
from broken_disk_shim import shim
from file_trees import read_tree
from local_files import write_tree
from proxy_faults import Hold
from reviewed_project import PAGES, Project, noise
from streamdiff_tools import BINARY, ROOT, wait_until
from tcp_proxy import Proxy

POINTER = b"version https://git-lfs.github.com/spec/v1\noid sha256:%s\nsize 200000\n" % (b"4d" * 32)

shared, served, project = reviewed_project.shared, reviewed_project.served, reviewed_project.project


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


def test_a_pointer_does_not_replace_a_model(project):
    good = PAGES | {"model.bin": noise(1)}
    project.release(good)
    project.build(good | {"model.bin": POINTER})
    for flags in (["--dry-run"], [], ["--delete-anyway"]):
        assert project.findings(*flags) == {"lfs_pointer_replaces_content": ["model.bin"]}
    assert "git lfs pull" in project.publish(channel="new", code=5).stderr
    assert project.live() == good
    assert project.accept() == "lfs-pointers"
    write_tree(project.source, {"page-0.html": b"edited"})
    assert project.findings() == {}


def test_the_review_uses_the_channel_and_not_the_newest_version(served):
    served.release(PAGES | {"model.bin": noise(1)})
    served.release(PAGES | {"model.bin": POINTER}, "--allow=lfs-pointers", channel="trial")
    served.publish(code=5)


# Builds that take a site down

SITE = PAGES | {"index.html": b"home"}


def relink(path, target):
    path.unlink()
    path.symlink_to(target)


def chmod(change, path):
    subprocess.run(["chmod", "-R", change, path], check=True)


DEAD_SITES = {
    "empty": (lambda source: write_tree(source, dict.fromkeys(SITE, b"")), "empty,no-index"),
    "no-index": (lambda source: (source / "index.html").unlink(), "no-index"),
    "empty-index": (lambda source: (source / "index.html").write_text(""), "no-index"),
    "dead-index": (lambda source: relink(source / "index.html", "gone/index.html"), "no-index"),
    "looping-index": (lambda source: relink(source / "index.html", "index.html"), "no-index"),
    "private-index": (lambda source: (source / "index.html").chmod(0o600), "unreadable"),
    "private": (lambda source: chmod("go-rwx", source), "unreadable"),
    "writable": (lambda source: chmod("a+w", source), "writable"),
}


@pytest.mark.main_rows(*(f"server-{name}" for name in DEAD_SITES), "repository-empty", "repository-private")
@pytest.mark.parametrize("name", DEAD_SITES)
def test_a_dead_site_goes_live_only_with_its_own_flag(project, name):
    damage, dangers = DEAD_SITES[name]
    project.release(SITE)
    damage(project.source)
    project.publish("--delete-anyway", "--allow=secrets", "--no-keep-base", code=5)
    assert project.live() == SITE
    assert project.accept() == dangers
    # Only writable files are refused although they are not new.
    write_tree(project.source, {"late.html": b""})
    assert list(project.findings()) == (["writable_files"] if name == "writable" else [])


@pytest.mark.parametrize("change", ["go-rwx", "a+w"])
def test_the_command_in_a_refusal_of_modes_works(served, change):
    served.release(SITE)
    chmod(change, served.source)
    subprocess.run(shlex.split(served.publish(code=5).stderr.split("`")[1]), check=True)
    assert "nothing changed" in served.publish().stdout


def test_a_closed_directory_counts_for_the_files_in_it(served):
    served.release({f"www/{name}": data for name, data in PAGES.items()} | {"private/notes": b"1"})
    (served.source / "private").chmod(0o700)
    assert served.findings() == {}
    (served.source / "www").chmod(0o750)
    assert list(served.findings()) == ["lost_read_permission"]


def test_a_linked_index_is_judged_by_its_target(served):
    served.build(PAGES | {"en/home.html": b"home"})
    (served.source / "default").symlink_to("en")
    (served.source / "index.html").symlink_to("./default/../default/home.html")
    served.publish()
    assert served.findings("--exclude=home.html") == {"lost_index_page": ["index.html"]}
    relink(served.source / "index.html", "page-0.html")
    assert served.findings() == {}


def test_a_preview_may_lack_the_page_of_another_but_needs_files(served):
    served.release(SITE, channel="pr-1")
    served.release(PAGES, channel="pr-2")
    served.build({})
    assert served.accept(channel="pr-3") == "empty"


def test_one_message_has_the_review_and_the_guard(served):
    served.release(SITE)
    message = served.release({"closed.txt": b"closed"}, code=5).stderr
    assert "9 of the 9 files" in message and message.endswith("--allow no-index\n")


def test_each_other_sign_is_refused_until_a_version_has_it(project):
    program = {"bin/run": b"#!/bin/sh\n", "notes": b"text"}
    project.build(PAGES | program | {"catalog.db": noise(1)})
    for name in program:
        (project.source / name).chmod(0o755)
    project.publish()
    project.build(PAGES | program | {"catalog.db": b"", "logo.png": POINTER})
    links = {"latest": project.source / "page-0.html", "shell": "/bin/sh", "blob": "../blob", "uploads": "../absent"}
    for name, target in links.items():
        (project.source / name).symlink_to(target)
    write_tree(project.work, {"blob": b"outside"})
    expected = {
        "lost_execute_permission": ["bin/run"],
        "file_shrank": ["catalog.db"],
        "new_lfs_pointer": ["logo.png"],
        "absolute_link_into_source": ["latest"],
        "link_out_of_source": ["blob"],
    }
    assert project.findings("--dry-run") == project.findings(channel="canary") == expected
    assert project.accept() == "not-executable,shrunk,lfs-pointers,links"
    write_tree(project.source, {"bin/run": b"#!/bin/sh\nfalse\n"})
    assert project.publish().stderr == ""


def test_an_unknown_danger_is_a_usage_error(served):
    served.build(PAGES)
    for names in ("secret", "secrets,", "repeated-keys"):
        assert "this command takes secrets, kept-back" in served.publish("--allow", names, code=64).stderr


# Sizes


def test_a_file_that_cannot_fit_is_refused_by_its_size(served):
    with open(served.build(PAGES) / "disk.img", "wb") as image:
        image.truncate(1 << 40)
    assert "disk.img has 1.1 TB" in served.publish(code=5).stderr
    assert served.name not in served.run("status").stdout
    assert "disk.img" in served.run("push", served.source, "--keyspace", served.name, code=1).stderr
    served.run("pull", served.work / "copy", "--keyspace", served.name, "--accept-loss")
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


def test_only_a_log_with_commits_matters(served, tmp_path):
    database = served.build(PAGES) / "catalog.db"
    commit_and_die(database, "create table prices(n)")
    log = Path(f"{database}-wal")
    assert served.findings("--exclude", "*-wal") == {"database_lacks_commits": ["catalog.db"]}
    assert served.findings() == {"database_has_log": ["catalog.db"]}
    assert served.accept() == "databases"
    write_tree(served.source, {"page-0.html": b"edited"})
    assert served.findings() == {}

    linked = Project(tmp_path / "linked", *served.flags)
    write_tree(linked.source, PAGES)
    (linked.source / "catalog.db").symlink_to(database)
    linked.publish("--copy-links", code=5)
    log.write_bytes(log.read_bytes()[:-1])
    assert linked.findings("--copy-links") == {}
    log.write_bytes(noise(1, 5000))
    assert linked.findings("--copy-links") == {"database_may_lack_commits": ["catalog.db"]}


# A build that is still running


def test_an_open_file_needs_its_flag(served):
    with open(served.build(PAGES) / "access.log", "ab"):
        assert served.accept() == "open-files"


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
            assert job.process.returncode == 5 and "still writing app.js" in job.stderr.read_text()
    assert served.live() == PAGES
    for path in served.source.iterdir():
        os.utime(path, (1, 1))
    assert "must stay unchanged" not in served.publish().stderr


CHANGES = {
    "comes": (lambda source: (source / "assets/late.js").write_text("late"), 5),
    "goes": (lambda source: (source / "page-0.html").unlink(), 5),
    "is-replaced": (lambda source: (source / "build.log").replace(source / "page-0.html"), 5),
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
