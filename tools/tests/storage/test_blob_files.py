"""Blob files hold large values. Check, scrub, repair and compaction cover them."""

import base64
import json
import random

import pytest

from memory import MIB, text
from streamdiff_tools import run, run_json, wait_until
from versions import repair


def large_values(work):
    """An NDJSON file of 60 values that do not compress."""
    values = {f"key{number}": random.Random(number).randbytes(20_000) for number in range(60)}
    lines = ({"key": key, "value_base64": base64.b64encode(value).decode()} for key, value in values.items())
    source = work / "source.ndjson"
    source.write_text("".join(json.dumps(line) + "\n" for line in lines))
    return source


def blob_of(server):
    return max(server.data_dir.glob("state/*.blob"), key=lambda path: path.stat().st_size)


def flip(path, offset):
    content = bytearray(path.read_bytes())
    content[offset] ^= 1
    path.write_bytes(content)


FAULTS = {
    "value": lambda path: flip(path, 500_000),
    "header": lambda path: flip(path, 0),
    "cut": lambda path: path.write_bytes(path.read_bytes()[:-1000]),
    "missing": lambda path: path.unlink(),
}


def test_check_names_the_file_of_any_flipped_bit(server, tmp_path):
    run("push", large_values(tmp_path), server=server)
    server.stop()
    blob = blob_of(server)
    # Each field of the file's header and of the first record's header, the key, the footer, and values.
    for offset in [0, 6, 9, 12, 13, 21, 33, 42, 48, 54, 60, 66, -32, -20, -1, *random.Random(1).sample(range(MIB), 2)]:
        flip(blob, offset)
        damages = run_json("check", "--data-dir", server.data_dir, codes=(3,))["damages"]
        assert str(blob) in [damage["path"] for damage in damages], offset
        flip(blob, offset)
    run("check", "--data-dir", server.data_dir)


@pytest.mark.main_rows("cut")
@pytest.mark.parametrize("fault", ["cut", "missing"])
def test_an_incomplete_state_is_refused_until_the_file_is_back(fault, server, tmp_path):
    run("push", large_values(tmp_path), server=server)
    server.stop()
    blob = blob_of(server)
    content = blob.read_bytes()
    FAULTS[fault](blob)
    assert blob.name in run("check", "--data-dir", server.data_dir, codes=(3,)).stdout
    refusal = run("serve", "--data-dir", server.data_dir, "--listen", "127.0.0.1:0", codes=(3,), timeout=30)
    assert blob.name in refusal.stderr
    blob.write_bytes(content)
    server.start()
    run("verify", "--deep", server=server)


@pytest.mark.main_rows("value")
@pytest.mark.parametrize("fault", ["value", "header", "missing"])
def test_a_group_repairs_a_blob_file(fault, group, tmp_path):
    run("push", large_values(tmp_path), server=group)
    member = group.followers()[0]
    repair(group, member, lambda replica: FAULTS[fault](blob_of(replica)))
    if fault == "value":
        assert group.status(member)["counters"]["copy_bytes"] < 200_000
    member.stop()
    run("check", "--data-dir", member.data_dir)


@pytest.mark.exhaustive
def test_a_pull_survives_damage_on_the_follower_that_serves_it(group, tmp_path):
    run("push", large_values(tmp_path), server=group)
    leader = group.leader()
    member = next(replica for replica in group.replicas if replica is not leader)
    group.agreed()
    run("compact", server=member)
    FAULTS["value"](blob_of(member))
    run("pull", tmp_path / "copy.ndjson", server=member)
    run("verify", tmp_path / "copy.ndjson", server=leader)


def test_compaction_leaves_blob_files_alone_and_they_are_compressed(server):
    run("put", "key", "-", stdin=text(1, MIB), text=False, server=server)
    run("compact", server=server)
    blob = blob_of(server)
    assert blob.stat().st_size < 0.7 * MIB
    run("put", "other", "value", server=server)
    run("compact", server=server)
    assert blob_of(server) == blob


def test_overwritten_values_are_collected_without_a_deletion(server, tmp_path):
    numbers = random.Random(1)
    values = {}
    source = tmp_path / "source.ndjson"
    # Each restart flushes a file. One value in each stays live, so that RocksDB cannot simply remove the file.
    for turn in range(5):
        values |= {f"key{number}": numbers.randbytes(250_000).hex() for number in range(turn, 12)}
        source.write_text("".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in values.items()))
        run("push", source, server=server)
        server.stop()
        if turn == 0:
            first = blob_of(server)
        server.start()
    wait_until(lambda: not first.exists(), 60, "the collection", pause=0.1)
    run("verify", source, server=server)
    run("verify", "--deep", server=server)
