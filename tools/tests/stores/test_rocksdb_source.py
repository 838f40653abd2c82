"""`push rocksdb:DIR` against a real RocksDB that another process writes."""

import os
import random
import re
import shutil
import signal
import subprocess

import pytest

from background_command import BackgroundCommand
from manual_pages import MANUAL
from page_examples import steps_of
from streamdiff_tools import ROOT, freeze, run, run_json, wait_until

GAP = "has a gap"
# RocksDB 7.8 recycles WAL files only in this mode, and then crashes if it has a second column family.
RECYCLING = "recycle_log_file_num=2;wal_recovery_mode=kSkipAnyCorruptedRecords"


class Writer:
    """Runs rocksdb_writer.c, and models the content of its default column family."""

    def __init__(self, program, work):
        self.program = program
        self.path = work / "db"
        self.source = f"rocksdb:{self.path}"
        self.content = {}
        self.process = None

    def start(self, options="", families=2):
        command = [self.program, self.path, f"merge_operator=stringappend;{options}", str(families)]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=self.path.parent
        )

    def stop(self):
        if self.process:
            self.process.communicate(timeout=60)
        self.process = None

    def __call__(self, *commands):
        for command in commands:
            print(command, file=self.process.stdin, flush=True)
            assert self.process.stdout.readline() == "ok\n"
            match command.split():
                case ["merge", key, value] if key in self.content:
                    self.content[key] += f",{value}"
                case ["put" | "merge" | "ingest", key, value]:
                    self.content[key] = value
                case ["delete", key]:
                    self.content.pop(key, None)
                case ["range", lower, upper]:
                    self.content = {key: value for key, value in self.content.items() if not lower <= key < upper}

    def fill(self, count):
        self(*(f"put {number:04d} first" for number in range(count)), "write")

    def newest(self, pattern):
        return max(self.path.glob(pattern))

    def churn(self, numbers, batches):
        for _ in range(batches):
            for _ in range(numbers.randint(1, 6)):
                key = numbers.randrange(2000)
                command = numbers.choice(["put", "put", "merge", "other", "delete"])
                value = "" if command == "delete" else numbers.randbytes(numbers.randint(1, 80)).hex()
                self(f"range {key:04d} {key + 5:04d}" if numbers.random() < 0.02 else f"{command} {key:04d} {value}")
            self("write")


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    path = tmp_path_factory.mktemp("writer") / "rocksdb_writer"
    subprocess.run(
        ["cc", "-Wall", "-Werror", "-o", path, ROOT / "tools/tests/shims/rocksdb_writer.c", "-lrocksdb"], check=True
    )
    return path


@pytest.fixture
def writer(program, tmp_path):
    writer = Writer(program, tmp_path)
    yield writer
    writer.stop()


def scan(server, *flags):
    return {entry["key"]: entry["value"] for entry in run_json("scan", *flags, server=server)["entries"]}


def await_equal(push, writer, server):
    push.wait_until(lambda: scan(server) == writer.content, "equal content")


@pytest.mark.main_rows("archive-and-blobs")
@pytest.mark.parametrize(
    "options", ["", "WAL_ttl_seconds=600;wal_dir={}/wal;enable_blob_files=true"], ids=["default", "archive-and-blobs"]
)
def test_follows_batches_range_deletes_flushes_and_restarts(writer, server, tmp_path, options):
    numbers = random.Random(1)
    writer.start(options.format(tmp_path))
    writer.fill(2000)
    with BackgroundCommand(tmp_path, "push", writer.source, "--follow", "--json", server=server) as push:
        push.wait_until(push.lines, "the first round")
        writer(*(f"put hot {number}" for number in range(100)), "put gone 1", "delete gone", "write")
        push.wait_until(lambda: len(push.lines()) == 2, "the second round")
        assert push.lines()[1]["entries_changed"] == 1
        writer.churn(numbers, 200)
        writer("range 0100 0300", "put long " + "x" * 300_000, "write", "delete long", "write")
        await_equal(push, writer, server)
        writer("delete hot", "write", "flush", "compact")
        await_equal(push, writer, server)
        assert GAP not in push.stderr.read_text()

        for step in range(12):
            writer.churn(numbers, 30)
            writer("compact" if step % 4 == 3 else "flush")
        writer.churn(numbers, 30)
        writer.stop()
        server.kill()
        writer.start(options.format(tmp_path))
        writer.churn(numbers, 30)
        server.start()
        await_equal(push, writer, server)
    run("verify", writer.source, server=server)


@pytest.mark.quick
def test_an_atomic_follow_publishes_a_version_for_each_round(writer, server, tmp_path):
    writer.start()
    writer.fill(10)
    command = ["push", writer.source, "--follow", "--atomic", "--json"]
    run(*command, "--tag", "once", server=server, codes=(64,))
    with BackgroundCommand(tmp_path, *command, server=server) as push:
        push.wait_until(push.lines, "the first round")
        first = dict(writer.content)
        writer("put new 1", "delete 0001", "write")
        push.wait_until(lambda: len(push.lines()) == 2, "the second round")
    assert [each["version"] for each in push.lines()] == [1, 2]
    assert (scan(server, "--at", "v1"), scan(server)) == (first, writer.content)


def test_writes_that_the_wal_lacks_arrive_and_deletions_stay_guarded(writer, server, tmp_path):
    writer.start()
    writer.fill(300)
    with BackgroundCommand(tmp_path, "push", writer.source, "--follow", server=server) as push:
        await_equal(push, writer, server)
        freeze(push.process.pid)
        writer("flush", "delete 0001", "write")
        unseen = writer.newest("*.log")
        writer("flush", "put 0299 after", "write")
        # RocksDB removes a retired WAL file only after the flush has returned.
        wait_until(lambda: not unseen.exists(), 60, "the removal of the WAL file")
        push.process.send_signal(signal.SIGCONT)
        await_equal(push, writer, server)
        assert GAP in push.stderr.read_text()

        # Neither the flush nor the ingestion raises the sequence number.
        writer("put 0002 hidden", "unlogged", "put 0298 logged", "write")
        push.wait_until(lambda: scan(server)["0298"] == "logged", "the logged write")
        writer("flush", "ingest z ingested")
        await_equal(push, writer, server)

        before = scan(server)
        writer("range 0000 0250", "unlogged", "flush")
        assert push.process.wait(90) == 5
        assert scan(server) == before


@pytest.mark.parametrize("flags", [(), ("--stop-on-mass-deletion",)], ids=["warns", "stops"])
def test_follow_counts_deletions_across_rounds(writer, server, tmp_path, flags):
    writer.start()
    writer.fill(40)
    with BackgroundCommand(tmp_path, "push", writer.source, "--follow", *flags, server=server) as push:
        for first_kept in (8, 16, 24):
            await_equal(push, writer, server)
            before = dict(writer.content)
            writer(f"range 0000 {first_kept:04d}", "write")
        if flags:
            assert push.process.wait(90) == 5
            assert scan(server) == before
        else:
            await_equal(push, writer, server)
    assert "lost 24 of 40 entries" in push.stderr.read_text()


def test_one_push_selects_keys_lists_large_ones_and_leaves_the_directory_alone(writer, server):
    writer.start()
    writer("put a/1 flushed", "write", "flush", "put a/2 logged", "put a/x 1", "put b 1", "other o 1")
    writer("put a/large " + "x" * ((1 << 20) + 1), "write")
    writer.stop()
    (writer.path / "000099.sst.trash").write_text("RocksDB deletes such files when it opens a database")

    def files():
        return {path: (path.stat().st_size, path.stat().st_ctime_ns) for path in [writer.path, *writer.path.rglob("*")]}

    before = files()
    for key in ("a/large", "c"):
        run("put", key, "kept", server=server)
    done = run("push", writer.source, "--prefix", "a/", "--exclude", "x", server=server, codes=(2,))
    assert "a/large" in done.stderr and "column families other" in done.stderr
    assert scan(server) == {"a/1": "flushed", "a/2": "logged", "a/large": "kept", "c": "kept"}
    run("push", writer.source, "--column-family", "other", "--keyspace", "other", server=server)
    assert scan(server, "--keyspace", "other") == {"o": "1"}
    run("push", writer.source, "--column-family", "missing", server=server, codes=(5,))
    assert files() == before


def test_unusable_sources_are_refused(writer, server, tmp_path):
    assert "not a RocksDB" in run("push", writer.source, "--follow", server=server, codes=(1,)).stderr
    assert not writer.path.exists()
    writer.start("comparator=rocksdb.ReverseBytewiseComparator")
    writer.fill(3)
    assert "comparator" in run("push", writer.source, server=server, codes=(5,)).stderr
    for arguments in (
        ["push", "rocksdb:"],
        ["push", "-", "--follow"],
        ["push", tmp_path, "--column-family", "other"],
        ["push", writer.source, "--follow", "--dry-run"],
        ["pull", writer.source],
    ):
        run(*arguments, server=server, codes=(64,))


def overwrite(path, offset, data):
    with path.open("r+b") as file:
        file.seek(offset, os.SEEK_END if offset < 0 else os.SEEK_SET)
        file.write(data)


def write_history(writer, options=""):
    """Leaves an old table, a newer one and a WAL of three blocks. Losing any of them reverts some keys."""
    writer.start(options, families=1)
    writer.fill(100)
    writer("flush", *(f"put {number:04d} {'second' * 9}" for number in range(80, 130)), "write")
    manifest_size = writer.newest("MANIFEST-*").stat().st_size
    writer("flush")
    for number in range(90):
        writer(f"put {number:04d} {'third' * 200}", "write")
    writer.stop()
    return manifest_size


def split_wal(writer):
    """Moves the second half of the WAL into a later file, as after a switch of memtables. Returns the first file."""
    first = writer.newest("*.log")
    data = first.read_bytes()
    record = 7 + int.from_bytes(data[4:6], "little")
    first.with_name("000900.log").write_bytes(data[10 * record : 20 * record])
    first.write_bytes(data[: 10 * record])
    return first


# name: owner's options, damaged file, damage, exit code, pattern in the message, in RocksDB 7's or 9's words
FAULTS = {
    "missing table": ("", "*.sst", os.remove, 3, r"is missing|\.sst: No such file"),
    "short table": ("", "*.sst", lambda path: os.truncate(path, 100), 3, "too short|size mismatch"),
    "corrupt block": ("", "*.sst", lambda path: overwrite(path, 10, b"xxxx"), 3, "checksum mismatch"),
    "corrupt footer": ("", "*.sst", lambda path: overwrite(path, -8, b"xxxx"), 3, "magic number"),
    "newer format": ("", "*.sst", lambda path: overwrite(path, -12, b"\x63"), 5, "format_version=5"),
    "missing blob file": ("enable_blob_files=true", "*.blob", os.remove, 3, "is missing"),
    "corrupt record": ("", "*.log", lambda path: overwrite(path, 5000, b"xxxx"), 3, "checksum mismatch"),
    "zeroed block": ("", "*.log", lambda path: overwrite(path, 0, bytes(65536)), 3, "restore"),
    "wrong length": ("", "*.log", lambda path: overwrite(path, 65536 + 4, b"\xf0\x7f"), 3, "record is corrupt"),
    "corrupt recycled record": (RECYCLING, "*.log", lambda path: overwrite(path, 5000, b"xxxx"), 3, "is corrupt"),
}


def assert_refused(writer, server, code, *parts):
    for command in (["push"], ["push", "--follow"], ["verify"]):
        message = run(*command, writer.source, server=server, codes=(code,)).stderr
        assert all(re.search(part, message) for part in parts), message
    assert scan(server) == writer.content


@pytest.mark.parametrize("fault", FAULTS)
def test_a_damaged_file_fails_the_push_before_any_change(writer, server, fault):
    options, pattern, damage, code, cause = FAULTS[fault]
    write_history(writer, options)
    run("push", writer.source, server=server)
    path = writer.newest(pattern)
    damage(path)
    assert_refused(writer, server, code, path.name, cause)


def test_lost_wal_files_and_a_stale_manifest_fail_the_push(writer, server, tmp_path):
    manifest_size = write_history(writer)
    run("push", writer.source, server=server)
    intact = shutil.copytree(writer.path, tmp_path / "intact")

    def restore():
        shutil.rmtree(writer.path)
        shutil.copytree(intact, writer.path)

    os.truncate(writer.newest("MANIFEST-*"), manifest_size)
    assert_refused(writer, server, 3, "MANIFEST-", writer.newest("*.sst").name)
    restore()
    writer.newest("*.log").unlink()
    assert_refused(writer, server, 3, "WAL file", "is missing")
    restore()
    first = split_wal(writer)
    os.truncate(first, first.stat().st_size - 1500)
    assert_refused(writer, server, 3, first.name, "cut short")
    first.unlink()
    assert_refused(writer, server, 3, "000900.log", "before this one is missing")


@pytest.mark.parametrize("was_flushed", [False, True])
def test_each_wal_file_of_several_column_families_is_needed(writer, server, tmp_path, was_flushed):
    writer.start("disable_auto_compactions=true")
    writer.fill(100)
    if was_flushed:
        writer("flush")
    for step in range(3):
        writer(f"put {step:04d} second", f"other {step} 1", "write", *["flush-other"] * (step < 2))
    writer.stop()
    run("push", writer.source, server=server)
    logs = sorted(writer.path.glob("*.log"))
    assert len(logs) == 3
    for log in logs:
        aside = log.rename(tmp_path / "aside")
        assert_refused(writer, server, 3, "WAL file", "is missing")
        aside.rename(log)
    run("verify", writer.source, server=server)


def test_a_torn_last_record_and_a_checkpoint_are_read(writer, server):
    writer.start()
    writer.fill(50)
    writer("flush")
    flushed = dict(writer.content)
    writer("put logged 1", "write", "put torn " + "x" * 100_000, "write")
    writer.stop()
    os.truncate(writer.newest("*.log"), 70_000)
    run("push", writer.source, server=server)
    assert scan(server) == {**flushed, "logged": "1"}
    for path in [*writer.path.glob("*.log"), writer.path / "LOCK", writer.path / "IDENTITY"]:
        path.unlink()
    run("push", writer.source, server=server)
    assert scan(server) == flushed


@pytest.mark.main_rows("recycled WAL")
@pytest.mark.parametrize(
    "options",
    [
        RECYCLING,
        "num_levels=12;level_compaction_dynamic_level_bytes=true",
        "track_and_verify_wals_in_manifest=true;wal_compression=kZSTD",
    ],
    ids=["recycled WAL", "many levels", "tracked and compressed WAL"],
)
def test_follows_a_database_with_other_options(writer, server, tmp_path, options):
    writer.start(options, families=1 if options == RECYCLING else 2)
    for step in range(3):
        writer(*(f"put {number:04d} {step:0100d}" for number in range(600)), "write", "flush", "compact")
    writer("put short 1", "write")
    if options == RECYCLING:
        assert writer.newest("*.log").stat().st_size > 60_000, "old records follow the new one"
    with BackgroundCommand(tmp_path, "push", writer.source, "--follow", server=server) as push:
        for step in range(3):
            await_equal(push, writer, server)
            writer(f"put short {step}0", "write")
        await_equal(push, writer, server)


@pytest.mark.parametrize("cause", ["PlainTable", "format_version=5"])
def test_following_is_refused_before_the_first_unreadable_table(writer, server, cause):
    plain = "plain_table_factory={user_key_len=0;hash_table_ratio=0};allow_mmap_reads=true"
    writer.start(plain if cause == "PlainTable" else "")
    writer.fill(3)
    options = writer.newest("OPTIONS-*")
    options.write_text(options.read_text().replace("format_version=5", "format_version=6"))
    assert not list(writer.path.glob("*.sst"))
    assert cause in run("push", writer.source, "--follow", server=server, codes=(5,), timeout=60).stderr
    run("get", "0001", server=server, codes=(1,))


def test_another_table_type_is_refused_by_name(writer, server):
    writer.start("plain_table_factory={user_key_len=0;hash_table_ratio=0};allow_mmap_reads=true")
    writer.fill(3)
    writer("flush")
    assert "PlainTable" in run("push", writer.source, server=server, codes=(5,)).stderr


@pytest.mark.parametrize(
    ("fault", "code", "cause"),
    [("lost table", 3, "is missing"), ("restored", 5, "went back"), ("replaced", 5, "has replaced")],
)
def test_following_ends_when_the_database_loses_writes(writer, server, tmp_path, fault, code, cause):
    writer.start()
    writer.fill(100)
    older = shutil.copytree(writer.path, tmp_path / "older")
    with BackgroundCommand(tmp_path, "push", writer.source, "--follow", server=server) as push:
        writer("flush", "put 0001 second", "write")
        await_equal(push, writer, server)
        freeze(push.process.pid)
        writer("flush")
        writer.stop()
        if fault == "lost table":
            writer.newest("*.sst").unlink()
        else:
            shutil.rmtree(writer.path)
            older.rename(writer.path)
        if fault == "replaced":
            (writer.path / "IDENTITY").write_text("another")
        push.process.send_signal(signal.SIGCONT)
        assert push.process.wait(90) == code
        assert cause in push.stderr.read_text()
    assert scan(server) == writer.content


def test_a_link_to_the_database_is_resolved_once(writer, server, tmp_path):
    writer.start()
    writer.fill(10)
    shutil.copytree(writer.path, tmp_path / "older")
    link = tmp_path / "current"
    link.symlink_to(writer.path)
    with BackgroundCommand(tmp_path, "push", f"rocksdb:{link}", "--follow", server=server) as push:
        await_equal(push, writer, server)
        link.unlink()
        link.symlink_to(tmp_path / "older")
        writer("put 0001 second", "write", "flush")
        await_equal(push, writer, server)


def test_the_example_of_the_manual_copies_a_running_database(writer, server):
    writer.start()
    writer.fill(10)
    (example,) = [step for step in steps_of((MANUAL / "Keys.md").read_text()) if "rocksdb:" in step.commands]
    for command in example.commands.replace("rocksdb:/var/lib/app/db", writer.source).splitlines():
        run(*command.split()[1:], server=server)
    assert scan(server, "--keyspace", "app") == writer.content
