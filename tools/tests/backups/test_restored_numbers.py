"""A version number never names other content after a restore, and a copy with numbers of its own says so."""

import tarfile

import pytest

from atomic_pushes import history, pulled, release, tree
from mirrors import mirror_command
from streamdiff_tools import ROOT, Server, run, run_json

FIXTURES = ROOT / "Tests/Fixtures"


def publish(server, work, name, *flags):
    return run_json("push", tree(work / name, release(name, 3)), "--atomic", *flags, server=server)["version"]


def restore(how, server, work):
    """Returns the restored data directory, and what the restore has warned of."""
    work.mkdir()
    if how == "export":
        run("snapshot", "export", work / "backup", server=server)
        warnings = run("snapshot", "restore", work / "backup", "--data-dir", work / "data", "--no-versions").stderr
    else:
        run("repo", "init", work / "backup")
        run("repo", "backup", work / "backup", "--all", server=server)
        assert not run_json("repo", "backup", work / "backup", "--all", server=server)["new_version"]
        warnings = run("repo", "restore", work / "backup", "--data-dir", work / "data", "--no-versions").stderr
    return work / "data", warnings


@pytest.mark.main_rows("ways0")
@pytest.mark.parametrize("ways", [("repository", "export"), ("export", "repository")])
def test_numbers_continue_after_two_restores(server, tmp_path, ways):
    publish(server, tmp_path, "a", "--tag=stable")
    publish(server, tmp_path, "b")
    data, warnings = restore(ways[0], server, tmp_path / "first")
    assert "stable (v1)" in warnings
    lost = publish(server, tmp_path, "c")
    # The second backup is of a keyspace that is not versioned again yet.
    with Server(data) as restored:
        data, warnings = restore(ways[1], restored, tmp_path / "second")
        assert "stable" not in warnings
    with Server(data) as restored:
        number = publish(restored, tmp_path, "d")
        assert number > 60_000 + lost
        for old in range(1, lost + 1):
            assert "no version" in run("pull", tmp_path / "old", f"--at=v{old}", server=restored, codes=(1,)).stderr
        restored.kill()
        restored.start()
        assert [each["version"] for each in history(restored)] == [number - 1, number]
        assert pulled(restored, tmp_path, f"--at=v{number - 1}") == release("a", 3)
        assert run_json("version", "log", server=restored)["own_numbers"] is None
        assert publish(restored, tmp_path, "e", "--keyspace=other") == 1


def unpacked(name, work):
    with tarfile.open(FIXTURES / name / "data.tar.xz") as archive:
        archive.extractall(work)
    return work


@pytest.mark.parametrize(
    "backup, restoring", [("repository", "repo"), ("restored.sdx", "snapshot"), ("without-numbers", "repo")]
)
def test_recorded_backups_continue_their_numbers_or_say_that_they_cannot(tmp_path, backup, restoring):
    """Each holds v2 of `default`. Release 0.3.0 wrote `without-numbers`."""
    source = unpacked("version-numbers", tmp_path) / backup
    run(restoring, "restore", source, "--data-dir", tmp_path / "data", "--no-versions")
    with Server(tmp_path / "data") as server:
        adopted = publish(server, tmp_path, "c") - 1
        said = run("pull", tmp_path / "copy", f"--at=v{adopted}", server=server).stderr
        assert pulled(server, tmp_path, f"--at=v{adopted}") == release("b", 3)
        log = run("version", "log", server=server).stdout
    if backup == "without-numbers":
        assert adopted == 1 and "began again" in said and "began again" in log
    else:
        assert adopted > 60_002 and "began again" not in said + log


def test_a_mirror_says_that_its_numbers_are_its_own(server, tmp_path):
    for name in "ab":
        publish(server, tmp_path, name)
    with Server(tmp_path / "target") as target:
        run(*mirror_command(server, target, "--atomic"))
        assert "not those of the source" in run("version", "log", server=target).stdout
        assert "not those of the source" in run("pull", tmp_path / "copy", "--at=v1", server=target).stderr
        assert pulled(target, tmp_path, "--at=v1") == release("b", 3)
