"""A restore keeps what was decided, and neither `rollback` nor `@latest` chooses a state that is known to be wrong."""

import re
import stat

import pytest

from batch_fleet import BatchFleet, machine_report
from initialized_server import command
from local_files import write_tree
from streamdiff_tools import Server, run, run_json, wait_until


def restore(server, export):
    server.kill()
    server.data_dir.rename(server.data_dir.with_name("lost"))
    run("snapshot", "restore", export, "--data-dir", server.data_dir)
    server.start()


@pytest.mark.parametrize("machines", ["ahead", "ahead and away", "on the backup"])
def test_a_rollback_does_not_lead_behind_what_the_machines_ran(server, tmp_path, monkeypatch, machines):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with BatchFleet(tmp_path) as fleet:
        fleet.publish("one")
        machine = fleet.add("web")["web"]
        command("snapshot", "export", tmp_path / "backup.sdx")
        if machines != "on the backup":
            fleet.publish("two")
        if machines == "ahead and away":
            machine.__exit__()
        restore(server, tmp_path / "backup.sdx")
        if machines != "ahead and away":
            wait_until(fleet.states, 90, "the machine's report")
        if machines == "ahead":
            wait_until(lambda: machine_report("web")["failure"], 90, "the hold")
        elif machines == "on the backup":
            wait_until(lambda: fleet.states() == {"web": "current"}, 90, "the machine")
        fleet.publish("wrong")
        if machines == "ahead and away":
            fleet.add("web")

        if machines == "on the backup":
            command("rollback", "site")
        else:
            refusal = command("rollback", "site", code=5).stderr
            assert "before a restore" in refusal and fleet.live("web") == "wrong"
            (choice,) = re.findall(r"^To go back to v1 anyway: streamdiff (.*)$", refusal, re.M)
            command(*choice.split())
        assert fleet.live("web") == "one"


def test_commands_that_overwrite_refuse_an_automatic_latest_snapshot(tmp_path):
    with Server(tmp_path / "data", "--snapshot-entries=20", "--snapshot-interval=1s") as server:
        run("put", "price", "right", server=server)
        manual = run_json("snapshot", "create", server=server)["index"]

        def newest_is_automatic():
            run("put", "price", "wrong", server=server)
            return "automatic" in run("snapshot", "list", server=server).stdout.splitlines()[-1]

        wait_until(newest_is_automatic, 120, "an automatic snapshot")
        for words in ("snapshot rollback @latest --keyspace=default", "restore @latest default"):
            refusal = " ".join(run(*words.split(), server=server, codes=(5,)).stderr.split())
            assert re.search(rf"\d+ \(automatic, \d{{4}}-.*, {manual} \(manual, \d{{4}}-", refusal), refusal
        assert run("get", "price", "--at=@latest", server=server).stdout == "wrong"
        run("snapshot", "rollback", manual, "--keyspace=default", server=server)
        assert run("get", "price", server=server).stdout == "right"


@pytest.mark.parametrize("verb", ["push", "publish"])
def test_a_backup_of_single_keyspaces_remembers_a_private_directory(server, tmp_path, verb):
    backups = tmp_path / "backups"
    run("repo", "init", backups)
    for name, mode in (("closed", 0o700), ("open", 0o755)):
        source = write_tree(tmp_path / name, {"file": b"text"})
        source.chmod(mode)
        run(verb, source, *([name] if verb == "publish" else ["--keyspace", name]), server=server)
    run("repo", "backup", backups, "--keyspace=closed", "--keyspace=open", server=server)

    def is_private(destination, name, *flags, **place):
        run("pull", tmp_path / destination, "--keyspace", name, *flags, **place)
        return stat.S_IMODE((tmp_path / destination).stat().st_mode) == 0o700

    flag = "--backup" if verb == "publish" else "--repo"
    assert is_private("a", "closed", flag, backups) and not is_private("b", "open", flag, backups)
    run("repo", "restore", backups, "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored:
        assert is_private("c", "closed", server=restored) and not is_private("d", "open", server=restored)
        run("verify", "--deep", server=restored)
        if verb == "publish":
            run("restore", backups, "copy", "--from-keyspace=closed", server=restored)
            assert is_private("e", "copy", server=restored)
