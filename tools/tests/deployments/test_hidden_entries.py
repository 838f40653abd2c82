"""What a version has at a path that the machine shares."""

import os

import pytest

from initialized_server import command
from local_files import write_tree
from streamdiff_tools import run
from verb_fleet import Fleet

LAYOUT = {"storage/framework/views/.gitignore": b"*", "storage/logs/.gitkeep": b""}


@pytest.fixture
def fleet(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with Fleet(tmp_path) as running:
        write_tree(running.site, LAYOUT)
        yield running


def test_directories_arrive_and_a_change_of_a_hidden_file_fails_the_release(fleet, tmp_path):
    write_tree(fleet.site, {"storage/terms.txt": b"old"})
    fleet.publish("one")
    fleet.deploy("web", "stable", "--shared=storage")
    storage = tmp_path / "web/current/storage"
    assert os.listdir(storage / "framework/views") == []
    assert "a shared path hides files of the version on web: storage/terms.txt" in command("status", "site").stdout

    write_tree(storage, {"terms.txt": b"the application's"})
    write_tree(fleet.site, {"storage/cache/.keep": b""})
    assert "--shared" not in fleet.publish("two").stderr and (storage / "cache").is_dir()
    write_tree(fleet.site, {"storage/terms.txt": b"new"})
    for page in ("two", "three"):
        failed = fleet.publish(page, code=1)
        assert "it changes storage/terms.txt" in failed.stdout + failed.stderr and fleet.live("web") == "two"
    (fleet.site / "storage/terms.txt").unlink()
    fleet.publish("three")
    assert (storage / "terms.txt").read_bytes() == b"the application's" and fleet.live("web") == "three"


def test_a_link_or_a_file_in_the_way_gets_only_a_warning(fleet, tmp_path):
    fleet.publish("one")
    deploy = ["deploy", "site", tmp_path / "web", "--once", "--shared=storage"]
    command(*deploy)
    storage, outside = tmp_path / "web/shared/storage", tmp_path / "outside"
    outside.mkdir()
    (storage / "uploads").symlink_to(outside)
    write_tree(storage, {"data": b"kept"})
    write_tree(fleet.site, {f"storage/{name}/inner/.keep": b"" for name in ("data", "uploads", "zone")})
    fleet.publish("two")
    assert "cannot create a directory of the version" in command(*deploy).stderr
    assert os.listdir(outside) == [] and (storage / "data").read_bytes() == b"kept"
    assert (storage / "zone/inner").is_dir() and fleet.live("web") == "two"


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a directory away")
def test_a_machine_of_a_repository_creates_them_for_the_owner_of_their_parent(tmp_path):
    source = write_tree(tmp_path / "site", {"index.html": b"one"})
    repository = ["--repo", tmp_path / "releases"]
    run("repo", "keygen", tmp_path / "key")
    publish = ["publish", source, "site", *repository, "--sign-key", tmp_path / "key"]
    deploy = [
        "deploy",
        "site",
        tmp_path / "web",
        "--once",
        "--shared=storage",
        *repository,
        "--trust",
        tmp_path / "key.pub",
    ]
    run(*publish)
    run(*deploy)
    storage = tmp_path / "web/shared/storage"
    os.chown(storage, 33, 34)
    storage.chmod(0o2770)
    write_tree(source, LAYOUT)
    run(*publish)
    run(*deploy)
    status = (storage / "framework/views").stat()
    assert (status.st_uid, status.st_gid, status.st_mode & 0o7777) == (33, 34, 0o2770)
