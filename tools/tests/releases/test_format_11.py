"""Data format 11, which has rollouts in batches, and the trial record of a DEST.

Running this file records the fixture.
"""

from datetime import UTC, datetime
from pathlib import Path

import pytest

from atomic_pushes import data_format, pulled
from deployed_machine import DeployingMachine, release
from file_trees import read_tree
from local_files import write_tree
from recordings import pack, unpack
from single_batch import phases, start_rollout
from snapshots import WHOLE_CHUNKS, roots
from streamdiff_tools import ROOT, Server, run, run_json, scratch

FIXTURE = ROOT / "Tests/Fixtures/format-11/data.tar.xz"
FLAGS = ["--name=web", "--health=true"]


def trial(machine):
    path = machine.dest / ".streamdiff-atomic/trial"
    return path.read_bytes() if path.exists() else b""


def test_a_recorded_rollout_finishes_and_a_dropped_one_keeps_its_reason(tmp_path):
    unpack(FIXTURE, tmp_path)
    checked = run_json("check", "--data-dir", tmp_path / "data")
    assert checked["sound"] and set(roots(checked["state"])) == {"dropped"}
    start = datetime.now(UTC).replace(microsecond=0)
    with Server(tmp_path / "data") as server, DeployingMachine(tmp_path, server) as machine:
        assert data_format(server) == 11 and trial(machine)
        machine.flags += FLAGS
        machine.sync()
        machine.wait(lambda: not trial(machine), "the end of the trial")
        move = run_json("version", "moves", "stable", server=server)["moves"][0]
        assert (move["from"], move["to"], move["message"]) == (1, 2, "recorded")
        assert start <= datetime.fromisoformat(move["time"]) <= datetime.now(UTC), "the move is a recorded one"
        assert phases(machine) == [] and read_tree(machine.current) == release(2)
        assert machine.ran("exec") == [], "the trial record says that the service has started"

        (dropped,) = run_json("rollout", "status", "--keyspace=dropped", server=server)["batches"]
        policy = {"size": "1", "bake_seconds": 7, "timeout_seconds": 300, "max_failures": 0}
        assert (policy | {"phase": "dropped", "version": 2}).items() <= dropped.items()
        assert dropped["halt"]["cause"] == "failed" and dropped["halt"]["reason"].startswith("v2 failed on web")
        assert "already rolled back" in run("rollback", "dropped", server=server, codes=(5,)).stderr
        assert server.stop() == 0
    run("check", "--data-dir", tmp_path / "data")


@pytest.mark.no_packs
def test_a_directory_without_packs_keeps_its_layout_until_the_flags(server, tmp_path):
    with DeployingMachine(tmp_path, server) as machine:
        machine.deploy(1)
        start_rollout(machine, 2)
        machine.wait(lambda: phases(machine) == [], "the end of the rollout")
    starts = [([], False, "database"), (["--packs"], True, "database"), (["--data-format=10"], True, "packs")]
    releases = {version: release(version, 300_000) for version in (3, 4, 5)}
    for files, (flags, has_packs, history) in zip(releases.values(), starts, strict=True):
        assert server.stop() == 0
        server.arguments = flags
        server.start()
        run("push", write_tree(tmp_path / "source", files), "--atomic", *WHOLE_CHUNKS, server=server)
        assert data_format(server) == 11
        assert any(server.data_dir.glob("state*/*.pack")) == has_packs
        assert (server.data_dir / "history-layout").read_text() == f"{history}\n"
    for version, files in releases.items():
        assert pulled(server, tmp_path, "--at", f"v{version}") == files
    assert server.stop() == 0
    run("check", "--data-dir", server.data_dir)


def record_dropped(work, server):
    with DeployingMachine(work, server) as machine:
        machine.keyspace = "dropped"
        machine.flags += FLAGS
        machine.deploy(1, "--keyspace=dropped")
        machine.mark("fail-exec-2")
        start_rollout(machine, 2, "--bake=7s", "--timeout=5m")
        machine.wait(lambda: phases(machine) == ["dropped"], "the drop")


def record(work):
    """The dropped rollout is in the state, and the advancing one in the log. Reports expire, so none is kept."""
    with Server(work / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server:
        record_dropped(work / "dropped", server)
        server.stop()
        with DeployingMachine(work, server.start()) as machine:
            machine.flags += FLAGS
            machine.deploy(1)
            start_rollout(machine, 2, "--bake=2s", "--message=recorded")
            # The flag "has started" precedes the checksum.
            machine.wait(lambda: trial(machine)[-5:-4] == b"\x01", "the bake")
            machine.kill()
            server.kill()
    FIXTURE.parent.mkdir(exist_ok=True)
    names = [f"data/{path.name}" for path in sorted((work / "data").iterdir()) if "report" not in path.name]
    pack(FIXTURE, work, *names, "dest")


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
