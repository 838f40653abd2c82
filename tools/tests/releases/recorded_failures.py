"""A release's DEST whose file `failures` has the rejection of the channel's version, while it tries a candidate."""

from deployed_machine import Machine, release
from file_trees import read_tree
from local_files import write_tree
from recordings import pack, without_reports
from single_batch import await_report
from streamdiff_tools import Server, run

ARCHIVE = "failures.tar.xz"


def failures(machine):
    path = machine.dest / ".streamdiff-atomic/failures"
    return path.read_bytes() if path.exists() else b""


def record(folder, work):
    """The machine has rejected the channel's v2, and bakes the candidate v3. Both processes are killed."""
    with Server(work / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server:
        with Machine(work, server) as machine:
            machine.deploy(1)
            machine.mark("fail-exec-2")
            assert machine.deploy(2)["rolled_back"]
            source = write_tree(work / "source", release(3))
            run("publish", source, "default", "--bake=1h", "--no-wait", server=server)
            await_report(machine, version=3, turn="baking")
            machine.kill()
            server.kill()
    assert failures(machine)
    pack(folder / ARCHIVE, work, *without_reports(work, "data"), "dest")


def saved_rejection(work):
    """Version 2 would start now, so only the file keeps the machine from it."""
    with Server(work / "data") as server, Machine(work, server) as machine:
        assert read_tree(machine.current) == release(3) and failures(machine)
        run("rollback", "default", "--no-wait", server=server)
        machine.sync()
        machine.wait(lambda: machine.ran("exec"), "the way back")
        assert machine.ran("exec") == [1] and read_tree(machine.current) == release(1)


PARTS = [saved_rejection]
