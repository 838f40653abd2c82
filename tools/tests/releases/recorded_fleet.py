"""A release's old versions in packs, its saved reports, and its DEST with a record, seals and a spare tree."""

from deployed_machine import Machine
from file_trees import read_tree
from recorded_channel import files, pulled
from recordings import century_ahead, pack
from streamdiff_tools import Server, run, run_json, status, wait_until

ARCHIVE = "fleet.tar.xz"
FLAGS = ["--name=web"]
NO_PREFILL = {"STREAMDIFF_LOG_PREFILL": "off"}


def release(number):
    """Has enough files for a spare tree."""
    return files(number) | {f"lib/{index}": b"%d." % index for index in range(500)}


def spares(work):
    return list(work.glob("dest/.streamdiff-atomic/spare/*/number"))


def history_bytes(server):
    return status(server)["space"][0]["history_bytes"]


def reports(server):
    machines = run_json("rollout", "status", server=server)["machines"]
    return {each["name"]: (each["version"], each["failure"] and each["failure"]["version"]) for each in machines}


def record_machine(work):
    """The machine has gone back from release 3 to 2, and is killed while it is idle."""
    with Server(work / "data", environment=NO_PREFILL) as server, Machine(work, server) as machine:
        machine.flags += FLAGS
        machine.deploy(release(1))
        machine.deploy(release(2))
        machine.mark("fail-exec-3")
        machine.deploy(release(3))
        machine.wait(lambda: [path.read_text() for path in spares(work)] == ["2"], "the spare tree")
        machine.kill()
        assert server.stop() == 0
    packs = b"".join(path.read_bytes() for path in work.glob("data/state*/*.pack"))
    assert all(files(number)["large"][100:132] in packs for number in (1, 2, 3)), "each version must still be in a pack"


def record_reports(work):
    (work / "reporter").mkdir()
    with Server(work / "reports", environment=NO_PREFILL | century_ahead(work)) as server:
        with Machine(work / "reporter", server) as machine:
            machine.flags += FLAGS
            machine.deploy(1)
            run("deploy", "default", work / "single", "--once", "--name=single", server=server)
            machine.mark("fail-exec-2")
            machine.deploy(2)
            wait_until(lambda: reports(server) == {"web": (1, 2), "single": (1, None)}, 60, "the reports")
        assert server.stop() == 0


def record(folder, work):
    record_machine(work)
    record_reports(work)
    pack(folder / ARCHIVE, work, "data", "dest", "reports")


def history_in_packs(work):
    assert run_json("check", "--data-dir", work / "data")["sound"]
    with Server(work / "data") as server:
        assert history_bytes(server) > 0
        run("version", "untag", "stable", "--yes", server=server)
        assert run_json("version", "revert", "v1", server=server)["version"] == 4
        run("compact", server=server)
        for version, number in enumerate((1, 2, 3, 1), 1):
            assert pulled(work, f"v{version}", server=server) == release(number)
        assert server.stop() == 0
    assert run_json("check", "--data-dir", work / "data")["sound"]


def saved_reports(work):
    with Server(work / "reports") as server:
        assert reports(server) == {"web": (1, 2), "single": (1, None)}
        run("rollout", "forget", "single", server=server)
        assert server.stop() == 0
        assert reports(server.start()) == {"web": (1, 2)}


def record_seals_and_spare_tree(work):
    (spare,) = spares(work)
    spare.with_name("never-verified").touch()
    with Server(work / "data") as server, Machine(work, server) as machine:
        machine.flags += FLAGS
        machine.sync()
        machine.says("switched back to v2")
        # Only the seal tells this file from an edit.
        (machine.current / "stray").touch()
        machine.mark("fail-exec-4")
        assert machine.deploy(release(4))["rolled_back"]
        # No switch carries it out of a tree whose seal has the first format.
        (machine.current / "stray").unlink(missing_ok=True)
        assert machine.ran("exec") == [4, 2] and read_tree(machine.current) == release(2)
        assert "has changed" not in machine.pull.stderr.read_text(), "the seal was not read"
        machine.deploy(release(5))
        assert read_tree(machine.current) == release(5)


PARTS = [history_in_packs, saved_reports, record_seals_and_spare_tree]
