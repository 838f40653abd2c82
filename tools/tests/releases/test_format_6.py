"""A recorded directory of data format 6 opens with its versions, its tags and its drafts.

Running this file records the fixture.
"""

import tarfile
from pathlib import Path

from file_trees import extract_tar
from held_drafts import edition, held_draft, scanned
from snapshots import roots, write_entries
from streamdiff_tools import ROOT, Server, run, run_json, scratch, status

FIXTURE = ROOT / "Tests/Fixtures/format-6/data.tar.xz"
NAMES = ("flushed", "logged")


def content(number):
    """The last edition is large enough for its push to stop half way."""
    return edition(number, count=70 if number == 4 else 4) | {"b" * 8192: str(number)}


def test_recorded_format_6_opens(tmp_path):
    extract_tar(FIXTURE, tmp_path)
    data = tmp_path / "data"
    assert (data / "format").read_text() == "streamdiff data 6\n"
    checked = run_json("check", "--data-dir", data)
    assert checked["sound"] and list(roots(checked["state"])) == ["flushed"]
    with Server(data) as server:
        assert tuple(roots(status(server))) == NAMES
        for name in NAMES:
            flags = ("--keyspace", name)
            log = run_json("version", "log", *flags, server=server)
            versions = {each["version"]: (each["tags"], each["message"]) for each in log["versions"]}
            assert versions == {1: (["first"], "the beginning"), 3: ([], ""), 4: ([], "revert to v1")} and log["draft"]
            found = [scanned(server, *flags, "--at", version) for version in ("first", "v3", "v4")]
            assert found == [content(1), content(3), content(1)] and scanned(server, *flags) == content(1)
            run("version", "discard", *flags, server=server)
            run("version", "revert", "v3", *flags, server=server)
            assert scanned(server, *flags) == content(3)


def record(work):
    """Each keyspace has a tag, a forgotten version, a revert and a draft. One is in the state, one in the log."""
    with Server(work / "data", "--no-packs") as server:
        for name in NAMES:
            flags = ("--keyspace", name)
            for number, note in ((1, ("--tag", "first", "--message", "the beginning")), (2, ()), (3, ())):
                run(
                    "push",
                    write_entries(work / "source.ndjson", content(number)),
                    "--atomic",
                    *flags,
                    *note,
                    server=server,
                )
            run("version", "revert", "first", *flags, server=server)
            run("version", "keep", 2, *flags, server=server)
            with held_draft(server, write_entries(work / "source.ndjson", content(4)), *flags):
                if name == "logged":
                    server.kill()
            if name == "flushed":
                server.stop()
                server.start()
    FIXTURE.parent.mkdir(exist_ok=True)
    with tarfile.open(FIXTURE, "w:xz") as archive:
        logs = (f"wal/{log.name}" for log in work.glob("data/wal/log-*"))
        for name in ("format", "mode", "identity", "state", *logs):
            if (work / "data" / name).exists():
                archive.add(work / "data" / name, f"data/{name}")


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
