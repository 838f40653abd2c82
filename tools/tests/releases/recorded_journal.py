"""The journal that a release's pull of keys has left beside its file when it was killed halfway."""

import json

from mishaps import Link
from recordings import pack
from streamdiff_tools import Server, run

ARCHIVE = "journal.tar.xz"
# 4 MB that repeat, so that the archive is small. A pull keeps no journal of less than 1 MiB.
ENTRIES = {f"{number:04}": f"{number:04}." * 400 for number in range(2000)}


def push(server, entries):
    lines = (json.dumps({"key": key, "value": value}) + "\n" for key, value in entries.items())
    run("push", "-", stdin="".join(lines), server=server)


def pull(path):
    return ("pull", path, "--codec=none")


def journal_bytes(work):
    return sum(path.stat().st_size for path in work.glob("out/.*"))


def record(folder, work):
    (work / "out").mkdir()
    with Server(work / "data") as server:
        push(server, ENTRIES)
        link = Link(work, server.address)
        link.kill(3_000_000, *pull(work / "out/keys.ndjson"), once=lambda: journal_bytes(work) > 2_000_000)
    pack(folder / ARCHIVE, work, "out")


def pull_of_keys_continues(work):
    """The source has since changed one entry that the journal has, and deleted another."""
    saved, file = journal_bytes(work), work / "out/keys.ndjson"
    (journal,) = work.glob("out/.*")
    arrived = journal.read_bytes()
    changed, deleted = [key for key, value in ENTRIES.items() if value.encode() in arrived][:2]
    entries = ENTRIES | {changed: "changed"}
    del entries[deleted]
    # The flag of a pull may reach the server only after its first chunks.
    with Server(work / "data", "--codec=none") as server:
        push(server, entries)
        link = Link(work, server.address)
        whole = link.run(*pull(work / "whole.ndjson")).carried
        assert link.run(*pull(file)).carried < whole - 0.8 * saved, "the journal was not used"
    pulled = {each["key"]: each["value"] for each in map(json.loads, file.read_text().splitlines())}
    assert pulled == entries
    assert list(file.parent.iterdir()) == [file]


PARTS = [pull_of_keys_continues]
