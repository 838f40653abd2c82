"""The first format of the file `failures` in DEST. Running this file records the fixture."""

from pathlib import Path

from deployed_machine import DeployingMachine, release
from file_trees import read_tree
from local_files import write_tree
from recordings import pack, unpack
from single_batch import await_report
from streamdiff_tools import ROOT, Server, run, scratch

FIXTURE = ROOT / "Tests/Fixtures/deployment-failures-1/data.tar.xz"


def test_a_recorded_machine_on_a_candidate_knows_that_the_channels_version_has_failed(tmp_path):
    unpack(FIXTURE, tmp_path)
    with Server(tmp_path / "data") as server, DeployingMachine(tmp_path, server) as machine:
        assert read_tree(machine.current) == release(3)
        run("rollback", "default", "--no-wait", server=server)
        machine.sync()
        machine.wait(lambda: machine.ran("exec"), "the way back")
        assert machine.ran("exec") == [1] and read_tree(machine.current) == release(1)


def record(work):
    """The machine has rejected the channel's v2, and bakes the candidate v3."""
    with Server(work / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server:
        with DeployingMachine(work, server) as machine:
            machine.deploy(1)
            machine.mark("fail-exec-2")
            assert machine.deploy(2)["rolled_back"]
            source = write_tree(work / "source", release(3))
            run("publish", source, "default", "--bake=1h", "--no-wait", server=server)
            await_report(machine, version=3, turn="baking")
            machine.kill()
            server.kill()
    FIXTURE.parent.mkdir(exist_ok=True)
    names = [f"data/{path.name}" for path in sorted((work / "data").iterdir()) if "report" not in path.name]
    pack(FIXTURE, work, *names, "dest")


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
