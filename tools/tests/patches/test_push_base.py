"""`push --base` sends a patch, and gives the result of the same push without it."""

import array
import importlib
import json
import os
import queue
import random
import secrets
import shutil

import grpc
import pytest

from atomic_pushes import result_of
from background_command import BackgroundCommand
from certificates import Authority
from file_trees import read_entries
from local_files import run_unprivileged, write_tree
from member_patches import counters
from monitoring import HTTP_FLAGS
from peer_network import PeerNetwork
from proxy_faults import Hold, RandomCuts
from replica_group import Group
from streamdiff_tools import Server, keyspace, observe, run, run_json, wait_until
from sync_client import crc32c, entry_digest, generate_stubs, little, root_of, sha256, varint
from tcp_proxy import Proxy

# The fields of a push's result that do not depend on how it travels.
OUTCOME = ("mode", "root", "entries_total", "entries_changed", "entries_deleted", "conflicts", "skipped", "version")


def noise(seed, size=40_000):
    return random.Random(seed).randbytes(size)


def edited(content, step=1000):
    """Every piece differs, so only a patch or a delta is small."""
    return b"!".join(content[start : start + step] for start in range(0, len(content), step))


OLD = {name: noise(name) for name in ("stays", "stays-too", "edited", "old/moved", "removed", "a", "b", "becomes-dir")}
NEW = {
    "stays": OLD["stays"],
    "stays-too": OLD["stays-too"],
    "edited": edited(OLD["edited"]),
    "new/moved": OLD["old/moved"],
    "a": OLD["b"],
    "b": OLD["a"],
    "becomes-dir/added": b"new",
}


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("server") / "data") as running:
        yield running


@pytest.fixture
def scope():
    return ("--keyspace", secrets.token_hex(8))


@pytest.fixture
def trees(tmp_path):
    return write_tree(tmp_path / "old", OLD), write_tree(tmp_path / "new", NEW)


def counter(server, name):
    return observe(server)["counters"][name]


def write_lines(path, entries):
    path.write_text("".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in entries.items()))
    return path


def assert_fell_back(done, reason):
    result = json.loads(done.stdout)
    assert result["patched"] is False and reason in result["patch_fallback"]
    assert done.stderr.count("gives no patch, so the push compares") == 1 and reason in done.stderr


@pytest.mark.main_rows("--no-delete --atomic", "--archive", "--exclude stays-too")
@pytest.mark.parametrize(
    "flags",
    [(), ("--atomic",), ("--no-delete",), ("--no-delete", "--atomic"), ("--exclude", "stays-too"), ("--archive",)],
    ids=" ".join,
)
def test_the_result_equals_that_of_a_comparison(shared, tmp_path, trees, flags):
    old, new = trees
    outcomes = []
    for name, base in (("compared", ()), ("patched", ("--base", old))):
        scope = ("--keyspace", f"{tmp_path.name}-{name}")
        run("push", old, *scope, *flags, server=shared)
        output = run("push", new, *scope, *flags, *base, "--verbose", "--json", server=shared).stdout
        *changes, last = output.splitlines()
        result = json.loads(last)
        run("pull", tmp_path / name, *scope, server=shared)
        outcomes.append(([result.get(field) for field in OUTCOME], sorted(changes), read_entries(tmp_path / name)))
        assert not keyspace(shared, scope[1]).get("unfinished_push")
    assert outcomes[0] == outcomes[1]
    assert result["patched"] is True and "patch_fallback" not in result
    assert result["bytes_sent"] < 8000


def test_one_file_may_have_another_name_than_its_base(shared, tmp_path, scope):
    folder = write_tree(tmp_path, {"model": OLD["edited"], "model.previous": OLD["edited"]})
    run("push", folder / "model", "--file", *scope, server=shared)
    (folder / "model").write_bytes(NEW["edited"])
    output = run("push", folder / "model", "--file", "--base", folder / "model.previous", *scope, server=shared).stdout
    assert "as a patch" in output
    run("verify", folder / "model", "--file", *scope, server=shared)


@pytest.mark.main_rows("--atomic")
@pytest.mark.parametrize("flags", [(), ("--atomic",)], ids=" ".join)
def test_the_verified_patch_serves_pulls(server, tmp_path, trees, flags):
    old, new = trees
    run("push", old, *flags, server=server)
    assert run_json("push", new, "--base", old, *flags, server=server)["patched"]
    assert run_json("pull", old, "--delete", server=server)["patches"] == 1
    assert read_entries(old) == read_entries(new)
    totals = observe(server)["counters"]
    assert [totals[name] for name in ("push_patches_decoded", "patch_hits", "patches_encoded")] == [1, 1, 0]


def test_refusals_and_dry_runs_send_no_patch(shared, tmp_path, trees, scope):
    old, new = trees
    root = run_json("push", old, *scope, server=shared)["root"]
    before = counter(shared, "push_patches_decoded")
    few = write_tree(tmp_path / "few", {"stays": OLD["stays"]})
    for source, flags in ((few, ()), (few, ("--atomic",)), (new, ("--atomic", "--if-root", "ab" * 32))):
        push = ("push", source, *scope, *flags)
        errors = [run(*push, *base, server=shared, codes=(5,)).stderr for base in ((), ("--base", old))]
        assert errors[0] == errors[1]
    planned = [run_json("push", new, *scope, "--dry-run", *base, server=shared) for base in ((), ("--base", old))]
    assert planned[0]["keys"] == planned[1]["keys"] and planned[1]["patched"] is False
    assert (counter(shared, "push_patches_decoded"), keyspace(shared, scope[1])["root"]) == (before, root)
    assert "--follow" in run("push", new, "--base", old, "--follow", server=shared, codes=(64,)).stderr
    allowed = ("--delete-anyway", "--atomic", "--if-root", root)
    assert run_json("push", few, *scope, "--base", old, *allowed, server=shared)["patched"]


def test_an_unreadable_file_keeps_its_copy_beside_a_patch(shared, tmp_path, trees, scope):
    old, new = trees
    run("push", old, *scope, server=shared)
    (new / "stays").chmod(0)
    done = run_unprivileged("push", new, "--base", old, *scope, "--json", server=shared, code=1)
    assert json.loads(done.stdout)["patched"] and json.loads(done.stdout)["entries_skipped"] == 1
    run("pull", tmp_path / "copy", *scope, server=shared)
    kept = {name: (tmp_path / "copy" / name).read_bytes() for name in ("stays", "edited")}
    assert kept == {"stays": OLD["stays"], "edited": NEW["edited"]} and not (tmp_path / "copy/removed").exists()


def test_a_base_that_does_not_fit_falls_back(shared, tmp_path, trees, scope):
    old, new = trees
    stale = write_tree(tmp_path / "stale", dict.fromkeys(OLD, b"other"))
    for source, base, reason in (
        (old, stale, "the keyspace is empty"),
        (new, stale, "the base has root"),
        (old, tmp_path / "missing", "No such file"),
        (new, "", "its path is empty"),
        (old, new / "stays", "it is a file, and the source is a directory"),
    ):
        assert_fell_back(run("push", source, "--base", base, *scope, "--json", server=shared), reason)
        run("verify", source, *scope, server=shared)
    assert run("push", old, "--base", stale, *scope, server=shared).stderr == ""


def test_a_fallback_names_its_cause(shared, tmp_path, trees, scope):
    old, new = trees
    run("push", old, *scope, server=shared)
    stale = write_tree(tmp_path / "stale", dict.fromkeys(OLD, b"other"))
    assert_fell_back(run("push", new, "--base", stale, "--exclude", "a", *scope, "--json", server=shared), "--exclude")
    run("push", old, *scope, server=shared)
    (tmp_path / "empty").mkdir()
    done = run("push", tmp_path / "empty", "--base", old, "--delete-anyway", *scope, "--json", server=shared)
    assert_fell_back(done, "the source is empty")
    lines = write_lines(tmp_path / "lines", {"key": "value"})
    done = run("push", lines, "--base", old, "--keyspace", f"{scope[1]}-plain", "--json", server=shared)
    assert_fell_back(done, "it is a directory, and the source is not")


def test_a_base_that_changes_after_its_scan_falls_back(shared, tmp_path, trees, scope):
    old, new = trees
    run("push", old, *scope, server=shared)
    hold = Hold(at=scope[1].encode(), replies=True)
    with Proxy(shared.address, hold) as proxy:
        with BackgroundCommand(tmp_path, "push", new, "--base", old, *scope, "--json", server=proxy) as push:
            hold.wait()
            (old / "edited").write_bytes(noise("other"))
            hold.resume()
            assert "edited" in result_of(push)["patch_fallback"]
    run("verify", new, *scope, server=shared)


def test_keys_that_expire_are_compared(shared, tmp_path, scope):
    old, new = write_lines(tmp_path / "old", {"k": "1", "l": "1"}), write_lines(tmp_path / "new", {"k": "1", "l": "2"})
    run("push", old, *scope, server=shared)
    run("put", "k", "1", "--ttl", "1h", *scope, server=shared)
    assert_fell_back(run("push", new, "--base", old, *scope, "--json", server=shared), "some keys expire")


def test_a_server_without_patches_compares(tmp_path, trees):
    old, new = trees
    with Server(tmp_path / "data", "--delta", "never") as server:
        run("push", old, server=server)
        assert_fell_back(run("push", new, "--base", old, "--json", server=server), "--delta never")
        assert counter(server, "push_patches_declined") == 0
        run("verify", new, server=server)


def test_a_server_without_space_for_the_decoded_patch_compares(tmp_path, small_disk):
    content = noise("large", 5_000_000)
    old, new = write_tree(tmp_path / "old", {"file": content}), write_tree(tmp_path / "new", {"file": edited(content)})
    disk = small_disk(300)
    with Server(disk / "data", "--disk-floor", "150MiB", environment={"TMPDIR": small_disk(1)}) as server:
        run("push", old, server=server)
        with open(disk / "other", "wb") as other:
            os.posix_fallocate(other.fileno(), 0, shutil.disk_usage(disk).free - (150 << 20) - 7_000_000)
        with BackgroundCommand(tmp_path, "push", new, "--base", old, "--json", server=server) as push:
            wait_until(lambda: "space for the decoded changes" in push.stderr.read_text(), 90, "the fallback")
            (disk / "other").unlink()
            assert result_of(push)["patched"] is False
        assert counter(server, "push_patches_declined") == 1
        run("verify", new, server=server)


@pytest.mark.parametrize(("flags", "conflicts"), [((), 1), (("--force",), 0)])
def test_concurrent_writes_are_compared_again(shared, tmp_path, scope, flags, conflicts):
    entries = {f"key-{number}": "old" for number in range(100)}
    old = write_lines(tmp_path / "old", entries)
    new = write_lines(tmp_path / "new", entries | {"key-1": "new", "key-2": noise(1, 100_000).hex()})
    run("push", old, *scope, server=shared)
    hold = Hold(50_000)
    with Proxy(shared.address, hold) as proxy:
        with BackgroundCommand(tmp_path, "push", new, "--base", old, *scope, *flags, "--json", server=proxy) as push:
            hold.wait()
            for key in ("key-1", "key-50", "stray"):
                run("put", key, "theirs", *scope, server=shared)
            hold.resume()
            result = result_of(push)
    assert (result["patched"], result["conflicts"], len(result["compared_at"])) == (True, conflicts, 2)
    assert (result["entries_changed"], result["entries_deleted"]) == (4, 1)
    run("verify", new, *scope, server=shared)


@pytest.mark.parametrize("count", [1, 2])
def test_a_cut_patch_starts_again_once(shared, trees, scope, count):
    old, new = trees
    write_tree(new, {"large": noise("large", 400_000)})
    run("push", old, *scope, "--atomic", server=shared)
    cuts = RandomCuts(seed=1, limit=count, least=100_000, most=200_000, most_back=200_000)
    with Proxy(shared.address, cuts) as proxy:
        result = run_json("push", new, "--base", old, *scope, server=proxy)
    assert (cuts.count, result["version"]) == (count, 2)
    assert result.get("patch_fallback") == (None if count == 1 else "the patch was interrupted")
    run("verify", new, *scope, server=shared)


@pytest.mark.exhaustive
def test_followers_get_about_what_the_client_sent(tmp_path):
    """The links are as fast as loopback, where a push without a base is not patched for followers."""
    numbers = random.Random(1)
    weights = array.array("H", numbers.randbytes(3_000_000))
    old = write_tree(tmp_path / "old", {"step-1.bin": b"header" + weights.tobytes()})
    for index in numbers.sample(range(len(weights)), len(weights) // 135):
        weights[index] ^= 1
    new = write_tree(tmp_path / "new", {"step-2.bin": b"longer header" + weights.tobytes()})
    network = PeerNetwork()
    with Group(tmp_path, arguments=HTTP_FLAGS, network=network) as group:
        network.pids = {member.number: member.pid for member in group.replicas}
        run("push", old, server=group.leader(90))
        group.agreed()
        leader = group.leader()
        saved = counters(leader, "sent").saved_bytes
        result = run_json("push", new, "--base", old, "--delete-anyway", server=leader)
        group.agreed()
        assert result["patched"] and result["bytes_sent"] < 30_000
        assert counters(leader, "sent").fallbacks == 0
        # The entries are about 3 % larger than the file. Patches of zstd alone would save less than the file's size.
        assert counters(leader, "sent").saved_bytes - saved > 2 * 3_010_000
        run("verify", new, server=group)


def raw_frame(content):
    """A zstd frame with one uncompressed block."""
    return b"\x28\xb5\x2f\xfd\xa0" + little(len(content), 4) + little(len(content) << 3 | 1, 3) + content


def replacement(base, key, value, claimed_entries=None):
    """A patch that puts one value, and names the old value of its key as the prefix."""
    target = base | {key: value}
    sizes = (claimed_entries or len(target), sum(len(k) + len(v) for k, v in target.items()), len(key) + len(value))
    header = b"SDRP\x01\x01" + root_of(base) + root_of(target) + b"".join(little(size, 8) for size in sizes)
    header += entry_digest(key, value)
    plan = b"\x01\x00\x01\x00" + varint(len(key)) + key + varint(len(value))
    parts = (plan, value, raw_frame(plan), raw_frame(value))
    frame = b"".join(little(len(part), 4) for part in parts) + parts[2] + parts[3] + sha256(sha256(header), plan, value)
    return header + frame


def offer(channel, name, base, target, patch):
    """Offers a patch as a foreign client would. Returns "not taken", "sealed", or the reason for the refusal."""
    sync = importlib.import_module("streamdiff.v1.streamdiff_pb2")
    stub = importlib.import_module("streamdiff.v1.streamdiff_pb2_grpc").StreamDiffStub(channel)
    hello = sync.Hello(
        role=sync.SENDER, version=1, keyspace=name, session=secrets.token_bytes(16), root=root_of(target)
    )
    hello.patch_offer.base_root = root_of(base)
    requests = queue.Queue()
    requests.put(sync.StreamDiffRequest(hello=hello))
    call = stub.Sync(iter(requests.get, None), timeout=60)
    try:
        for message in call:
            if message.HasField("hello"):
                if not message.hello.takes_patch:
                    return "not taken"
                requests.put(sync.StreamDiffRequest(root_patch=little(crc32c(patch), 4) + patch))
            elif message.HasField("root_patch"):
                return message.root_patch.decode()
            elif message.HasField("seal_result"):
                return "sealed"
    finally:
        requests.put(None)
        call.cancel()


def test_a_crafted_patch_reads_only_the_keyspace_that_its_sender_may_write(tmp_path):
    generate_stubs(str(tmp_path))
    authority = Authority(tmp_path / "certs")
    authority.node()
    for name in ("operator", "scoped"):
        authority.client(name)
    authority.roles.write_text("writer own = scoped\nreader docs = scoped\n")
    own, secret = {b"k": b"1"}, {b"password": b"secret"}
    with Server(tmp_path / "data", *authority["node"].flags) as server:
        server.client_flags = authority["operator"].flags
        for name, key, value in (("own", "k", "1"), ("docs", "k", "1"), ("secret", "password", "secret")):
            run("put", key, value, "--keyspace", name, server=server)
        with authority["scoped"].channel(server.address) as channel:

            def send(name, base, key, **claims):
                return offer(channel, name, base, base | {key: b"2"}, replacement(base, key, b"2", **claims))

            for name, base in (("secret", secret), ("docs", own)):
                with pytest.raises(grpc.RpcError) as denial:
                    send(name, base, b"k")
                assert denial.value.code() == grpc.StatusCode.PERMISSION_DENIED
            assert send("own", secret, b"password") == "not taken"
            # A key of another keyspace is refused in the same words as one that exists nowhere.
            assert send("own", own, b"password") == send("own", own, b"nowhere!") != "sealed"
            assert "instead of" in offer(channel, "own", own, secret, replacement(own, b"k", b"2"))
            assert counter(server, "push_patches_declined") == 3
            assert keyspace(server, "own")["root"] == root_of(own).hex()
            # The server applies a correct patch with a false header, but encodes its own for others.
            assert send("own", own, b"k", claimed_entries=7) == "sealed"
        copy = write_lines(tmp_path / "copy.ndjson", {"k": "1"})
        run("pull", copy, "--keyspace", "own", server=server)
        assert json.loads(copy.read_text()) == {"key": "k", "value": "2"}
        wait_until(lambda: counter(server, "patches_encoded") == 1, 60, "the server's own patch")
