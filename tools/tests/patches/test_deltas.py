"""Deltas, renames, file order and Snappy, judged by socket bytes and by the files that arrive."""

import base64
import json
import random
import shutil

import pytest

from altered_state import DIGESTS, ENTRIES, Alteration, record
from file_trees import read_tree
from local_files import write_tree
from proxy_faults import RandomCuts
from replica_group import Group
from streamdiff_tools import Server, run, run_json
from tcp_proxy import Proxy
from versions import repair

ALWAYS = ("--delta", "always")


def noise(size, seed=1):
    return random.Random(seed).randbytes(size)


def edited(data, every=8000):
    """Inserts a few bytes into nearly every piece."""
    return b"edit".join(data[start : start + every] for start in range(0, len(data), every))


def write(root, files):
    shutil.rmtree(root, ignore_errors=True)
    return write_tree(root, files)


def traffic(summary):
    return summary["bytes_sent"] + summary["bytes_received"]


@pytest.fixture
def server(tmp_path):
    """A server without patches, so that pulls use deltas too."""
    with Server(tmp_path / "data", "--patch-cache", "0") as running:
        yield running


@pytest.fixture
def update(server, tmp_path):
    """Pushes a new version over an old one, pulls it into the old one, and returns both summaries."""

    def update(old, new, *flags, via=server):
        destination = write(tmp_path / "destination", old)
        # From another path, the second push would be a patch.
        run("push", write(tmp_path / "source", old), server=server)
        push = run_json("push", write(tmp_path / "source", new), *flags, server=via)
        pull = run_json("pull", destination, "--delete", *flags, server=via)
        assert read_tree(destination) == new
        assert push["root"] == pull["root"]
        return push, pull

    return update


def test_scattered_edits_in_a_file_with_a_paged_list(update):
    data = noise(11_000_000)
    push, pull = update({"big": data}, {"big": edited(data)}, *ALWAYS)
    for summary in push, pull:
        assert traffic(summary) < 0.15 * len(data)
        assert summary["bytes_reused"] > 0.7 * len(data)


@pytest.mark.parametrize(("flags", "reuses"), [(("--rate-max", "50MB"), True), (("--delta", "never"), False)])
def test_a_slow_link_gets_deltas_unless_they_are_off(update, flags, reuses):
    data = noise(500_000)
    for summary in update({"file": data}, {"file": edited(data)}, *flags):
        assert (summary["bytes_reused"] > 0) == reuses
        assert (traffic(summary) < len(data) / 2) == reuses


@pytest.mark.alone
def test_auto_stops_requesting_signatures_that_match_nothing(update):
    size = 24_000_000
    push, _ = update({"big": noise(size)}, {"big": noise(size, seed=2)}, "--rate-max", "70MB")
    all_signatures = size / 256 * 3
    assert 0.1 * all_signatures < push["bytes_received"] < 0.6 * all_signatures


@pytest.mark.main_rows("z")
@pytest.mark.parametrize("name", ["a", "z"])
def test_a_renamed_directory_sends_no_content(update, name):
    files = {f"{number}": noise(11_000_000 if number == 7 else 20_000, number) for number in range(50)}
    size = sum(map(len, files.values()))
    old, new = ({f"{folder}/{file}": data for file, data in files.items()} for folder in ("m", name))
    for summary in update(old, new, "--delete-anyway"):
        assert summary["bytes_reused"] >= size
        assert traffic(summary) < 0.01 * size


def test_a_renamed_file_counts_as_a_deletion_unless_it_is_similar(server, tmp_path):
    changed = {"b": noise(50_000) + b"more"}
    old, new = write(tmp_path / "old", {"a": noise(50_000)}), write(tmp_path / "new", changed)
    unrelated = write(tmp_path / "unrelated", {"b": noise(50_000, seed=2)})
    run("push", old, server=server)
    for command, tree in ("push", unrelated), ("pull", unrelated):
        assert "more than half" in run(command, tree, "--delete", server=server, codes=(5,)).stderr
    run("verify", old, server=server)
    assert read_tree(unrelated) == {"b": noise(50_000, seed=2)}
    run("push", new, server=server)
    run("verify", new, server=server)
    run("pull", old, "--delete", server=server)
    assert read_tree(old) == changed


@pytest.mark.quick
def test_a_renamed_and_changed_file_uses_the_file_that_shares_most(update):
    data = noise(1_000_000)
    old = {"decoy": data[:50_000] + noise(900_000, seed=2), "original": data}
    for summary in update(old, {"new": data[:200_000] + edited(data[200_000:])}, *ALWAYS, "--delete-anyway"):
        assert traffic(summary) < 0.15 * len(data)


def test_rotated_and_swapped_files_send_no_content(update):
    one, two, three, four = (noise(300_000, seed) for seed in range(4))
    old = {"log": one, "log.1": two, "x": three, "y": four}
    for summary in update(old, {"log": b"", "log.1": one, "log.2": two, "x": four, "y": three}):
        assert traffic(summary) < 30_000


def test_a_pull_recovers_when_its_base_disappears(update):
    # The directory replaces the file before the file's later pieces are copied into it.
    data = noise(3_000_000)
    update({"name": data}, {"name/inner": data}, *ALWAYS, "--delete-anyway")


def test_colliding_short_keys_fall_back_to_whole_values(update):
    # The SHA-256 digests of these two contents begin with the same six bytes.
    push, pull = update({"a": b"bba9cbf195bb"}, {"b": b"31dfc48b2963"}, *ALWAYS, "--delete-anyway")
    assert len(push["compared_at"]) == 3
    assert pull["bytes_reused"] == 0


def test_cut_connections_lose_nothing(update, server):
    old = {f"{number}": noise(400_000, number) for number in range(8)}
    cuts = RandomCuts(seed=1, limit=1000, least=90_000, most=140_000, most_back=140_000)
    with Proxy(server.address, cuts) as proxy:
        summaries = update(old, {name: edited(data) for name, data in old.items()}, *ALWAYS, via=proxy)
    assert cuts.count >= 2
    assert all(summary["bytes_reused"] > 0 for summary in summaries)


def test_large_plain_values(server, tmp_path):
    def lines(name, values):
        entries = ({"key": key, "value_base64": base64.b64encode(value).decode()} for key, value in values.items())
        (tmp_path / name).write_text("".join(json.dumps(entry) + "\n" for entry in entries))
        return tmp_path / name

    values = {"k" * 8192: noise(1 << 20), "medium": noise(50_000, seed=2), "small": b"12345", "empty": b""}
    old = lines("old.ndjson", values)
    new = lines("new.ndjson", {key: b"new" + value[:-3] for key, value in values.items()})
    run("push", old, server=server)
    for command, path in ("push", new), ("pull", old):
        assert traffic(run_json(command, path, *ALWAYS, server=server)) < 70_000
        run("verify", path, server=server)


def test_pieces_travel_in_file_order(server, tmp_path):
    # Each stretch is followed by a near copy, which a compressor finds only in file order.
    stretches = (noise(30_000, seed) for seed in range(130))
    data = b"".join(stretch + edited(stretch, every=1500) for stretch in stretches)
    zstd = ("--policy", "fixed", "--level", "3")
    assert traffic(run_json("push", write(tmp_path / "source", {"f": data}), *zstd, server=server)) < 0.6 * len(data)
    assert traffic(run_json("pull", tmp_path / "pulled", *zstd, server=server)) < 0.6 * len(data)


def test_snappy(server, tmp_path):
    files = {"text": b"".join(b"line %d of a text that repeats itself\n" % number for number in range(50_000))}
    source, trace = write(tmp_path / "source", files), tmp_path / "trace"
    push = run_json("push", source, "--codec", "snappy", "--rate-max", "1MB", "--trace", trace, server=server)
    pull = run_json("pull", tmp_path / "pulled", "--codec", "snappy", server=server)
    assert read_tree(tmp_path / "pulled") == files
    steps = map(json.loads, trace.read_text().splitlines())
    assert {step["used_codec"] for step in steps if step.get("chunks")} == {"snappy"}
    assert traffic(push) < len(files["text"]) / 3
    assert traffic(pull) == pytest.approx(traffic(push), rel=0.2)
    run("check", "--trace", trace)


def test_a_repair_uses_a_stale_value_as_its_base_but_not_a_damaged_one(tmp_path):
    value = noise(60_000)
    alteration = Alteration(tmp_path)
    with Group(tmp_path, arguments=ALWAYS) as group:
        leader = group.leader()
        member = next(replica for replica in group.replicas if replica is not leader)
        run("put", "stale", "-", stdin=value, text=False, server=group)
        run("put", "damaged", "-", stdin=noise(20_000, seed=2), text=False, server=group)
        group.agreed()
        member.stop()
        stale = {key: alteration.read(member, key) for key in (record(ENTRIES, b"stale"), record(DIGESTS, b"stale"))}
        group.rejoin(member)
        run("put", "stale", "-", stdin=b"new" + value, text=False, server=group)

        def damage(member):
            alteration.write(member, stale)
            alteration.alter_value(member, b"damaged")

        repair(group, member, damage)
        assert 20_000 < group.status(member)["counters"]["copy_bytes"] < 20_000 + len(value) / 2
