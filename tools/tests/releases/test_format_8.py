"""A recorded directory of data format 8 opens with its tags, their moves and their previous versions.

Running this file records the fixture.
"""

import tarfile
from pathlib import Path

from atomic_pushes import tree
from file_trees import extract_tar
from snapshots import roots
from streamdiff_tools import ROOT, Server, run, run_json, scratch

FIXTURE = ROOT / "Tests/Fixtures/format-8/data.tar.xz"
NAMES = ("flushed", "logged")


def test_recorded_format_8_opens(tmp_path):
    extract_tar(FIXTURE, tmp_path)
    data = tmp_path / "data"
    assert (data / "format").read_text() == "streamdiff data 8\n"
    checked = run_json("check", "--data-dir", data)
    assert checked["sound"] and "flushed" in roots(checked["state"]) and "logged" not in roots(checked["state"])
    with Server(data) as server:
        for name in NAMES:
            flags = ("--keyspace", name)
            moves = run_json("version", "moves", "stable", *flags, server=server)["moves"]
            assert [(each["from"], each["to"], each["rollback"], each["message"]) for each in moves] == [
                (1, 3, False, "promote"),
                (2, 1, True, ""),
                (1, 2, False, ""),
                (None, 1, False, ""),
            ]
            assert [each["version"] for each in run_json("version", "log", *flags, server=server)["versions"]] == [
                4,
                3,
                1,
            ]
            run("version", "rollback", "stable", *flags, server=server)
            assert run("get", "number", "--at", "stable", *flags, server=server).stdout == "1"
        server.stop()
    run("check", "--data-dir", data)


def fill(server, work, name):
    flags = ("--keyspace", name)
    for number in (1, 2, 3, 4):
        moving = ("--tag", "stable", "--move") if number < 3 else ()
        run("push", tree(work / "source", {"number": b"%d" % number}), "--atomic", *moving, *flags, server=server)
    run("version", "rollback", "stable", *flags, server=server)
    run("version", "tag", "v3", "stable", "--move", "--if-version", "v1", "--message", "promote", *flags, server=server)
    run("version", "keep", "1", *flags, server=server)


def record(work):
    """One keyspace is in the state, and one in the log."""
    with Server(work / "data", "--no-packs") as server:
        fill(server, work, "flushed")
        server.stop()
        server.start()
        fill(server, work, "logged")
        server.kill()
    FIXTURE.parent.mkdir(exist_ok=True)
    with tarfile.open(FIXTURE, "w:xz") as archive:
        logs = (f"wal/{log.name}" for log in work.glob("data/wal/log-*"))
        for name in ("format", "mode", "identity", "state", *logs):
            if (work / "data" / name).exists():
                archive.add(work / "data" / name, f"data/{name}")


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
