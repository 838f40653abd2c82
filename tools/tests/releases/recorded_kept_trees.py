"""A release's DEST after two rollbacks to kept trees, so that its trees were last live in another order than built."""

from deployed_machine import Machine, release
from file_trees import read_tree
from recordings import pack, without_reports
from streamdiff_tools import Server, run

ARCHIVE = "kept-trees.tar.xz"
SIZE = 10_000
NO_PREFILL = {"STREAMDIFF_LOG_PREFILL": "off"}


def roll_back(machine, version):
    run("rollback", "default", f"--to=v{version}", "--no-wait", server=machine.server)
    machine.sync()
    return machine.result(version)


def record(folder, work):
    """The machine has run the versions 1, 2, 3, 2 and 1, and keeps their three trees."""
    with Server(work / "data", environment=NO_PREFILL) as server:
        with Machine(work, server, follows=False) as machine:
            machine.flags += ["--keep=3"]
            for number in (1, 2, 3):
                machine.deploy(release(number, SIZE))
            roll_back(machine, 2)
            roll_back(machine, 1)
            assert machine.pull.process.wait(90) == 0
            assert machine.trees() == [1, 2, 3] and machine.current.resolve().name.startswith("000001-")
        assert server.stop() == 0
    pack(folder / ARCHIVE, work, *without_reports(work, "data"), "dest")


def order_of_use(work):
    with Server(work / "data") as server, Machine(work, server, follows=False) as machine:
        machine.flags += ["--keep=3"]
        recorded_tree = machine.current.resolve()
        machine.sync()
        machine.result(1)
        assert machine.current.resolve() == recorded_tree, "the upgrade alone caused a switch"

        machine.deploy(release(4, SIZE))
        assert machine.pull.process.wait(90) == 0
        assert read_tree(machine.current) == release(4, SIZE)
        assert machine.trees() == [1, 2, 4], "the trees were removed by their numbers"
        assert (machine.dest / ".streamdiff-previous").resolve() == recorded_tree

        assert roll_back(machine, 1)["bytes_received"] < SIZE / 2, "the kept tree was not used"
        assert read_tree(machine.current) == release(1, SIZE)


PARTS = [order_of_use]
