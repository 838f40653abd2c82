"""A release's mirror of a channel that has been detached, its source, and a machine that deploys from the mirror."""

import contextlib

from deployed_machine import release
from file_trees import read_tree
from local_files import write_tree
from mirrors import mirror_command
from recordings import pack, without_reports
from streamdiff_tools import Server, run, run_json, status

ARCHIVE = "mirror.tar.xz"
KEYSPACE = "--keyspace=site"


@contextlib.contextmanager
def servers(work):
    variables = {"STREAMDIFF_LOG_PREFILL": "off"}
    with Server(work / "east", environment=variables) as source, Server(work / "west", environment=variables) as target:
        yield source, target


def publish(work, server, number, channel="stable", code=0):
    source = write_tree(work / "site", release(number))
    return run("publish", source, f"site:{channel}", "--no-wait", server=server, codes=(code,))


def mirror(source, target):
    return mirror_command(source, target, KEYSPACE, "--atomic", "--at=stable")


def moves(server):
    listed = run_json("version", "moves", "stable", KEYSPACE, server=server)["moves"]
    return [each["to"] for each in reversed(listed)]


def deployed(work, server):
    run("deploy", "site", work / "dest", "--once", server=server)
    return read_tree(work / "dest/current")


def record(folder, work):
    """The target lacks the canary, so it has release 3 as v2. It has followed the source's rollback to v1.

    The target is killed, so the rollback and the detach are only in its log.
    """
    with servers(work) as (source, target):
        publish(work, source, 1)
        run(*mirror(source, target))
        publish(work, source, 2, "canary")
        publish(work, source, 3)
        run(*mirror(source, target))
        assert target.stop() == 0
        target.start()
        run("rollback", "site", "--no-wait", server=source)
        run(*mirror(source, target))
        assert deployed(work, target) == release(1) and moves(target) == [1, 2, 1]
        run("mirror", "--detach", "--to", target.address, KEYSPACE)
        assert source.stop() == 0
        target.kill()
    pack(folder / ARCHIVE, work, *without_reports(work, "east"), *without_reports(work, "west"), "dest")


def failover_and_failback(work):
    with servers(work) as (source, target):
        assert status(target)["mirrors"] == [] and moves(target) == [1, 2, 1]
        recorded_tree = (work / "dest/current").readlink()
        assert deployed(work, target) == release(1) and (work / "dest/current").readlink() == recorded_tree
        publish(work, target, 4)
        assert "has moved channel stable" in run(*mirror(source, target), codes=(5,)).stderr
        assert deployed(work, target) == release(4)

        assert run_json(*mirror(target, source))["moved"]
        run("pull", work / "copy", KEYSPACE, "--at=stable", server=source)
        assert read_tree(work / "copy") == release(4)


def mirror_attaches_again(work):
    with servers(work) as (source, target):
        resumed = run_json(*mirror(source, target))
        assert (resumed["version"], resumed["moved"], resumed["entries_changed"]) == (1, False, 0)
        assert "read-only mirror" in publish(work, target, 4, code=5).stderr
        publish(work, source, 5)
        run(*mirror(source, target))
        assert moves(target) == [1, 2, 1, 3] and deployed(work, target) == release(5)


PARTS = [failover_and_failback, mirror_attaches_again]
