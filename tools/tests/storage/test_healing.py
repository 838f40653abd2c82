"""On a single server, damage stays local to its file, and `push --repair` heals it."""

import base64
import json
import random

import pytest

from file_trees import read_tree
from local_files import write_tree
from retries import eventually
from rotten_bits import flip_in, rot
from snapshots import WHOLE_CHUNKS, create
from streamdiff_tools import keyspace, run, run_json, status, wait_until


def content(name, size=200_000):
    return random.Random(name).randbytes(size)


def release(work, name, **files):
    """Each file has the content of its seed."""
    return write_tree(work / name, {path: content(seed) for path, seed in files.items()})


def publish(source, server, *flags, **options):
    return run("push", source, "--atomic", "--delete-anyway", *WHOLE_CHUNKS, *flags, server=server, **options)


def heal(source, server, *flags, codes=(0,)):
    [replica] = run_json("push", source, "--repair", *flags, server=server, codes=codes)["replicas"]
    return replica


def pulled(server, dest, *flags):
    run("pull", dest, *flags, server=server)
    return read_tree(dest)


def history(server):
    return run_json("version", "log", server=server)["versions"]


def values(path, **seeds):
    lines = ({"key": key, "value_base64": base64.b64encode(content(seed)).decode()} for key, seed in seeds.items())
    path.write_text("".join(json.dumps(line) + "\n" for line in lines))
    return path


@pytest.mark.main_rows("packs")
@pytest.mark.parametrize("pieces_in", ["packs", "blobs"])
def test_a_release_replaces_a_rotten_file_and_an_old_copy_heals_its_version(server, tmp_path):
    old, new = release(tmp_path, "old", kept="a", model="b"), release(tmp_path, "new", kept="a", model="c")
    publish(old, server)
    rot(server, content("b"))
    publish(new, server)
    run("put", "key", "value", "--keyspace", "other", server=server)
    run("snapshot", "export", tmp_path / "head.sdx", server=server)
    server.kill()
    server.start()
    assert pulled(server, tmp_path / "head") == read_tree(new)
    failure = run("pull", tmp_path / "lost", "--at", "v1", server=server, codes=(3,)).stderr
    assert '"model"' in failure and "--repair" in failure
    [alarm] = status(server)["alarms"]
    assert '"model"' in alarm["problem"] and "--repair" in alarm["remedy"]

    before = (history(server), keyspace(server)["root"])
    wrong = heal(new, server, codes=(3,))
    assert (wrong["healed"], wrong["remaining"], wrong["damaged"]) == (0, 1, ["model"])
    assert heal(old, server)["healed"] == 1
    assert (history(server), keyspace(server)["root"]) == before
    assert status(server)["alarms"] == []
    server.kill()
    server.start()
    assert pulled(server, tmp_path / "healed", "--at", "v1") == read_tree(old)
    assert heal(old, server)["healed"] == 0
    run("compact", server=server)  # `check` also reads the replaced values in blob files
    create(server)
    server.stop()
    run("check", "--data-dir", server.data_dir)


def test_a_lost_piece_blocks_a_revert_and_leaves_with_its_version(server, tmp_path):
    old, new = release(tmp_path, "old", kept="a", model="b"), release(tmp_path, "new", kept="a", renamed="b")
    publish(old, server)
    rot(server, content("b"))
    publish(new, server)
    assert '"model"' in run("version", "revert", "v1", server=server, codes=(3,)).stderr
    assert pulled(server, tmp_path / "renamed") == read_tree(new)
    assert status(server)["alarms"]
    run("version", "keep", "1", server=server)
    wait_until(lambda: not status(server)["alarms"], 60, "the end of the alarm")
    create(server)
    run("verify", "--deep", server=server)


def test_a_log_entry_that_replaces_a_rotten_piece_is_replayed(server, tmp_path):
    old, new = release(tmp_path, "old", model="b"), release(tmp_path, "new", model="c")
    publish(old, server)
    server.stop()
    server.start()
    publish(new, server)
    server.kill()
    flip_in(server.data_dir, content("b"))
    server.start()
    run("put", "key", "value", "--keyspace", "other", server=server)
    assert pulled(server, tmp_path / "head") == read_tree(new)
    run("snapshot", "export", tmp_path / "all.sdx", server=server)
    assert heal(old, server)["healed"] == 1


def test_a_push_that_would_have_to_save_a_damaged_value_is_refused(server, tmp_path):
    old, new = values(tmp_path / "old.ndjson", key="a"), values(tmp_path / "new.ndjson", key="b")
    publish(old, server)
    rot(server, content("a"))
    assert "--repair" in publish(new, server, codes=(3,)).stderr
    run("put", "key", "value", "--keyspace", "other", server=server)
    assert heal(old, server)["healed"] == 1
    publish(new, server)
    assert run("get", "key", "--at", "v1", server=server, text=False).stdout.startswith(content("a"))


@pytest.mark.parametrize("remedy", ["repair", "drop"])
def test_a_server_that_cannot_replay_a_draft_has_a_way_out(remedy, server, tmp_path):
    old, new = values(tmp_path / "old.ndjson", key="a"), values(tmp_path / "new.ndjson", key="b")
    publish(old, server)
    server.stop()
    server.start()
    publish(new, server)
    run("put", "later", "value", "--keyspace", "other", server=server)
    server.kill()
    flip_in(server.data_dir, content("a"))
    server.start()
    stuck = wait_until(lambda: status(server)["read_only"], 60, "the halt")
    assert "--repair" in stuck and "streamdiff drop default" in stuck
    if remedy == "repair":
        assert heal(old, server)["healed"] == 1
    else:
        run("drop", "default", "--yes", server=server)
    for _ in range(2):
        eventually("put", "key", "value", "--keyspace", "other", server=server)
        assert run("get", "later", "--keyspace", "other", server=server).stdout.strip() == "value"
        if remedy == "repair":
            run("verify", new, server=server)
        else:
            assert keyspace(server)["root"] is None
        server.kill()
        server.start()


@pytest.mark.parametrize("form", ["--file", "--archive"])
def test_other_forms_of_a_source_heal_too(form, server, tmp_path):
    source = release(tmp_path, "source", image="a")
    copy = source if form == "--archive" else release(tmp_path, "copy", renamed="a") / "renamed"
    run("push", source if form == "--archive" else source / "image", form, *WHOLE_CHUNKS, server=server)
    rot(server, content("a"))
    assert heal(copy, server, *(["--file"] if form == "--file" else []))["healed"] == 1
    assert pulled(server, tmp_path / "pulled") == read_tree(source)


def test_an_empty_source_heals_nothing_and_deletes_nothing(server, tmp_path):
    run("push", release(tmp_path, "source", kept="a", model="b"), *WHOLE_CHUNKS, server=server)
    root = keyspace(server)["root"]
    rot(server, content("b"))
    (tmp_path / "empty").mkdir()
    assert heal(tmp_path / "empty", server, codes=(3,))["damaged"] == ["model"]
    assert keyspace(server)["root"] == root
    assert "no keyspace" in heal(tmp_path / "empty", server, "--keyspace", "absent", codes=(1,))["failure"]
    assert "--tag" in run("push", tmp_path / "empty", "--repair", "--tag", "a", server=server, codes=(64,)).stderr
