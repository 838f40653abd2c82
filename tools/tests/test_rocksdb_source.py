"""`push rocksdb:DIR` against a real RocksDB that another process writes."""

import random
import signal
import subprocess

import pytest

from background_command import BackgroundCommand
from streamdiff_tools import ROOT, run, run_json

GAP = "has a gap"


class Writer:
    """Runs rocksdb_writer.c, and models the content of its default column family."""

    def __init__(self, program, work):
        self.program = program
        self.path = work / "db"
        self.source = f"rocksdb:{self.path}"
        self.content = {}
        self.process = None

    def start(self, options=""):
        command = [self.program, self.path, f"merge_operator=stringappend;{options}"]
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
        ["cc", "-Wall", "-Werror", "-o", path, ROOT / "tools/tests/rocksdb_writer.c", "-lrocksdb"], check=True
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


def test_writes_that_the_wal_lacks_arrive_and_deletions_stay_guarded(writer, server, tmp_path):
    writer.start()
    writer.fill(300)
    with BackgroundCommand(tmp_path, "push", writer.source, "--follow", server=server) as push:
        await_equal(push, writer, server)
        push.process.send_signal(signal.SIGSTOP)
        writer("flush", "delete 0001", "write", "flush", "put 0299 after", "write")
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
        ["push", tmp_path, "--follow"],
        ["push", tmp_path, "--column-family", "other"],
        ["push", writer.source, "--follow", "--dry-run"],
        ["pull", writer.source],
    ):
        run(*arguments, server=server, codes=(64,))
