"""A release's server with packs and a moved tag, its repository with tags, and its DEST with shared paths."""

import random
import subprocess

from file_trees import read_tree
from local_files import write_tree
from streamdiff_tools import Server, run, run_json

ARCHIVE = "channel.tar.xz"
DEPLOY_FLAGS = ("--once", "--shared=uploads/", "--shared=state.db")
APPLICATION_DATA = {"uploads/photo": b"uploaded", "state.db": b"rows"}


def files(number):
    """Large enough for a pack. Its blocks repeat, so that the archive is small."""
    block = random.Random(number).randbytes(3000)
    return {"number": b"%d" % number, "large": b"".join(b"%d" % index + block for index in range(400))}


def publish(work, number, server):
    run("publish", write_tree(work / "site", files(number)), "default", "--no-wait", server=server)


def publish_to_repository(work, number):
    signed = ("--sign-key", work / "sign.key")
    pushed = run_json("push", write_tree(work / "site", files(number)), "--repo", work / "repo", *signed)
    run("repo", "tag", work / "repo", f"v{pushed['version']}", "stable", "--move", *signed)


def pulled(work, name, *flags, server=None):
    run("pull", work / "copy", "--at", name, *flags, server=server)
    return read_tree(work / "copy")


def record(folder, work):
    """The server is killed, so version 2 and the move of the tag are only in its log and its packs."""
    with Server(work / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server:
        publish(work, 1, server)
        run("deploy", "default", work / "app", *DEPLOY_FLAGS, server=server)
        write_tree(work / "app/shared", APPLICATION_DATA)
        assert server.stop() == 0
        publish(work, 2, server.start())
        run("deploy", "default", work / "app", *DEPLOY_FLAGS, server=server)
    signed = ("--sign-key", work / "sign.key")
    run("repo", "keygen", work / "sign.key")
    run("repo", "init", work / "repo", *signed)
    for number in (1, 2):
        publish_to_repository(work, number)
    run("repo", "tag", work / "repo", "v1", "first", *signed)
    names = ("data", "app", "repo", "sign.key", "sign.key.pub")
    sparse = ("--sparse", "--hole-detection=raw")
    subprocess.run(["tar", *sparse, "-cJf", folder / ARCHIVE, "-C", work, *names], check=True)


def packs_and_moved_tag(work):
    assert any(path.stat().st_size for path in (work / "data").rglob("*.pack"))
    assert run_json("check", "--data-dir", work / "data")["sound"]
    with Server(work / "data") as server:
        moves = run_json("version", "moves", "stable", server=server)["moves"]
        assert [(move["from"], move["to"]) for move in moves] == [(1, 2), (None, 1)]
        assert pulled(work, "stable", server=server) == files(2)
        run("rollback", "default", "--no-wait", server=server)
        assert pulled(work, "stable", server=server) == files(1)
        publish(work, 3, server)
        run("compact", server=server)
        assert pulled(work, "stable", server=server) == files(3)
        assert server.stop() == 0
    assert run_json("check", "--data-dir", work / "data")["sound"]


def repository_tags(work):
    repository = (work / "repo", "--trust", work / "sign.key.pub")
    assert pulled(work, "stable", "--repo", *repository) == files(2)
    publish_to_repository(work, 3)
    assert pulled(work, "first", "--repo", *repository) == files(1)
    assert pulled(work, "stable", "--repo", *repository) == files(3)
    run("repo", "verify", *repository)


def shared_paths(work):
    current = work / "app/current"

    def deploy(number):
        result = run_json("deploy", "default", work / "app", *DEPLOY_FLAGS, server=server)
        expected = files(number) | APPLICATION_DATA
        assert {name: (current / name).read_bytes() for name in expected} == expected
        assert all((current / name).samefile(work / "app/shared" / name) for name in APPLICATION_DATA)
        return result["bytes_received"]

    with Server(work / "data") as server:
        recorded_tree = current.readlink()
        assert deploy(2) < 2500
        assert current.readlink() == recorded_tree, "the upgrade alone caused a switch"
        run("rollback", "default", "--no-wait", server=server)
        assert deploy(1) < 2500, "the kept tree was not used"
        publish(work, 3, server)
        deploy(3)


PARTS = [packs_and_moved_tag, repository_tags, shared_paths]
