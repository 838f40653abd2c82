"""`mirror --follow` and `pull --follow` count deletions across rounds."""

import json
import shutil

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from mirrors import FollowingMirror, mirror_command
from streamdiff_tools import Server, keyspace, run, run_json, wait_until

STOP = "--stop-on-mass-deletion"
COUNT = 40
# No step deletes half of what is left. The third one leaves less than half of all.
STEPS = [32, 24, 16, 14]


class Source:
    """A directory or a file of NDJSON, and the keyspace that it is pushed to."""

    def __init__(self, work, server, is_directory):
        self.path = work / "source"
        self.server = server
        self.is_directory = is_directory

    def keep(self, count, folders=("a",)):
        """Pushes the first `count` entries, and returns the root."""
        if self.is_directory:
            shutil.rmtree(self.path, ignore_errors=True)
            for folder in folders:
                (self.path / folder).mkdir(parents=True)
                for number in range(count):
                    (self.path / folder / str(number)).write_text(f"content {number}")
        else:
            self.path.write_text("".join(json.dumps({"key": str(key), "value": "x"}) + "\n" for key in range(count)))
        return run_json("push", self.path, "--delete-anyway", server=self.server)["root"]


@pytest.fixture(params=[False, True], ids=["plain", "directory"])
def source(request, tmp_path, server):
    return Source(tmp_path, server, request.param)


@pytest.fixture
def target(tmp_path):
    with Server(tmp_path / "target") as running:
        yield running


def size(path):
    if path.is_dir():
        return len(read_tree(path))
    return len(path.read_text().splitlines())


def await_pull(pull, root):
    pull.wait_until(lambda: any(line["root"] == root for line in pull.lines()[-1:]), "a round")


def await_mirror(process, root):
    def has_arrived():
        return process.process.poll() is not None or process.rounds[-1]["root"] == root

    wait_until(has_arrived, 90, "a round")
    assert process.process.poll() is None, process.errors.read_text()


@pytest.mark.main_rows("plain")
def test_pull_warns_once_or_stops(tmp_path, server, source):
    root = source.keep(COUNT)
    with (
        BackgroundCommand(tmp_path, "pull", tmp_path / "warned", "--follow", "--json", server=server) as warning,
        BackgroundCommand(tmp_path, "pull", tmp_path / "kept", "--follow", "--json", STOP, server=server) as stopping,
    ):
        await_pull(warning, root)
        await_pull(stopping, root)
        for count in STEPS:
            root = source.keep(count)
            await_pull(warning, root)
            if 2 * count >= COUNT:
                await_pull(stopping, root)
            else:
                assert stopping.process.wait(90) == 5
    assert "lost 24 of 40" in stopping.stderr.read_text()
    assert warning.stderr.read_text().count("lost 24 of 40") == warning.stderr.read_text().count(STOP) == 1
    assert (size(tmp_path / "warned"), size(tmp_path / "kept")) == (14, 24)


@pytest.mark.main_rows("directory")
def test_mirror_stops_also_after_a_restart_or_warns(tmp_path, server, target, source):
    source.keep(COUNT)
    with FollowingMirror(tmp_path, server, target, STOP) as process:
        await_mirror(process, source.keep(32))
        # The count survives a reconnect.
        server.kill()
        server.start()
        kept = source.keep(24)
        await_mirror(process, kept)
        source.keep(16)
        code, messages = process.ending()
    assert code == 5 and "lost 24 of 40" in messages
    root = source.keep(4)
    assert "lost 20 of 24" in run(*mirror_command(server, target, "--follow", STOP), codes=(5,), timeout=90).stderr
    assert keyspace(target)["root"] == kept
    with FollowingMirror(tmp_path, server, target) as process:
        await_mirror(process, root)
    assert "lost 20 of 24" in process.errors.read_text()


def test_renames_are_not_deletions(tmp_path, server, target):
    source = Source(tmp_path, server, is_directory=True)
    root = source.keep(COUNT)
    with (
        BackgroundCommand(tmp_path, "pull", tmp_path / "copy", "--follow", "--json", STOP, server=server) as pull,
        FollowingMirror(tmp_path, server, target, STOP) as process,
    ):
        await_pull(pull, root)
        for count, folder in [(COUNT, "b"), (COUNT, "c"), (30, "c")]:
            root = source.keep(count, [folder])
            await_pull(pull, root)
            await_mirror(process, root)
        # This is what a pull sees if a round ends in the middle of a push that renames.
        for count, folders in [(30, "cd"), (30, "d"), (25, "d")]:
            await_pull(pull, source.keep(count, folders))
    assert size(tmp_path / "copy") == 25


@pytest.mark.parametrize("command", [["pull", "x"], ["push", "rocksdb:x"], ["mirror", "--from", "a:1", "--to", "b:1"]])
def test_flag_needs_follow_and_the_guard(command):
    assert "needs --follow" in run(*command, STOP, codes=(64,)).stderr
    assert "contradict" in run(*command, STOP, "--follow", "--delete-anyway", codes=(64,)).stderr
