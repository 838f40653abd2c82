"""A pull into a directory deletes only the unedited files that an earlier pull wrote there."""

import json
import os
import random
import shutil
import struct
import subprocess
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from file_trees import is_partial, read_tree
from local_files import run_unprivileged, write_tree
from shared_server import own_keyspace
from streamdiff_tools import BINARY, run, run_json, wait_until
from test_sync_after_kill import kill_after_rename

server = own_keyspace

PAGES = {f"site/{number}.html": random.Random(number).randbytes(3000).hex().encode() for number in range(8)}
OWN = {".env": b"secret", "site/uploads/photo.jpg": b"photo"}
# The changes of a record in format 1.
RECORDED = bytes.fromhex(
    "970a62294cbd63af0100000000000000"  # the entire directory is recorded
    "57b8adbd07999108a75bba3e185c8acb"  # d/
    "ff642a749d7e01a477fa346855d819bb"  # d/file
    "a7d304d6ad9b4bbf1f30cc9dc5ff815e"  # link
    "1f6cb486ad70b02406f596d89052b4d5"  # left, which the keyspace has lost
    "4fb640172130bea397adb5791bb40701"  # forgotten
    "4fb640172130bea30000000000000000"  # and its removal
    "00000000000000000000000000000000"  # the end of that pull
    "00000000000000002f00c212ea3d375a"  # announced, by a pull that was killed
)


@pytest.fixture(autouse=True)
def records(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state/streamdiff/pulls"


class Site:
    def __init__(self, work, *place):
        self.work = work
        self.place = place
        self.dest = work / "dest"

    def push(self, files, *flags):
        shutil.rmtree(self.work / "source", ignore_errors=True)
        run("push", write_tree(self.work / "source", files), "--delete-anyway", *flags, *self.place)

    def pull(self, *flags, code=0):
        return run_json("pull", self.dest, *flags, *self.place, codes=(code,))

    def follow(self):
        return BackgroundCommand(self.work, "pull", self.dest, "--follow", "--json", *self.place)

    def files(self):
        return read_tree(self.dest, is_partial)


@pytest.fixture
def site(server, tmp_path):
    return Site(tmp_path, "--server", server.address)


def counts(result):
    return result["entries_deleted"], result["entries_kept"], result["entries_skipped"]


@pytest.mark.main_rows("server", "path", "repository")
@pytest.mark.parametrize("way", ["server", "path", "exclude", "repository", "archive", "no-cache"])
def test_only_unedited_files_of_earlier_pulls_are_deleted(site, tmp_path, monkeypatch, way):
    pushing = {"repository": [], "archive": ["--archive", "--atomic"]}.get(way, ["--atomic"])
    flags = {"path": ["--path=site"], "exclude": ["--exclude=.env"]}.get(way, [])
    if way == "repository":
        run("repo", "init", tmp_path / "repository")
        site = Site(tmp_path, "--repo", tmp_path / "repository")
    if way == "no-cache":
        monkeypatch.setenv("STREAMDIFF_CACHE_DIR", "")
    old = {"site/edited": b"old", "site/old/page": b"page", "site/uploads/readme": b"readme"}
    site.push(PAGES | old, *pushing)
    site.pull(*flags)
    own = OWN | {"site/edited": b"my edit"}
    write_tree(site.dest, own)
    site.push(PAGES, *pushing)
    kept = len(own) - bool(flags)
    assert counts(site.pull(*flags, "--dry-run")) == counts(site.pull(*flags)) == (2, kept, 0)
    assert site.files() == PAGES | own and not (site.dest / "site/old").exists()
    assert site.pull(*flags)["mode"] == "equal"

    new = PAGES | {"site/1.html": PAGES["site/1.html"] + b"more"}
    site.push(new, *pushing)
    result = site.pull(*flags)
    assert (result["patches"], counts(result)) == (1, (0, kept, 0))
    assert site.files() == new | own
    assert counts(site.pull(*flags, "--delete")) == (kept, 0, 0)


@pytest.mark.parametrize("answer", ["--no-delete", "--replace"])
def test_a_pull_without_a_record_lists_the_extra_files_until_it_gets_an_answer(site, answer):
    site.push(PAGES)
    history = {f".git/objects/{number}": b"%d" % number for number in range(30)}
    write_tree(site.dest, PAGES | OWN | history)
    for flags in (["--dry-run"], ["--delete-anyway"], []):
        said = run("pull", site.dest, *flags, *site.place, codes=(2,)).stderr
        assert all(text in said for text in (*OWN, "30 files in .git/", "--delete ", "--no-delete "))
    assert counts(site.pull(answer)) == counts(site.pull()) == (0, 32, 0)
    assert site.files() == PAGES | OWN | history


@pytest.mark.parametrize("flag", ["--delete", "--replace", "--exclude=/site/0.html"])
def test_a_pull_without_a_record_changes_nothing_beside_a_file_that_differs(site, flag):
    site.push(PAGES | {"new": b"new"})
    held = PAGES | {"site/0.html": b"outdated, or an edit"}
    write_tree(site.dest, held)
    for flags in (["--dry-run"], [], ["--no-delete"], ["--delete-anyway", "--delta=never"]):
        said = run("pull", site.dest, *flags, *site.place, codes=(5,)).stderr
        assert "site/0.html" in said and "site/1.html" not in said and flag.split("=")[0] in said
    assert site.files() == held
    site.pull(flag)
    assert site.files() == (held if "exclude" in flag else PAGES) | {"new": b"new"}


def test_a_pull_into_a_home_directory_leaves_its_own_record_alone(site, monkeypatch):
    site.push(PAGES | {"old": b"old"})
    site.dest.mkdir()
    monkeypatch.setenv("XDG_STATE_HOME", str(site.dest / ".local/state"))
    assert counts(site.pull()) == counts(site.pull("--delete")) == (0, 0, 0)
    site.push(PAGES)
    assert counts(site.pull()) == (1, 0, 0)
    for _ in range(2):
        run("push", site.dest, *site.place)
        assert site.pull()["entries_changed"] == site.pull("--replace")["entries_changed"] == 0


def test_a_dry_run_names_a_directory_that_delete_could_empty(site, server):
    site.push(PAGES)
    (write_tree(site.dest, PAGES | {"closed/file": b"mine"}) / "closed").chmod(0)
    assert "closed/: " in run_unprivileged("pull", site.dest, "--delete", "--dry-run", server=server, code=2).stderr
    (site.dest / "closed").chmod(0o700)


def test_a_follower_without_a_record_keeps_a_file_that_differs(site):
    site.push(PAGES | {"config": b"the template"})
    write_tree(site.dest, {"config": b"the only copy"})
    with site.follow() as follower:
        follower.wait_until(follower.lines, "the first round")
        assert [entry["path"] for entry in follower.lines()[0]["skipped"]] == ["config"]
    assert site.files() == PAGES | {"config": b"the only copy"}


def test_replace_overwrites_the_paths_of_the_keyspace_and_keeps_all_others(site):
    site.push(PAGES | {"old": b"old"})
    site.pull()
    write_tree(site.dest, OWN | {"site/0.html": b"my edit", "new": b"mine"})
    site.push(PAGES | {"new": b"theirs"})
    assert counts(site.pull("--replace", "--dry-run")) == counts(site.pull("--replace")) == (0, 3, 0)
    assert site.files() == PAGES | OWN | {"new": b"theirs", "old": b"old"}


def test_a_copy_from_another_tool_is_updated_but_loses_no_file(site):
    site.push(PAGES | {"gone": b"gone"})
    write_tree(site.dest, PAGES | {"gone": b"gone"})
    (site.dest / "site/0.html").chmod(0o600)
    site.pull()
    site.pull()
    new = PAGES | {"site/1.html": b"changed"}
    site.push(new)
    assert counts(site.pull()) == counts(site.pull()) == (0, 1, 0)
    assert site.files() == new | {"gone": b"gone"}
    assert counts(site.pull("--delete")) == (1, 0, 0)


@pytest.mark.parametrize("pushing", [[], ["--atomic"]], ids=["compared", "patch"])
def test_a_stale_push_does_not_cost_a_colleague_the_file_that_she_has_pushed(site, pushing):
    site.push(PAGES, *pushing)
    site.pull()
    report = {"reports/2026": random.Random(1).randbytes(50_000)}
    run("push", write_tree(site.dest, report), *pushing, *site.place)
    for flags in (["--dry-run"], []):
        assert site.pull(*flags)["entries_changed"] == 0
    site.push(PAGES, *pushing)
    assert counts(site.pull()) == (0, 1, 0)
    assert site.files() == PAGES | report


def test_a_file_that_cannot_be_read_counts_as_edited(site, server):
    site.push(PAGES | {"old": b"old"})
    site.pull()
    edits = {"site/0.html": b"my edit", "old": b"my other edit"}
    for name in edits:
        (write_tree(site.dest, edits) / name).chmod(0o200)
    site.push(PAGES | {"site/0.html": b"new"})
    result = json.loads(run_unprivileged("pull", site.dest, "--json", server=server, code=2).stdout)
    assert counts(result) == (0, 1, 1) and "cannot be read" in result["skipped"][0]["reason"]
    for name in edits:
        (site.dest / name).chmod(0o644)
    assert site.files() == PAGES | edits


@pytest.mark.parametrize("flags", [[], ["--replace"], ["--follow"]], ids=str)
def test_a_pull_opens_no_other_file(site, tmp_path, flags):
    site.push(PAGES)
    site.pull()
    write_tree(site.dest, OWN | {"app.log": b"a line\n"})
    new = PAGES | {"site/0.html": b"new"}
    site.push(new)
    # The tracer is a grandchild, so that the end of the block kills the pull itself.
    trace = ["strace", "-Df", "--seccomp-bpf", "-e", "trace=openat", "-o", str(tmp_path / "calls")]
    with BackgroundCommand(tmp_path, "pull", site.dest, "--json", *flags, *site.place, prefix=trace) as pull:
        wait_until(pull.lines, 90, "the first result")
        if "--follow" in flags:
            write_tree(site.dest, {"app.log": b"two\nlines\n"})
            site.push(PAGES)
            pull.wait_until(lambda: len(pull.lines()) > 1, "the next round")
        assert counts(pull.lines()[-1]) == (0, 3, 0)
    calls = (tmp_path / "calls").read_text()
    assert '"0.html"' in calls and not any(name in calls for name in ("app.log", "photo.jpg", '".env"'))


def test_a_follower_takes_over_an_equal_file_and_keeps_another(site):
    site.push(PAGES)
    site.pull()
    write_tree(site.dest, {"same": b"same", "other": b"mine"})
    with site.follow() as follower:
        follower.wait_until(follower.lines, "the first round")
        site.push(PAGES | {"same": b"same", "other": b"theirs"})
        follower.wait_until(lambda: follower.lines()[-1]["skipped"], "the conflict")
        assert [entry["path"] for entry in follower.lines()[-1]["skipped"]] == ["other"]
        site.push(PAGES | {"same": b"changed"})
        follower.wait_until(lambda: site.files()["same"] == b"changed", "the change")
    assert site.files() == PAGES | {"same": b"changed", "other": b"mine"}


def test_a_service_without_a_home_variable_finds_the_record(site, tmp_path, monkeypatch):
    if subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode:
        pytest.skip("needs a mount namespace")
    (tmp_path / "home").mkdir()
    (tmp_path / "passwd").write_text(f"service:x:{os.geteuid()}:0::{tmp_path}/home:/bin/false\n")
    service = ["unshare", "--mount", "sh", "-c", f'mount --bind {tmp_path}/passwd /etc/passwd && exec "$@"', "-"]
    site.push(PAGES | {"old": b"old"})
    with monkeypatch.context() as shell:
        shell.delenv("XDG_STATE_HOME")
        shell.setenv("HOME", str(tmp_path / "home"))
        site.pull()
    site.push(PAGES | {"site/0.html": b"new"})
    command = [*service, "env", "-u", "HOME", "-u", "XDG_STATE_HOME", BINARY, "pull", site.dest, *site.place]
    subprocess.run(command, check=True, timeout=90)
    assert site.files() == PAGES | {"site/0.html": b"new"}


def test_an_edit_stays_through_later_versions_until_it_is_moved_away(site):
    site.push(PAGES)
    site.pull()
    edit = {"site/0.html": b"my edit"}
    write_tree(site.dest, edit)
    for text in (b"second", b"third"):
        new = PAGES | {"site/0.html": text, "site/1.html": text}
        site.push(new)
        assert "site/0.html: it was edited" in run("pull", site.dest, *site.place, codes=(2,)).stderr
        assert site.files() == new | edit
    (site.dest / "site/0.html").rename(site.work / "saved")
    site.pull()
    assert site.files() == new


def test_files_in_the_way_and_edits_stay(site):
    site.push(PAGES | {"folder/page": b"page"})
    site.pull()
    own = {"file": b"my file", "name": b"my name", "folder/upload": b"my upload", "same": b"same"}
    own["site/0.html"] = b"edited"
    write_tree(site.dest, own)
    new = PAGES | {"file": b"new", "name/page": b"new", "folder": b"new", "same": b"same"}
    site.push(new)
    for flags in (["--dry-run"], [], ["--no-delete"]):
        skipped = {entry["path"] for entry in site.pull(*flags, code=2)["skipped"]}
        assert skipped - {"name/"} == {"file", "folder", "name/page", "site/0.html"}
    assert site.files() == PAGES | own
    site.pull("--delete")
    assert site.files() == new


def test_kept_files_do_not_weaken_the_guard(site):
    site.push(PAGES)
    site.pull()
    write_tree(site.dest, {f"uploads/{number}": b"%d" % number for number in range(20)})
    site.push({"other": b"other"})
    assert "8 of the 8 files" in run("pull", site.dest, *site.place, codes=(5,)).stderr
    assert counts(site.pull("--delete-anyway")) == (8, 20, 0)


def test_a_file_that_the_user_puts_back_stays(site):
    site.push(PAGES | {"left": b"left", "gone": b"gone"})
    site.pull()
    site.push(PAGES | {"left": b"left"})
    site.pull()
    write_tree(site.dest, {"gone": b"gone"})
    site.push(PAGES)
    assert counts(site.pull("--no-delete")) == (0, 2, 0)
    assert counts(site.pull()) == (1, 1, 0)
    assert site.files() == PAGES | {"gone": b"gone"}


def test_each_part_gets_its_own_record(site):
    parts = {"a/page": b"a", "a/same": b"1", "b/page": b"b", "b/same": b"2"}
    site.push(parts)
    write_tree(site.dest, parts | {"a/page": b"outdated", "b/page": b"outdated"})
    site.pull("--path=a", "--replace")
    run("pull", site.dest, "--path=b", *site.place, codes=(5,))
    site.pull("--path=b", "--replace")
    assert site.files() == parts


def test_a_moved_directory_keeps_its_record_and_a_copied_or_new_one_has_none(site, tmp_path, records):
    site.push(PAGES | {"old": b"old"})
    site.pull()
    site.push(PAGES)
    first = site.dest
    moved = first.rename(tmp_path / "moved")
    for place in (first, tmp_path / "copied"):
        site.dest = shutil.copytree(moved, place)
        assert site.pull(code=2)["kept"] == [{"key": "old"}]
    site.dest = moved
    assert counts(site.pull()) == (1, 0, 0)
    assert len(list(records.glob("*.files"))) == 3


def test_the_files_of_a_killed_pull_count_as_pulled(site, tmp_path):
    site.push(PAGES)
    site.pull()
    site.push(PAGES | {"new/a": b"first", "new/b": b"first", "passing/file": b"passing", "site/0.html": b"changed"})
    # New files get their names before a replaced one does.
    kill_after_rename(tmp_path, "0.html", "pull", site.dest, *site.place)
    assert site.files()["new/a"] == b"first" and site.files()["passing/file"] == b"passing"
    site.push(PAGES | {"new/a": b"second"})
    assert counts(site.pull()) == (2, 0, 0)
    assert site.files() == PAGES | {"new/a": b"second"} and not (site.dest / "passing").exists()


def test_without_a_state_directory_only_a_follower_knows_its_files(site, tmp_path):
    (tmp_path / "state").write_text("no directory")
    site.push(PAGES | {"first": b"1"})
    site.pull()
    site.push(PAGES)
    assert "XDG_STATE_HOME" in run("pull", site.dest, *site.place, codes=(2,)).stderr
    site.push(PAGES | {"second": b"2"})
    with site.follow() as follower:
        follower.wait_until(follower.lines, "the first round")
        write_tree(site.dest, OWN)
        site.push(PAGES)
        follower.wait_until(lambda: follower.lines()[-1]["entries_deleted"] == 1, "the deletion")
    assert site.files() == PAGES | OWN | {"first": b"1"}


def test_records_of_removed_directories_do_not_pile_up(site, tmp_path, records):
    site.push(PAGES)
    site.pull()
    [record] = records.glob("*.files")
    for number in range(100):
        (records / f"{number:064x}.files").write_bytes(record_of(tmp_path / f"removed-{number}", b""))
    site.dest = tmp_path / "other"
    site.pull()
    assert record.exists() and len(list(records.glob("*.files"))) <= 102 - 7


def record_of(directory: Path, changes: bytes) -> bytes:
    path = bytes(directory)
    return b"\x01" + bytes(32) + struct.pack("<IH", 0, len(path)) + path + changes


def test_a_record_of_format_1_is_read_and_a_damaged_one_keeps_everything(site, records):
    site.push(PAGES)
    site.pull()
    [record] = records.glob("*.files")
    write_tree(site.dest, {"d/file": b"file"} | {name: name.encode() for name in ("left", "forgotten", "announced")})
    (site.dest / "link").symlink_to("d")
    for damaged in (b"", b"damage", record_of(site.dest, RECORDED[1:])):
        record.write_bytes(damaged)
        assert counts(site.pull("--dry-run", code=2)) == (0, 5, 0)
    record.write_bytes(record_of(site.dest, RECORDED + b"cut"))
    assert counts(site.pull()) == (4, 1, 0)
    assert sorted(path.name for path in site.dest.iterdir()) == ["forgotten", "site"]


def test_a_record_is_rewritten_before_it_grows_long(site, records):
    site.push(PAGES | {"old": b"old"})
    site.pull()
    [record] = records.glob("*.files")
    with record.open("ab") as file:
        file.write(bytes(16 * 5000))
    site.push(PAGES | {"old": b"old", "new": b"new"})
    site.pull()
    assert record.stat().st_size < 1000
    write_tree(site.dest, OWN)
    site.push(PAGES)
    assert counts(site.pull()) == (2, 2, 0)


@pytest.mark.parametrize("flags", [[], ["--values"]], ids=["entries", "values"])
def test_a_follower_of_keys_survives_the_deletion_of_the_last_one(server, tmp_path, flags):
    dest = tmp_path / "keys.ndjson"
    run("put", "a", json.dumps({"id": "a"}), server=server)
    with BackgroundCommand(tmp_path, "pull", dest, "--follow", "--json", *flags, server=server) as follower:
        follower.wait_until(follower.lines, "the first round")
        run("delete", "a", server=server)
        follower.wait_until(lambda: dest.read_text() == "", "the deletion")
        run("put", "b", json.dumps({"id": "b"}), server=server)
        follower.wait_until(lambda: '"b' in dest.read_text(), "the next key")
