"""Recorded repositories of format 1 can be verified, restored, pulled and continued.

Running this file records the fixture. Its keys protect nothing else.
"""

import hashlib
import json
import shutil
import tarfile
from pathlib import Path

import pytest

from file_trees import extract_tar, read_tree
from held_drafts import scanned
from local_files import write_tree
from snapshots import roots, write_entries
from streamdiff_tools import ROOT, Server, run, run_json, scratch, status

FIXTURE = ROOT / "Tests/Fixtures/repository-1/data.tar.xz"
# The first holds pushes, and the others hold backups.
NAMES = ("pushed", "signed", "encrypted")
VERSIONS = (2, 3, 4)


def files(version):
    """The large file spans several pieces and blocks, and compresses well."""
    large = b"".join(b"line %d of the large file\n" % (line // 200) for line in range(25_000))
    small = {f"d{index % 2}/f{index}": hashlib.shake_128(b"%d" % index).digest(300) for index in range(20)}
    return small | {"large": large, "empty": b"", "größe": b"%d" % version, f"only-{version}": b"here"}


def entries(version):
    """The index of the base has several pages."""
    kept = {f"user/{number:04}": str(number % 7) for number in range(version, 1000)}
    return kept | {"empty": "", "version": str(version)}


def keys(work, name, writes=False):
    signature = ("--sign-key", work / "sign.key") if writes else ("--trust", work / "sign.key.pub")
    return signature + (("--encrypt-key", work / "encrypt.key") if name == "encrypted" else ())


def source(work, version):
    shutil.rmtree(work / "source", ignore_errors=True)
    return write_tree(work / "source", files(version))


@pytest.fixture
def work(tmp_path):
    extract_tar(FIXTURE, tmp_path)
    return tmp_path


@pytest.mark.main_rows("pushed", "encrypted")
@pytest.mark.parametrize("name", NAMES)
def test_each_version_is_pulled_from_layers_and_by_patches(work, name):
    run("repo", "verify", work / name, *keys(work, name))
    newest = run_json("repo", "log", work / name, *keys(work, name))["versions"][0]
    assert {keyspace["layers"] for keyspace in newest["keyspaces"]} == {4}
    flags = ("--repo", work / name, "--keyspace", "tree", *keys(work, name))
    patches = [run_json("pull", work / "copy", *flags, "--at", f"v{each}")["patches"] for each in VERSIONS]
    assert patches == [0, 1, 1] and read_tree(work / "copy") == files(4)
    for version in VERSIONS:
        result = run_json("pull", work / f"v{version}", *flags, "--at", f"v{version}")
        assert result["root"] == json.loads((work / "roots.json").read_text())[str(version)]["tree"]
        assert read_tree(work / f"v{version}") == files(version)
    run("pull", work / "retired", *flags, "--at", "v1")
    assert read_tree(work / "retired") == files(1)
    run("repo", "prune", work / name, "--keep-last", len(VERSIONS), "--grace", "0s", *keys(work, name, writes=True))
    assert "has been pruned" in run("pull", work / "v1", *flags, "--at", "v1", codes=(1,)).stderr


@pytest.mark.main_rows("encrypted")
@pytest.mark.parametrize("name", NAMES[1:])
def test_a_backup_is_restored_and_continued(work, name):
    run("repo", "restore", work / name, "--data-dir", work / "data", *keys(work, name))
    with Server(work / "data") as server:
        assert roots(status(server)) == json.loads((work / "roots.json").read_text())["4"]
        assert scanned(server, "--keyspace", "users") == entries(4)
        run("push", source(work, 5), "--keyspace", "tree", server=server)
        run("repo", "backup", work / name, "--all", "--after-restore", *keys(work, name, writes=True), server=server)
    assert (
        run_json("pull", work / "copy", "--repo", work / name, "--keyspace", "tree", *keys(work, name))["version"] == 5
    )
    assert read_tree(work / "copy") == files(5)


def record(work):
    """Each repository has four versions, of which the first is retired."""
    run("repo", "keygen", work / "sign.key")
    run("repo", "keygen", "--encryption", work / "encrypt.key")
    for name in NAMES:
        run("repo", "init", work / name, *keys(work, name, writes=True))
    recorded = {}
    with Server(work / "data") as server:
        for version in (1, *VERSIONS):
            tree = (source(work, version), "--keyspace", "tree")
            run("push", *tree, "--repo", work / "pushed", *keys(work, "pushed", writes=True))
            run("push", *tree, server=server)
            users = write_entries(work / "users.ndjson", entries(version))
            run("push", users, "--keyspace", "users", "--atomic", server=server)
            for name in NAMES[1:]:
                run("repo", "backup", work / name, "--all", *keys(work, name, writes=True), server=server)
            recorded[version] = roots(status(server))
    (work / "roots.json").write_text(json.dumps(recorded))
    for name in NAMES:
        run("repo", "prune", work / name, "--keep-last", len(VERSIONS), *keys(work, name, writes=True))
    FIXTURE.parent.mkdir(exist_ok=True)
    with tarfile.open(FIXTURE, "w:xz") as archive:
        for name in (*NAMES, "sign.key", "sign.key.pub", "encrypt.key", "roots.json"):
            archive.add(work / name, name)


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
