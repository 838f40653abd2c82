"""How senders read pieces: in runs from files, and once from packs and blob files."""

import os
import random
import re
import subprocess

import pytest

from file_trees import read_tree
from local_files import write_tree
from old_layouts import refuse_packs
from snapshots import WHOLE_CHUNKS
from streamdiff_tools import BINARY, Server, run, run_json

MIB = 1 << 20
PLAIN = ("--policy", "fixed", "--codec", "none")
each_suffix = pytest.mark.parametrize("suffix", [".pack", ".blob"])


def tracer(directory):
    """A file for each thread, so that no call is split over two lines."""
    directory.mkdir()
    log = str(directory / "calls")
    return ["strace", "-ff", "--seccomp-bpf", "-y", "-s", "0", "-e", "trace=pread64,readahead", "-o", log]


def results(directory, call, suffix):
    """What each traced `call` on a file with this suffix returned."""
    pattern = rf"^{call}\(\d+<[^>]*{re.escape(suffix)}>.* = (-?\d+)"
    return [int(result) for log in directory.iterdir() for result in re.findall(pattern, log.read_text(), re.MULTILINE)]


def stored(tmp_path, files, suffix):
    """A data directory that has the files in a pack or in a blob file."""
    server = Server(tmp_path / "data")
    if suffix == ".blob":
        refuse_packs(tmp_path, server)
    with server:
        run("push", write_tree(tmp_path / "source", files), *WHOLE_CHUNKS, server=server)
        run("compact", server=server)
    return tmp_path / "data"


def test_a_push_reads_runs_of_pieces(server, tmp_path):
    source = write_tree(tmp_path / "source", {"large": random.Random(1).randbytes(8 * MIB)})
    push = [BINARY, "push", source, *PLAIN, "--no-delete", "--server", server.address]
    subprocess.run([*tracer(tmp_path / "trace"), *push], check=True, capture_output=True)
    reads = results(tmp_path / "trace", "pread64", "/large")
    # With that flag, the scan and the sender each read the file, which has about 900 pieces.
    assert sum(reads) >= 16 * MIB and len(reads) < 300


def test_repeated_pieces_and_equal_files_arrive(server, tmp_path):
    numbers = random.Random(2)
    first, second = numbers.randbytes(100_000), numbers.randbytes(300_000)
    content = first + second + first + bytes(200_000) + second[::-1] + first
    files = {"a": content, "b": content, "ba": content[:50_000], "c": b"", "d": b"1"}
    run("push", write_tree(tmp_path / "source", files), *PLAIN, server=server)
    run("pull", tmp_path / "copy", *PLAIN, server=server)
    assert read_tree(tmp_path / "copy") == files


@pytest.mark.main_rows(".pack")
@each_suffix
def test_a_pull_reads_each_piece_once_and_ahead_or_in_runs(suffix, tmp_path):
    files = {"large": random.Random(3).randbytes(8 * MIB)}
    with Server(stored(tmp_path, files, suffix), prefix=tracer(tmp_path / "trace")) as server:
        run("pull", tmp_path / "copy", server=server)
    assert read_tree(tmp_path / "copy") == files
    # RocksDB keeps the pieces of a batch that is too small for a pack, such as the last one.
    assert 8 * MIB <= sum(sum(results(tmp_path / "trace", "pread64", each)) for each in (".pack", ".blob")) < 9 * MIB
    assert sum(results(tmp_path / "trace", "pread64", suffix)) > 7 * MIB
    if suffix == ".blob":
        assert 32 <= len(results(tmp_path / "trace", "readahead", suffix))
    else:
        assert len(results(tmp_path / "trace", "pread64", suffix)) < 100  # for about 500 pieces


@pytest.mark.main_rows(".pack")
@each_suffix
def test_a_pull_reads_neighbouring_small_files_together(suffix, tmp_path):
    files = {f"{number:03}": random.Random(number).randbytes(30_000) for number in range(200)}
    with Server(stored(tmp_path, files, suffix), prefix=tracer(tmp_path / "trace")) as server:
        run("pull", tmp_path / "copy", server=server)
    assert read_tree(tmp_path / "copy") == files
    reads = results(tmp_path / "trace", "pread64", suffix)
    assert sum(reads) > 5_000_000 and len(reads) < len(files)


@pytest.mark.main_rows(".pack")
@each_suffix
def test_a_file_that_is_cut_while_it_is_open_fails_the_pull(suffix, tmp_path):
    files = {f"{number:03}": random.Random(number).randbytes(30_000) for number in range(50)}
    with Server(stored(tmp_path, files, suffix)) as server:
        run("pull", tmp_path / "first", server=server)
        (file,) = server.data_dir.glob(f"state/*{suffix}")
        os.truncate(file, file.stat().st_size // 2)
        failure = run("pull", tmp_path / "second", server=server, codes=(3,))
        assert suffix[1:] in failure.stderr
    arrived = read_tree(tmp_path / "second") if (tmp_path / "second").exists() else {}
    assert all(arrived[name] == files[name] for name in arrived.keys() & files.keys())


@pytest.mark.main_rows(".pack")
@each_suffix
def test_a_snapshot_is_read_from_its_own_files(suffix, tmp_path):
    files = {name: random.Random(name).randbytes(500_000) for name in "ab"}
    with Server(stored(tmp_path, files, suffix)) as server:
        index = run_json("snapshot", "create", server=server)["index"]
        run("push", write_tree(tmp_path / "later", dict.fromkeys(files, b"later")), server=server)
        run("compact", server=server)
        run("pull", tmp_path / "copy", "--at", index, server=server)
    assert read_tree(tmp_path / "copy") == files
