"""A release in batches reaches machines that hold. HeldMachineTests has the decisions."""

import shutil

from batch_fleet import BatchFleet, batches, machine_report, output
from mirrors import mirror_command
from streamdiff_tools import Server, run, wait_until


def is_held(name):
    return (machine_report(name)["failure"] or {}).get("stage") == "held"


def test_a_hotfix_reaches_a_machine_that_holds_on_a_lost_candidate(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with BatchFleet(tmp_path) as fleet:
        fleet.publish("one")
        server.stop()
        copy = shutil.copytree(server.data_dir, tmp_path / "copy")
        server.start()
        fleet.add("a", "b")
        job = fleet.held_release(1, "lost", "--bake=1h")
        fleet.resume()
        ((held, _),) = fleet.starts()
        other = "b" if held == "a" else "a"
        job.wait_until(lambda: machine_report(held)["turn"] == "baking", "the bake")
        job.process.kill()
        server.kill()
        shutil.rmtree(server.data_dir)
        copy.rename(server.data_dir)
        server.start()
        wait_until(lambda: fleet.states() == {held: "failed", other: "current"} and is_held(held), 90, "the hold")

        # This candidate is v2 too. It starts on the held machine, and fails on the other one.
        job = fleet.held_release(3, "weak")
        assert fleet.starts()[1:] == [(held, 2), (other, 2)] and fleet.live(held) == "weak"
        (tmp_path / "refuse-v2").touch()
        (tmp_path / "hold-4").touch()
        (tmp_path / "hold-3").unlink()
        job.wait_until(lambda: len(fleet.starts()) >= 4, "the failure")
        (tmp_path / "refuse-v2").unlink()
        fleet.resume()
        code, said = output(job)
        assert code == 1, said
        wait_until(lambda: batches()["phase"] == "dropped" and is_held(held), 90, "the hold")
        assert (fleet.live(held), fleet.live(other)) == ("lost", "one")

        assert "2 of 2 machines run v3" in fleet.publish("fix", "--batch=1").stdout
        assert fleet.starts()[5:] == [(held, 3), (other, 3)]
        pages = {page.read_text() for page in (tmp_path / held).rglob("index.html")}
        assert "lost" in pages, "the only copy of the lost version is gone"


def test_a_release_in_batches_reaches_a_machine_that_holds_at_a_detached_mirror(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with BatchFleet(tmp_path) as fleet, Server(tmp_path / "standby") as standby:
        fleet.publish("one")
        run(*mirror_command(server, standby, "site"))
        machines = fleet.add("a", "b")
        job = fleet.held_release(1, "lost", "--bake=1h")
        fleet.resume()
        ((held, _),) = fleet.starts()
        other = "b" if held == "a" else "a"
        job.wait_until(lambda: machine_report(held)["turn"] == "baking", "the bake")
        for process in (job, *machines.values()):
            process.__exit__()
        server.kill()

        run("mirror", "--detach", "site", "--to", standby.address)
        monkeypatch.setenv("STREAMDIFF_SERVER", standby.address)
        for name in machines:
            fleet.machine(name)
        wait_until(lambda: fleet.states() == {held: "failed", other: "current"} and is_held(held), 90, "the hold")
        assert fleet.live(held) == "lost"
        said = fleet.publish("fix", "--batch=1").stdout
        assert "2 of 2 machines run v2" in said and "Undo" not in said, "no rollback leads to the lost version"
        assert fleet.starts()[-2:] == [(held, 2), (other, 2)]
        assert (fleet.live(held), fleet.live(other)) == ("fix", "fix")
