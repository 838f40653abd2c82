"""The formats of a deployment's record, attempts and seals, and of a restored group's record.

Run this file with `tools/python` to record the fixture for a new format.
"""

import subprocess
import sys
from pathlib import Path

import pytest

from deployed_machine import Machine, release
from file_trees import read_tree
from streamdiff_tools import ROOT, Server, run, scratch


def record(archive, work):
    """The machine has gone back from release 3 to 2, and the backup has release 1."""
    with Server(work / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server:
        with Machine(work, server) as machine:
            machine.deploy(1)
            run("snapshot", "export", work / "backup", server=server)
            machine.deploy(2)
            machine.mark("fail-exec-3")
            machine.deploy(3)
        server.stop()
    run("snapshot", "restore", work / "backup", "--data-dir", work / "restored", "--versions")
    exact = ("--format=posix", "--sparse", "--hole-detection=raw", "--exclude=LOG*")
    subprocess.run(["tar", *exact, "-cJf", archive, "-C", work, "data", "restored", "dest"], check=True)


@pytest.mark.parametrize("number", [1, 2])
def test_a_recorded_machine_knows_its_failed_version_its_history_and_its_good_tree(tmp_path, number):
    archive = ROOT / f"Tests/Fixtures/deployment-{number}/data.tar.xz"
    subprocess.run(["tar", "--no-same-owner", "-xpf", archive, "-C", tmp_path], check=True)
    with Server(tmp_path / "data") as server, Machine(tmp_path, server) as machine:
        machine.sync()
        machine.says("switched back to v2")
        server.kill()
        server.data_dir = tmp_path / "restored"
        server.start()
        machine.says("It was restored")
        # Only the seal tells this file from an edit.
        (machine.current / "stray").touch()
        machine.mark("fail-exec-4")
        assert machine.deploy(4)["rolled_back"]
        # No switch carries files out of a tree whose seal has the first format.
        carried = {"stray": b""} if number > 1 else {}
        assert machine.ran("exec") == [4, 2] and read_tree(machine.current) == release(2) | carried
        assert "has changed" not in machine.pull.stderr.read_text()


if __name__ == "__main__":
    with scratch() as folder:
        record(sys.argv[1], Path(folder))
