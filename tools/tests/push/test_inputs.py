"""`--key`, `--values`, `--file`, and the advice for other input."""

import gzip
import json
import os
import random

from background_command import held_command
from file_trees import read_tree
from local_files import write_tree
from shared_server import own_keyspace, own_status
from streamdiff_tools import run, run_json

RECORDS = {
    "-1.50e3": b'{"id":-1.50e3,"from python":[NaN,Infinity,-Infinity]}',
    "1": b'{"version":1, "id": 1, "tags":[[],{},{"id":9}], "none":null}',
    "12345678901234567890123": b' {"text":"\\"}\\ud800","id":12345678901234567890123} ',
    "é": b'{"\\u0069d":"\\u00e9","deep":' + b"[" * 5000 + b"]" * 5000 + b"}",
}
LINES = b"".join(line + b"\n" for line in RECORDS.values())

server = own_keyspace


def test_records_return_byte_for_byte(server, tmp_path):
    source, dest = tmp_path / "in", tmp_path / "out"
    source.write_bytes(b"\xef\xbb\xbf" + b"\r\n\r\n".join(reversed(RECORDS.values())))
    run("push", source, "--key", "id", server=server)
    assert {e["key"]: e["value"].encode() for e in run_json("scan", server=server)["entries"]} == RECORDS
    assert run("pull", "-", "--values", server=server, text=False).stdout == LINES
    run("pull", dest, "--values", server=server)
    assert dest.read_bytes() == LINES
    assert run_json("pull", dest, "--values", server=server)["mode"] == "equal"

    repeated = LINES.decode() + '{"id":"1"}'
    said = run("push", "-", "--key", "id", stdin=repeated, server=server, codes=(5,)).stderr
    assert "1 of the 5" in said and "--allow repeated-keys" in said
    run("verify", dest, "--key", "id", server=server)
    run("push", "-", "--key", "id", "--allow", "repeated-keys", stdin=repeated, server=server)
    assert run("verify", dest, "--key", "id", server=server, codes=(3,)).stdout == "differs  1\n"
    assert run_json("pull", dest, "--values", server=server)["entries_changed"] == 1
    assert dest.read_bytes() == LINES.replace(RECORDS["1"], b'{"id":"1"}')
    assert "--values" in run("pull", dest, server=server, codes=(1,)).stderr

    dest.write_text("my notes\n")
    run("pull", dest, "--values", server=server, codes=(5,))
    assert dest.read_text() == "my notes\n"


def test_values_that_are_not_records(server, tmp_path):
    dest = tmp_path / "out"
    for value in ("old", "new"):
        run("put", "a", value, server=server)
        run("pull", dest, "--values", server=server)
        assert dest.read_text() == f"{value}\n"
    dest.write_text("1\n2\n3\n")
    for flags in ([], ["--no-delete"]):
        run("pull", dest, "--values", *flags, server=server, codes=(5,))
    run("put", "b", "two\nlines", server=server)
    assert "b has a line break" in run("pull", dest, "--values", server=server, codes=(1,)).stderr
    assert dest.read_text() == "1\n2\n3\n"


def test_errors_name_the_input_and_the_remedy(server, tmp_path):
    record = {"id": 1, "name": "a"}
    line = json.dumps(record).encode() + b"\n"
    key = ["--key", "id"]
    for content, flags, words in [
        (line, [], ["--key FIELD", "id, name"]),
        (json.dumps([record]).encode(), key, ["JSON array", "jq"]),
        (json.dumps(record, indent=1).encode(), key, ["several lines", "jq"]),
        (gzip.compress(line), [], ["gzip", "zcat"]),
        (line.decode().encode("utf-16"), key, ["UTF-16", "iconv"]),
        (b"SQLite format 3\0", [], ["binary data", "--file"]),
        (b"id,name\n1,a\n", [], ["not JSON", "--file"]),
        (line.replace(b"\n", b"\r") * 2, key, ["CR line ends", "tr"]),
        (line + b'{"ID":2}', key, ["line 2", "no field id", "ID"]),
        (b'{"id":null}', key, ["neither a string nor a number"]),
        (b'{"id":1,"id":2}', key, ["a second field id"]),
        (b'{"id":1,"a":[1,]}', key, ["column 16"]),
        (line + line[:-5], key, ["line 2"]),
    ]:
        (tmp_path / "in").write_bytes(content)
        message = run("push", tmp_path / "in", *flags, server=server, codes=(1,)).stderr
        assert all(word in message for word in words), message
    assert own_status(server)["root"] is None


def test_one_file_travels_as_its_differences(server, tmp_path):
    content = random.Random(1).randbytes(600_000)
    source = write_tree(tmp_path / "in", {"disk.img": content, "private": b"x"}) / "disk.img"
    neighbours = {"disk.img": b"other", ".streamdiff-0123456789abcdef.part": b"of another pull"}
    dest = write_tree(tmp_path / "out", neighbours) / "copy"
    run("push", source, "--file", server=server)
    assert run("scan", server=server).stdout == "disk.img\n"
    run("pull", dest, "--file", server=server)

    content = content[:300_000] + b"inserted" + content[300_000:]
    source.write_bytes(content)
    assert run_json("push", source, "--file", server=server)["bytes_sent"] < 100_000
    run("verify", dest, "--file", server=server, codes=(3,))
    (tmp_path / "link").symlink_to(dest)
    assert run_json("pull", tmp_path / "link", "--file", server=server)["bytes_received"] < 100_000
    assert read_tree(dest.parent) == neighbours | {"copy": content}
    run("verify", dest, "--file", server=server)

    for command in ("push", "pull"):
        assert "not a regular file" in run(command, dest.parent, "--file", server=server, codes=(5,)).stderr
    run("push", source.parent, server=server)
    assert "exactly one file" in run("pull", dest, "--file", server=server, codes=(5,)).stderr


def test_a_killed_pull_of_one_file_resumes(server, tmp_path):
    content = random.Random(2).randbytes(600_000)
    run("push", write_tree(tmp_path, {"db": content}) / "db", "--file", server=server)
    out = tmp_path / "out"
    out.mkdir()
    with held_command(tmp_path, "pull", out / "a", "--file", server=server, after=400_000, replies=True) as (pull, _):
        pull.wait_until(lambda: any(p.stat().st_blocks * 512 > 200_000 for p in out.iterdir()), "a partial file")
        assert "another pull" in run("pull", out / "a", "--file", server=server, codes=(5,)).stderr
        run("pull", out / "b", "--file", server=server)
    assert run_json("pull", out / "a", "--file", server=server)["bytes_received"] < len(content)
    assert sorted(os.listdir(out)) == ["a", "b"]
    assert (out / "a").read_bytes() == content
