"""A recorded directory of data format 7 opens with its deadlines, and its keys that are due expire.

Running this file records the fixture.
"""

import json
import tarfile
from pathlib import Path

from file_trees import extract_tar
from snapshots import roots
from streamdiff_tools import ROOT, Server, run, run_json, scratch, wait_until

FIXTURE = ROOT / "Tests/Fixtures/format-7/data.tar.xz"
NAMES = ("flushed", "logged")
CENTURY = "36500d"


def deadlines(server, name):
    entries = run_json("scan", "--keyspace", name, server=server)["entries"]
    return {entry["key"]: entry.get("deadline_ms") for entry in entries}


def test_recorded_format_7_opens(tmp_path):
    extract_tar(FIXTURE, tmp_path)
    data = tmp_path / "data"
    expected = json.loads((tmp_path / "deadlines.json").read_text())
    assert (data / "format").read_text() == "streamdiff data 7\n"
    checked = run_json("check", "--data-dir", data)
    assert checked["sound"] and list(roots(checked["state"])) == ["flushed"]
    # The state still has the two keys that are due.
    assert checked["state"]["keyspaces"][0]["entries"] == len(expected["flushed"]) + 2
    with Server(data) as server:
        wait_until(lambda: {name: deadlines(server, name) for name in NAMES} == expected, 60, "the expiry", pause=0.1)
        server.stop()
    run("check", "--data-dir", data)


def fill(server, name):
    """Returns the deadlines of the keys that outlive the recording."""
    flags = ("--keyspace", name)
    for key in ("put", "long" * 2048, "cleared", "persisted", "expired"):
        run("put", key, "value", "--ttl", CENTURY, *flags, server=server)
    run("put", "cleared", "value", *flags, server=server)
    run("expire", "persisted", "never", *flags, server=server)
    run("put", "changed", "value", *flags, server=server)
    run("expire", "changed", CENTURY, *flags, server=server)
    run("expire", "expired", "1ms", *flags, server=server)
    wait_until(lambda: "expired" not in deadlines(server, name), 60, "the expiry")
    lasting = deadlines(server, name)
    for key in ("due", "over" * 2048):
        run("put", key, "value", "--ttl", "30s", *flags, server=server)
    return lasting


def record(work):
    """One keyspace is in the state, and one in the log. Each has short and long keys that are due."""
    with Server(work / "data", "--no-packs") as server:
        expected = {"flushed": fill(server, "flushed")}
        server.stop()
        server.start()
        expected["logged"] = fill(server, "logged")
        server.kill()
    (work / "deadlines.json").write_text(json.dumps(expected))
    FIXTURE.parent.mkdir(exist_ok=True)
    with tarfile.open(FIXTURE, "w:xz") as archive:
        archive.add(work / "deadlines.json", "deadlines.json")
        logs = (f"wal/{log.name}" for log in work.glob("data/wal/log-*"))
        for name in ("format", "mode", "identity", "state", *logs):
            if (work / "data" / name).exists():
                archive.add(work / "data" / name, f"data/{name}")


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
