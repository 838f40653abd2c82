"""The recorded directories of single servers, by data format, and the content of each.

Each server was killed, so some of its content is in the state, and some only in the log. Where there are two keyspaces,
`flushed` is in the state and `logged` in the log.
"""

import json
import random
from collections.abc import Callable
from datetime import UTC, datetime
from typing import NamedTuple

from atomic_pushes import pulled
from deployed_machine import Machine, release
from file_trees import read_tree
from held_drafts import edition, scanned
from local_files import write_tree
from memory import text
from migration_workload import status_when
from recordings import unpack
from single_batch import phases
from snapshots import roots
from streamdiff_tools import ROOT, Server, observe, run, run_json, wait_until

FIXTURES = ROOT / "Tests/Fixtures"
NAMES = ("flushed", "logged")


def keys_and_a_tree(server, work):
    expected = json.loads((FIXTURES / "0.1.0/expected.json").read_text())
    assert roots(observe(server)) == {name: expected[name] for name in ("default", "tree")}


def dropped_keyspaces(server, work):
    assert scanned(server) == {"key": "kept"} and list(roots(observe(server))) == ["default"]


def mirrors_and_a_migration(server, work):
    for name in NAMES:
        assert run("get", "key", "--keyspace", name, server=server).stdout == text(1, 10_000).decode()
        assert "mirror" in run("put", "key", "new", "--keyspace", name, server=server, codes=(5,)).stderr
    # A copy of a directory never resumes a migration.
    assert status_when(server, lambda status: status["phase"] == "suspended")["owner"] == "group"
    assert run("get", "/app/key", server=server).stdout == "migrated"


def versions_and_drafts(server, work):
    """Each keyspace has a tag, a forgotten version, a revert and a draft."""
    first, third = (edition(number, count=4) | {"b" * 8192: str(number)} for number in (1, 3))
    assert tuple(roots(observe(server))) == NAMES
    for name in NAMES:
        flags = ("--keyspace", name)
        log = run_json("version", "log", *flags, server=server)
        versions = {each["version"]: (each["tags"], each["message"]) for each in log["versions"]}
        assert versions == {1: (["first"], "the beginning"), 3: ([], ""), 4: ([], "revert to v1")} and log["draft"]
        found = [scanned(server, *flags, "--at", version) for version in ("first", "v3", "v4")]
        assert found == [first, third, first] and scanned(server, *flags) == first
        run("version", "discard", *flags, server=server)
        run("version", "revert", "v3", *flags, server=server)
        assert scanned(server, *flags) == third


def deadlines(server, work):
    """Each keyspace has a short and a long key that are due. `deadlines.json` lists the other keys."""

    def found(name):
        entries = run_json("scan", "--keyspace", name, server=server)["entries"]
        return {entry["key"]: entry.get("deadline_ms") for entry in entries}

    expected = json.loads((work / "deadlines.json").read_text())
    wait_until(lambda: {name: found(name) for name in NAMES} == expected, 60, "the expiry", pause=0.1)


def moved_tags(server, work):
    for name in NAMES:
        flags = ("--keyspace", name)
        moves = run_json("version", "moves", "stable", *flags, server=server)["moves"]
        expected = [(1, 3, False, "promote"), (2, 1, True, ""), (1, 2, False, ""), (None, 1, False, "")]
        assert [(each["from"], each["to"], each["rollback"], each["message"]) for each in moves] == expected
        versions = run_json("version", "log", *flags, server=server)["versions"]
        assert [each["version"] for each in versions] == [4, 3, 1]
        run("rollback", name, "--no-wait", server=server)
        assert run("get", "number", "--at", "stable", *flags, server=server).stdout == "1"


def pieces_in_packs(server, work):
    """Snappy shrinks the pieces of one file and not those of the other."""
    for name in NAMES:
        assert pulled(server, work, "--keyspace", name) == {
            "text": b"".join(b"line %d of %s\n" % (number, name.encode()) for number in range(10_000)),
            "letters": bytes(random.Random(name).choices(b"0123456789abcdefghijklmnopqrstuv", k=150_000)),
        }


def lines(name):
    """Just enough for a pack."""
    return {"text": b"".join(b"%s, line %d\n" % (name.encode(), number) for number in range(10_000))}


def old_versions(server, work):
    """Version 3 is a revert, and version 4 is only in the log."""
    for version, name in enumerate(("first", "second", "first", "logged"), 1):
        assert pulled(server, work, "--at", f"v{version}") == lines(name)


def rollouts_in_batches(server, work):
    """A dropped rollout is in the state. The log has one that advances, and `dest` has its trial record."""
    trial = work / "dest/.streamdiff-atomic/trial"
    assert trial.read_bytes()
    start = datetime.now(UTC).replace(microsecond=0)
    with Machine(work, server) as machine:
        machine.flags += ["--name=web", "--health=true"]
        machine.sync()
        machine.wait(lambda: not (trial.exists() and trial.read_bytes()), "the end of the trial")
        move = run_json("version", "moves", "stable", server=server)["moves"][0]
        assert (move["from"], move["to"], move["message"]) == (1, 2, "recorded")
        assert start <= datetime.fromisoformat(move["time"]) <= datetime.now(UTC), "the move is a recorded one"
        assert phases(machine) == [] and read_tree(machine.current) == release(2)
        assert machine.ran("exec") == [], "the trial record says that the service has started"

    (dropped,) = run_json("rollout", "status", "--keyspace=dropped", server=server)["batches"]
    policy = {"size": "1", "bake_seconds": 7, "timeout_seconds": 300, "max_failures": 0}
    assert (policy | {"phase": "dropped", "version": 2}).items() <= dropped.items()
    assert dropped["halt"]["cause"] == "failed" and dropped["halt"]["reason"].startswith("v2 failed on web")
    assert "already rolled back" in run("rollback", "dropped", server=server, codes=(5,)).stderr


def ledgers(server, work):
    """Each keyspace has forgotten a withdrawn version, and has lost its channel stable. Only its ledger knows that."""
    source = write_tree(work / "withdrawn", {"page": b"bad"})
    for name in NAMES:
        versions = run_json("version", "log", name, server=server)["versions"]
        assert 2 not in [each["version"] for each in versions]
        assert run("get", "page", "--in", name, "--at=@newest", server=server).stdout == "fix 2"
        assert "stable" in run("get", "page", "--in", name, server=server, codes=(5,)).stderr
        refusal = run("publish", source, name, "--no-wait", server=server, codes=(5,)).stderr
        assert "withdrawn" in refusal and "recorded" in refusal


class Recording(NamedTuple):
    folder: str
    data_format: int
    flushed: set[str]  # the keyspaces that the state has
    assert_content: Callable

    def server(self, work):
        """A server on the directory, not yet started."""
        unpack(FIXTURES / self.folder / "data.tar.xz", work)
        return Server(work / "data")


# Only the members of groups have formats 2 and 3. Release 0.9.0 kept the layout of a directory that reached format 11.
RECORDINGS = {
    "1": Recording("0.1.0", 1, {"default", "tree"}, keys_and_a_tree),
    "4": Recording("format-4", 4, {"default"}, dropped_keyspaces),
    "5": Recording("format-5", 5, {"default", "flushed"}, mirrors_and_a_migration),
    "6": Recording("format-6", 6, {"flushed"}, versions_and_drafts),
    "7": Recording("format-7", 7, {"flushed"}, deadlines),
    "8": Recording("format-8", 8, {"flushed"}, moved_tags),
    "9": Recording("format-9", 9, {"flushed"}, pieces_in_packs),
    "10": Recording("format-10", 10, {"default"}, old_versions),
    "11-without-packs": Recording("format-11-without-packs", 11, {"default", "rolled-out"}, old_versions),
    "11-history-in-database": Recording("format-11-history-in-database", 11, {"default", "rolled-out"}, old_versions),
    "11": Recording("format-11", 11, {"dropped"}, rollouts_in_batches),
    "12": Recording("format-12", 12, {"flushed"}, ledgers),
}
