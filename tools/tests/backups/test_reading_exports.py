"""Readers of a backup check what they read, and a restore without versions takes `stable`."""

import random

import pytest

from file_trees import read_tree
from streamdiff_tools import Server, run, run_json
from test_channel_restore import after_a_rollback, back_up, files, publish


def test_damage_in_a_large_file_stops_only_its_readers(server, tmp_path, monkeypatch):
    site = {"a": b"first", "model": random.Random(1).randbytes(9_000_000), "z": b"last"}
    publish(server, tmp_path, site | {"only on stable": b"old"})
    publish(server, tmp_path, site | {"z": b"newer"}, "app:canary")
    export = back_up(server, tmp_path, "export")
    backup = ("--backup", export, "--keyspace=app")
    assert run("get", "model", *backup, text=False).stdout == site["model"]
    run("pull", tmp_path / "stable", *backup)
    assert read_tree(tmp_path / "stable") == site | {"only on stable": b"old"}
    with monkeypatch.context() as environment:
        environment.setenv("TMPDIR", str(tmp_path / "missing"))
        run("pull", tmp_path / "canary", *backup, "--at=canary")
    assert read_tree(tmp_path / "canary") == site | {"z": b"newer"}

    damaged = bytearray(export.read_bytes())
    damaged[len(damaged) // 2] ^= 1
    export.write_bytes(damaged)
    assert [run("get", "z", *backup, f"--at={at}").stdout for at in ("stable", "canary")] == ["last", "newer"]
    assert [each["path"] for each in run_json("ls", *backup)["files"]] == ["a", "model", "only on stable", "z"]
    run("get", "only on stable", *backup, "--at=canary", codes=(1,))
    assert site["model"].startswith(run("get", "model", *backup, text=False, codes=(3,)).stdout)
    run("restore", export, "app", server=server, codes=(3,))


@pytest.mark.parametrize(("kind", "command"), [("export", "snapshot"), ("repository", "repo")])
def test_a_restore_without_versions_takes_stable(server, tmp_path, kind, command):
    backup = after_a_rollback(server, tmp_path, kind)
    done = run(command, "restore", backup, "--data-dir", tmp_path / "restored", "--no-versions")
    assert "the content of stable (v1)" in done.stderr
    with Server(tmp_path / "restored") as restored:
        root = run_json("pull", tmp_path / "copy", "--keyspace=app", server=restored)["root"]
    assert read_tree(tmp_path / "copy") == files("good") and root in done.stdout
