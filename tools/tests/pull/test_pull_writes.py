"""A pull writes adjacent pieces together and syncs in the background. No file gets its name before its sync."""

import errno
import random
import signal
import subprocess

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import shim
from file_trees import is_partial, read_tree
from local_files import write_tree
from streamdiff_tools import BINARY, Server, run

# More than two batches of 1,024.
MANY = {f"{number:04}": b"file %d" % number for number in range(2100)}
LARGE = {"large": random.Random(1).randbytes(3 << 20), "small": random.Random(2).randbytes(40_000)}
ONE_FILE_THREAD = "NIO_SINGLETON_BLOCKING_POOL_THREAD_COUNT=1"


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    work = tmp_path_factory.mktemp("pull-writes")
    with Server(work / "data") as server:
        for name, files in {"many": MANY, "large": LARGE}.items():
            run("push", write_tree(work / name, files), "--keyspace", name, server=server)
        server.library = shim(work)
        yield server


def breaking(source, **settings):
    variables = [f"BREAK_{name.upper()}={value}" for name, value in settings.items()]
    return ["env", f"LD_PRELOAD={source.library}", *variables]


def pull(source, keyspace, dest, prefix, *flags):
    command = [*prefix, BINARY, "pull", dest, "--keyspace", keyspace, *flags, "--server", source.address]
    return subprocess.run(command, capture_output=True, text=True, timeout=300)


def named(dest):
    return read_tree(dest, is_partial)


def test_writing_continues_during_a_sync_and_names_wait_for_it(source, tmp_path):
    dest, hold, log = tmp_path / "dest", tmp_path / "hold", tmp_path / "log"
    hold.touch()
    prefix = breaking(source, call="syncfs", hold=1, log=log, **{"while": hold})
    with BackgroundCommand(tmp_path, "pull", dest, "--keyspace", "many", server=source, prefix=prefix) as command:
        command.wait_until(lambda: log.exists() and "held" in log.read_text(), "the first sync")
        command.wait_until(lambda: len(list(dest.glob(".*.part"))) > len(MANY), "all files and the journal")
        assert not named(dest)
        hold.unlink()
        assert command.process.wait(300) == 0
    assert named(dest) == MANY and len(list(dest.iterdir())) == len(MANY)


def test_one_failed_sync_fails_the_pull_and_names_no_file(source, tmp_path):
    dest, log = tmp_path / "dest", tmp_path / "log"
    failed = pull(source, "many", dest, breaking(source, call="syncfs", errno=errno.EIO, times=1, log=log))
    assert log.read_text().startswith("failed syncfs")
    assert failed.returncode == 1 and "Input/output error" in failed.stderr
    assert not list(dest.iterdir()), "the next pull would trust partial files that the disk may lack"
    run("pull", dest, "--keyspace", "many", server=source)
    assert named(dest) == MANY


def test_a_signal_ends_a_pull_whose_only_file_thread_is_busy(source, tmp_path):
    dest, log, rng = tmp_path / "dest", tmp_path / "log", random.Random(3)
    files = {str(number): rng.randbytes(100_000) for number in range(200)}
    run("push", write_tree(tmp_path / "slow", files), "--keyspace", "slow", server=source)
    prefix = [*breaking(source, call="write", path=".part", delay=50, log=log), ONE_FILE_THREAD]
    with BackgroundCommand(tmp_path, "pull", dest, "--keyspace", "slow", server=source, prefix=prefix) as command:
        command.wait_until(lambda: log.exists() and len(set(log.read_text().splitlines())) > 2, "some writes")
        command.process.send_signal(signal.SIGINT)
        assert command.process.wait(300) == -signal.SIGINT
    assert len(set(log.read_text().splitlines())) < len(files), "the pull wrote every file first"
    assert not list(dest.iterdir())


def test_a_failed_write_leaves_no_incomplete_file(source, tmp_path):
    dest, log = tmp_path / "dest", tmp_path / "log"
    prefix = breaking(source, call="write", path=".part", errno=errno.EIO, after=2, times=1, log=log)
    failed = pull(source, "large", dest, prefix)
    assert "failed write" in log.read_text()
    assert failed.returncode == 1 and "Input/output error" in failed.stderr
    assert not named(dest)
    run("pull", dest, "--keyspace", "large", server=source)
    assert named(dest) == LARGE


def test_a_write_that_ends_within_a_piece_skips_only_its_file(source, tmp_path):
    """The limit cuts the last write of the large file short."""
    dest = tmp_path / "dest"
    limit = ["env", "--ignore-signal=XFSZ", "prlimit", f"--fsize={len(LARGE['large']) - 1}"]
    skipped = pull(source, "large", dest, limit)
    assert skipped.returncode == 2 and "File too large" in skipped.stdout + skipped.stderr
    assert named(dest) == {"small": LARGE["small"]}


def test_adjacent_pieces_share_a_system_call(source, tmp_path):
    dest, log = tmp_path / "dest", tmp_path / "log"
    prefix = breaking(source, call="write", path=".part", after=10**6, log=log)
    # A sender that adapts makes smaller chunks for a slow receiver.
    assert pull(source, "large", dest, prefix, "--policy", "fixed").returncode == 0
    assert named(dest) == LARGE
    # The files have about 350 pieces.
    assert 2 < len(log.read_text().splitlines()) < 150
