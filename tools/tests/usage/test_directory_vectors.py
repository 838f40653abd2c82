"""The program stores directories as Protos/Directories.md and its test vectors say.

The vectors were computed from that page, not by the program. They pin a stored format, so they never change.
"""

import hashlib
import json
import os
import struct

import grpc
import pytest

from stock_files import module
from streamdiff_tools import ROOT, keyspace, run

pytestmark = pytest.mark.usefixtures("all_stubs")

PIECES = json.loads((ROOT / "Protos/test-vectors/pieces.json").read_text())
DIRECTORIES = json.loads((ROOT / "Protos/test-vectors/directories.json").read_text())
FILE_HEAD = struct.Struct("<BBBHBQI")
ITEM = struct.Struct("<32sI")


def generated(content):
    if "seed" in content:
        return hashlib.shake_128(content["seed"].encode()).digest(content["length"])
    return content["text"].encode() if "text" in content else bytes(content["zeros"])


def create(top, paths):
    top.mkdir()
    for entry in paths:
        path = top / entry["path"]
        if "target" in entry:
            path.symlink_to(entry["target"])
            continue
        if "content" in entry:
            path.write_bytes(generated(entry["content"]))
        else:
            path.mkdir()
        path.chmod(int(entry["mode"], 8))
    return top


def stored(server, source, *flags):
    """Pushes `source`, and returns the entries of the keyspace."""
    run("push", source, *flags, server=server)
    with grpc.insecure_channel(server.address) as channel:
        pages = module("keyvalue_pb2_grpc").KeyValueStub(channel).Scan(module("keyvalue_pb2").ScanRequest())
        return {entry.key: entry.value for page in pages for entry in page.entries}


def item_lengths(record):
    return [length for _, length in ITEM.iter_unpack(record[FILE_HEAD.size :])]


def test_files_are_cut_as_the_vectors_say(server, tmp_path):
    paths = [{"path": case["name"], "mode": "644", "content": case["content"]} for case in PIECES["cases"]]
    entries = stored(server, create(tmp_path / "tree", paths))
    for case in PIECES["cases"]:
        assert item_lengths(entries[case["name"].encode() + b"\0"]) == case["lengths"], case["name"]
    for byte, gear in PIECES["gear"].items():
        assert hashlib.sha256(b"StreamDiff gear " + bytes([int(byte)])).hexdigest()[:16] == gear


@pytest.mark.parametrize("case", DIRECTORIES["cases"], ids=lambda case: case["name"])
def test_a_directory_has_the_entries_and_the_root_of_its_vector(server, tmp_path, case):
    entries = stored(server, create(tmp_path / "tree", case["paths"]))
    if "entries" in case:
        assert [{"key": key.hex(), "value": value.hex()} for key, value in entries.items()] == case["entries"]
    else:
        record = entries[b"large\0"]
        *_, depth, _, count = FILE_HEAD.unpack_from(record)
        pages = [length // ITEM.size for length in item_lengths(record)] if depth else []
        assert (pages, sum(pages) or count) == (case["pages"], case["piece_count"])
    assert (len(entries), keyspace(server)["root"]) == (case["entry_count"], case["root"])


def test_a_single_file_is_a_directory_with_that_file(server, tmp_path):
    (case,) = [case for case in DIRECTORIES["cases"] if case["name"] == "one file"]
    stored(server, create(tmp_path / "tree", case["paths"]) / "a.txt", "--file")
    assert keyspace(server)["root"] == case["root"]


def test_an_archive_has_the_specified_attributes(server, tmp_path):
    tree = create(tmp_path / "tree", [{"path": "a", "mode": "4755", "content": {"text": ""}}])
    os.link(tree / "a", tree / "b")
    os.mkfifo(tree / "pipe")
    os.setxattr(tree / "a", "user.color", b"blue")

    def record(name, kind, special=b"\0", first=b""):
        status, names = (tree / name).stat(), sorted(os.listxattr(tree / name))
        data = struct.pack("<BBBH", 1, kind, 1, status.st_mode & 0o7777)
        data += struct.pack("<qIII", *divmod(status.st_mtime_ns, 10**9), status.st_uid, status.st_gid)
        data += special + struct.pack("<H", len(first)) + first + struct.pack("<H", len(names))
        for attribute in names:
            value = os.getxattr(tree / name, attribute)
            data += bytes([len(attribute)]) + attribute.encode() + struct.pack("<I", len(value)) + value
        return data

    empty = struct.pack("<BQI", 0, 0, 0)
    assert stored(server, tree, "--archive") == {
        b"\0": record(".", 2),
        b"a\0": record("a", 1) + empty,
        b"b\0": record("b", 1, first=b"a") + empty,
        b"pipe\0": record("pipe", 1, special=struct.pack("<BQ", 1, 0)) + empty,
    }
