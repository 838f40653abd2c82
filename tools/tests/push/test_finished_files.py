"""What a push publishes: finished files, settled builds, and bundles that change their names."""

import random

import pytest

from atomic_pushes import history, pulled, tree
from background_command import BackgroundCommand
from local_files import write_tree
from shared_server import own_keyspace
from streamdiff_tools import run

server = own_keyspace


def following(work, source, server, *flags):
    return BackgroundCommand(work, "push", source, "--follow", "--json", *flags, server=server)


@pytest.mark.parametrize("is_open_at_start", [False, True])
def test_a_file_is_published_only_after_its_writer_has_closed_it(server, tmp_path, is_open_at_start):
    source = write_tree(tmp_path / "source", {"page": b"1", "app.zip": b"old"})
    run("push", source, "--atomic", server=server)
    file = open(source / "app.zip", "wb", buffering=0) if is_open_at_start else None
    # The keyspace remembers --atomic.
    with following(tmp_path, source, server) as push:
        if not file:
            push.wait_until(push.lines, "the first round")
            file = open(source / "app.zip", "wb", buffering=0)
        with file:
            file.write(b"half")
            push.wait_until(lambda: "app.zip is open for writing" in push.stderr.read_text(), "the wait")
            assert "--exclude" in push.stderr.read_text()
            file.write(b" and the rest")
        push.wait_until(lambda: len(history(server)) > 1, "the version")
    assert len(history(server)) == 2 and pulled(server, tmp_path)["app.zip"] == b"half and the rest"


def test_an_ordinary_follower_does_not_wait_for_an_open_log(server, tmp_path):
    source = write_tree(tmp_path / "source", {"page": b"1", "log": b""})
    run("push", source, server=server)
    with open(source / "log", "wb", buffering=0) as log, following(tmp_path, source, server) as push:
        push.wait_until(push.lines, "the first round")
        log.write(b"line")
        push.wait_until(lambda: pulled(server, tmp_path).get("log") == b"line", "the line")


def test_a_follower_publishes_nothing_until_the_source_has_settled(server, tmp_path):
    source = write_tree(tmp_path / "source", {"page": b"1"})
    with following(tmp_path, source, server, "--atomic", "--settle=1s") as push:
        push.wait_until(push.lines, "the first round")
        write_tree(source, {"new/page": b"2"})
        push.wait_until(lambda: len(push.lines()) > 1, "the version")
        seen = (tmp_path / "seen").touch() or (tmp_path / "seen").stat().st_mtime
    assert seen - (source / "new/page").stat().st_mtime > 0.98
    assert pulled(server, tmp_path) == {"page": b"1", "new/page": b"2"} and len(history(server)) == 2


def test_a_follower_warns_when_its_burst_removes_the_version_before_it(server, tmp_path):
    source = write_tree(tmp_path / "source", {"page": b"good"})
    with following(tmp_path, source, server, "--atomic") as push:
        push.wait_until(push.lines, "the first round")
        run("version", "keep", "3", server=server)
        for number in range(2, 5):
            assert "has removed" not in push.stderr.read_text()
            (tmp_path / "next").write_bytes(b"%d" % number)
            (tmp_path / "next").replace(source / "page")
            push.wait_until(lambda number=number: push.lines()[-1]["version"] == number, "the version")
        assert "has removed v1" in push.stderr.read_text()


@pytest.mark.main_rows("300000")
@pytest.mark.parametrize("size", [300_000, 12_000_000])
def test_an_edited_bundle_with_a_new_name_is_no_mass_deletion(server, tmp_path, size):
    bundle, other = (random.Random(seed).randbytes(size) for seed in (1, 2))

    def push(name, content, code):
        run("push", tree(tmp_path / "dist", {"index.html": name.encode(), name: content}), server=server, codes=(code,))

    push("assets/index-1a2b.js", bundle, 0)
    push("assets/index-3c4d.js", other, 5)
    push("assets/index-3c4d.js", bundle[: size // 4], 5)
    edited = bundle[: size // 2] + b"one line" + bundle[size // 2 :]
    push("assets/index-5e6f.js", edited, 0)
    assert pulled(server, tmp_path) == {"index.html": b"assets/index-5e6f.js", "assets/index-5e6f.js": edited}
