"""A pull remembers the pieces that it wrote and copies kept runs, and neither hides a changed byte."""

import contextlib
import os
import pathlib
import random

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import shim
from deploy_commands import deploying_once
from local_files import wait_until_cacheable, write_tree
from published_repository import PublishedRepository
from shared_server import own_keyspace
from streamdiff_tools import run, run_json

OLD = random.Random(1).randbytes(1 << 20)
NEW = OLD[:500_000] + b"edit" + OLD[500_004:]

server = own_keyspace


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    return shim(tmp_path_factory.mktemp("shim"), pathlib.Path(__file__).parents[1] / "shims/pull_races.c")


class Copy:
    """A keyspace with the file `d/large`, and a directory that is pulled from it."""

    def __init__(self, work, server, library):
        self.work = work
        self.server = server
        self.library = library
        self.dest = work / "dest"
        self.file = self.dest / "d/large"
        self.log = work / "races"

    def run(self, *arguments, codes=(0,)):
        return run_json(*arguments, server=self.server, codes=codes)

    def push(self, content, *flags):
        self.run("push", write_tree(self.work / "source", {"d/large": content, "small": b"small"}), *flags)

    def environment(self, race):
        self.log.write_text("")
        return {"LD_PRELOAD": str(self.library), "RACE": race, "RACE_LOG": str(self.log)}

    @contextlib.contextmanager
    def racing(self, race=""):
        with pytest.MonkeyPatch.context() as patch:
            for name, value in self.environment(race).items():
                patch.setenv(name, value)
            yield

    def pull(self, *flags, race="", codes=(0,)):
        with self.racing(race):
            return self.run("pull", self.dest, *flags, codes=codes)

    def count(self, event):
        return self.log.read_text().split().count(event)


@pytest.fixture
def copy(tmp_path, server, library, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return Copy(tmp_path, server, library)


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def swap_remembered_digests(work, file):
    """Makes the cache wrong about the first two pieces of `file`. Only a scan that does not hash them believes it."""
    status = file.stat()
    stamp = status.st_mtime_ns.to_bytes(8, "little") + status.st_ctime_ns.to_bytes(8, "little")
    [cache] = [path for path in (work / "cache").glob("*.scan") if stamp in path.read_bytes()]
    body = bytearray(cache.read_bytes()[:-4])
    first = body.index(stamp) + len(stamp) + 8 + 4  # after the fingerprint and the number of pieces
    second = first + 40
    body[first : first + 32], body[second : second + 32] = body[second : second + 32], body[first : first + 32]
    cache.write_bytes(body + crc32c(body).to_bytes(4, "little"))


@pytest.mark.main_rows("[]", "['--path', 'd']")
@pytest.mark.parametrize("flags", [[], ["--delta", "never"], ["--path", "d"], ["--no-delete"]], ids=str)
def test_the_next_scan_confirms_what_a_pull_wrote(copy, flags):
    for content in (OLD, NEW):
        copy.push(content)
        copy.pull(*flags)
        assert copy.file.read_bytes() == content
        assert copy.pull(*flags)["mode"] == "equal"
        assert copy.count("fingerprint") == 1


def test_an_archive_and_a_push_use_the_remembered_pieces(copy):
    copy.push(OLD, "--archive")
    copy.pull()
    assert copy.pull()["mode"] == "equal"
    assert copy.count("fingerprint") == 1
    copy.push(NEW, "--archive")
    copy.pull()
    with copy.racing():
        copy.run("push", copy.dest, "--archive")
    assert copy.count("fingerprint") == 1
    copy.run("verify", copy.dest)


def test_remembering_keeps_the_stamps_of_untouched_files(copy):
    """The set-id bit is not restored, so every pull receives the record of `kept` and leaves the file alone."""
    source = write_tree(copy.work / "source", {"kept": b"kept", "d/large": OLD})
    (source / "kept").chmod(0o4755)
    copy.run("push", source, "--archive")
    copy.pull()
    status = (copy.dest / "kept").stat()
    stamp = status.st_mtime_ns.to_bytes(8, "little") + status.st_ctime_ns.to_bytes(8, "little")
    wait_until_cacheable()
    (source / "d/large").write_bytes(NEW)
    copy.run("push", source, "--archive")
    copy.pull()
    [cache] = [path.read_bytes() for path in (copy.work / "cache").glob("*.scan") if stamp in path.read_bytes()]
    assert cache.startswith(b"SDSCAN03")


def test_a_pull_from_a_repository_remembers_and_copies(copy):
    repo = PublishedRepository(copy.work)
    repo.push({"d/large": OLD})
    repo.pull(copy.dest)
    repo.push({"d/large": NEW})
    with copy.racing():
        repo.pull(copy.dest)
    assert copy.file.read_bytes() == NEW
    assert copy.count("copy") > 0
    assert copy.count("fingerprint") == 2  # the old file and the new one


def test_follow_confirms_what_it_wrote_without_a_cache_file(copy, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", "")
    copy.push(OLD)
    prefix = ["env", *(f"{name}={value}" for name, value in copy.environment("").items())]
    arguments = ["pull", copy.dest, "--follow", "--json"]
    with BackgroundCommand(copy.work, *arguments, server=copy.server, prefix=prefix) as follower:
        follower.wait_until(follower.lines, "the first round")
        copy.push(NEW)
        follower.wait_until(lambda: copy.file.read_bytes() == NEW, "the edit")
        assert copy.count("fingerprint") >= 3  # two writes, and the scan between them
        with copy.file.open("r+b") as file:
            file.write(b"local")
        follower.wait_until(lambda: copy.file.read_bytes() == NEW, "the repair")


@pytest.mark.parametrize("replaces", [False, True])
def test_an_edit_before_the_stamp_is_taken_is_found(copy, replaces):
    if replaces:
        copy.push(OLD)
        copy.pull()
    copy.push(NEW)
    copy.pull(race="rename")
    edited = copy.file.read_bytes()
    assert edited != NEW
    assert crc32c(edited[:200]) == crc32c(NEW[:200])
    assert copy.pull("--dry-run", "--delete", codes=None)["entries_changed"] == 1
    assert copy.count("fingerprint") == 1, "the stamp was the remembered one"
    copy.run("push", copy.dest)
    assert run("get", "d/large", server=copy.server, text=False).stdout == edited


def test_an_edit_with_a_restored_mtime_is_undone(copy):
    copy.push(OLD)
    copy.pull()
    before = copy.file.stat()
    with copy.file.open("r+b") as file:
        file.write(NEW)
    os.utime(copy.file, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert copy.pull(codes=(2,))["entries_skipped"] == 1
    assert copy.pull("--delete")["entries_changed"] == 1
    assert copy.file.read_bytes() == OLD


def test_a_pull_recovers_from_wrong_remembered_pieces(copy):
    copy.push(OLD)
    copy.pull()
    swap_remembered_digests(copy.work, copy.file)
    copy.push(NEW)
    assert "patch_failure" in copy.pull("--delete"), "the pull hashed the file instead of believing the cache"
    assert copy.file.read_bytes() == NEW
    assert copy.pull()["mode"] == "equal"


@pytest.mark.main_rows("edit-pull", "rot-deploy")
@pytest.mark.parametrize("deploys", [False, True], ids=["pull", "deploy"])
@pytest.mark.parametrize("race", ["edit", "rot"])
def test_a_wrong_copy_never_gets_the_name(copy, race, deploys):
    file = copy.dest / "current/d/large" if deploys else copy.file
    command = deploying_once(copy.dest) if deploys else ["pull", copy.dest]
    copy.push(OLD)
    with copy.racing():
        copy.run(*command)
    copy.push(NEW)
    with copy.racing(race):
        done = run(*command, server=copy.server, codes=None)
    assert copy.count("edit") == 1
    if done.returncode == 0:
        assert file.read_bytes() == NEW
    else:
        assert race == "edit" and "d/large" in done.stderr
        assert file.read_bytes()[1000:] == OLD[1000:]
    with copy.racing():
        copy.run(*command, *([] if deploys else ["--delete"]))
    assert file.read_bytes() == NEW


@pytest.mark.main_rows("short-calls0", "refuse-late-calls2")
@pytest.mark.parametrize(("race", "calls"), [("short", range(100, 1000)), ("refuse", [1]), ("refuse-late", [2])])
def test_the_copy_does_not_depend_on_the_kernel(copy, race, calls):
    copy.push(OLD)
    copy.pull()
    copy.push(NEW)
    assert copy.pull(race=race)["bytes_received"] < len(NEW) / 10
    assert copy.file.read_bytes() == NEW
    assert copy.count("copy") in calls


def test_moved_repeated_and_zero_runs_are_copied(copy):
    rng = random.Random(2)
    blocks = [rng.randbytes(size) for size in (9 << 20, 300_000, 70_001, 4096)] + [bytes(2 << 20)]
    order = list(range(len(blocks)))
    for step in range(3):
        content = b"".join(blocks[index] for index in order)
        copy.push(content)
        received = copy.pull()["bytes_received"]
        assert copy.file.read_bytes() == content
        assert step == 0 or received < 1 << 20
        assert copy.file.stat().st_blocks * 512 < len(content) - (1 << 20), "the zeros are no hole"
        order = [*rng.sample(order, len(order)), rng.randrange(1, len(blocks))]
    assert copy.pull()["mode"] == "equal"
    copy.run("verify", copy.dest)
