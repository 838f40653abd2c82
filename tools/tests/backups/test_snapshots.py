"""Snapshots: their content, readers, failures and automatic upkeep."""

import errno
import itertools
import json
import random
import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from background_command import held_command
from broken_disk_shim import shim
from snapshots import WHOLE_CHUNKS, create, kept, roots, write_entries, write_tree, writing
from streamdiff_tools import BINARY, Server, run, run_json, status, wait_until
from versions import repair

MIB = 1 << 20
EAGER = ("--snapshot-entries", "1", "--snapshot-interval", "1s")


def folders(server):
    return sorted(path.name for path in (server.data_dir / "snapshots").iterdir())


def wait_for_automatic(server):
    """Writes a key, and returns the automatic snapshot that includes it."""
    index = run_json("put", "k", "v", server=server)["index"]

    def later():
        return [each for each in kept(server, "automatic") if each > index]

    return wait_until(later, 90, "an automatic snapshot", pause=0.25)[-1]


def test_a_snapshot_holds_exactly_the_writes_up_to_its_index(server, modules):
    messages, service = modules
    done, written, numbers = threading.Event(), {}, itertools.count()
    with grpc.insecure_channel(server.address) as channel, ThreadPoolExecutor(4) as pool:
        stub = service.KeyValueStub(channel)

        def write():
            while not done.wait(0.005):
                key = b"%d" % next(numbers)
                written[key] = stub.Put(messages.PutRequest(key=key, value=key)).index

        writers = [pool.submit(write) for _ in range(4)]
        try:
            wait_until(lambda: written, 30, "the first put")
            indexes = [create(server) for _ in range(5)]
        finally:
            done.set()
        for writer in writers:
            writer.result()
        for index in indexes:
            at = [("streamdiff-snapshot", str(index))]
            found = {entry.key for page in stub.Scan(messages.ScanRequest(), metadata=at) for entry in page.entries}
            assert found == {key for key, applied in written.items() if applied <= index}
        with pytest.raises(grpc.RpcError, match="read-only"):
            stub.Put(messages.PutRequest(key=b"k"), metadata=at)
        with pytest.raises(grpc.RpcError, match="is lost"):
            stub.Get(messages.GetRequest(key=b"k"), metadata=[*at, ("streamdiff-lease", "unknown")])
    server.kill()
    run("check", "--data-dir", server.data_dir)


@pytest.mark.exhaustive
def test_concurrent_readers_get_their_own_roots_while_writes_continue(server, tmp_path):
    def read(version):
        snapshot, copy = snapshots[version], tmp_path / f"copy-{version}"
        at = ("--at", snapshot["index"])
        assert run_json("pull", copy, *at, server=server)["root"] == roots(snapshot)["default"]
        run("verify", copy, *at, server=server)
        run("verify", copy, server=server, codes=(3,))
        assert run("get", "7", *at, server=server).stdout == f"version {version}"
        assert run("scan", *at, server=server).stdout == copy.read_text()

    snapshots = []
    for version in range(3):
        entries = {str(key): f"version {version}" for key in range(1000)}
        run("push", write_entries(tmp_path / "source", entries), server=server)
        snapshots.append(run_json("snapshot", "create", server=server))
    run("drop", "default", "--yes", server=server)
    run("put", "7", "live", server=server)
    run("compact", server=server)
    with writing(server), ThreadPoolExecutor(3) as pool:
        list(pool.map(read, range(3)))
    assert run_json("snapshot", "leases", server=server)["leases"] == []
    assert "no snapshot 99999" in run("get", "7", "--at", 99999, server=server, codes=(1,)).stderr


def test_members_hold_the_same_snapshot_across_restarts_and_repairs(group):
    run("put", "k", "old", server=group)
    index = create(group)
    run("put", "k", "new", server=group)
    follower = group.followers()[0]
    repair(group, follower, lambda member: (member.data_dir / "state/CURRENT").write_text("damaged"))
    for member in group.replicas:
        wait_until(lambda member=member: kept(member) == [index], 30, "the snapshot")
        assert run("get", "k", "--at", index, server=member).stdout == "old"
    for member in group.replicas[:2]:
        run("snapshot", "delete", index, "--local", server=member)
    assert run("get", "k", "--at", index, server=group).stdout == "old"
    second = create(group)
    run("snapshot", "delete", second, server=group)
    group.agreed()
    wait_until(lambda: [folders(member) for member in group.replicas] == [[], [], [str(index)]], 30, "the deletion")
    for member in group.replicas[:2]:
        member.kill()
    assert run("get", "k", "--at", index, server=group).stdout == "old"


@pytest.mark.main_rows("revoked", "restarted")
@pytest.mark.parametrize("loss", ["revoked", "deleted", "restarted"])
def test_a_lost_lease_ends_a_pull_and_leaves_its_destination(loss, server, tmp_path):
    source = random.Random(1)
    entries = {str(key): source.randbytes(4000).hex() for key in range(100)}
    run("push", write_entries(tmp_path / "source", entries), server=server)
    index = create(server)
    command = ["pull", tmp_path / "copy", "--at", index, "--inflight-max", "64KiB"]
    with held_command(tmp_path, *command, server=server, after=100_000, replies=True) as (pull, hold):
        (lease,) = run_json("snapshot", "leases", server=server)["leases"]
        assert status(server)["sessions"]
        if loss == "restarted":
            server.kill()
            server.start()
        else:
            run("snapshot", *(("revoke", lease["id"]) if loss == "revoked" else ("delete", index)), server=server)
        wait_until(lambda: not status(server)["sessions"], 60, "the server to end the pull")
        hold.resume()
        assert pull.process.wait(60) == 5
    message = pull.stderr.read_text()
    assert f"the lease on snapshot {index} is lost" in message
    assert loss in message
    assert not (tmp_path / "copy").exists()


def test_proofs_are_checked_against_the_given_root(server, tmp_path):
    run("push", write_entries(tmp_path / "source", {str(key): "old" for key in range(500)}), server=server)
    site = write_tree(tmp_path / "site", 2, 50_000)
    run("push", site, "--keyspace", "site", server=server)
    snapshot = run_json("snapshot", "create", server=server)
    run("put", "7", "new", server=server)
    trusted = ("--proof", "--root", roots(snapshot)["default"])
    proven = run_json("get", "7", "--at", snapshot["index"], *trusted, server=server)
    assert proven["value"] == "old"
    assert proven["proof"]["path"]
    assert run("get", "7", *trusted, server=server, codes=(3,)).stdout == ""
    run("get", "absent", "--proof", server=server, codes=(1,))
    file = run("get", "folder/1", "--keyspace", "site", "--root", roots(snapshot)["site"], server=server, text=False)
    assert file.stdout == (site / "folder/1").read_bytes()


def faulty_server(tmp_path, call, path, **fault):
    """A server whose calls fail while the file `fault` exists."""
    environment = {"LD_PRELOAD": shim(tmp_path), "BREAK_WHILE": tmp_path / "fault", "BREAK_TIMES": 0, **fault}
    return Server(tmp_path / "data", environment={"BREAK_CALL": call, "BREAK_PATH": path, **environment})


@pytest.mark.main_rows("fdatasync-/SNAPSHOT-5")
@pytest.mark.parametrize(
    ("call", "path", "code"),
    [
        ("write", "/snapshots/", errno.ENOSPC),
        ("fdatasync", "/SNAPSHOT", errno.EIO),
        ("rename", "/snapshots/", errno.EIO),
    ],
)
def test_failures_are_undone_and_open_the_breaker(call, path, code, tmp_path):
    with faulty_server(tmp_path, call, path, BREAK_ERRNO=code) as server:
        run("put", "k", "old", server=server)
        good = create(server)
        (tmp_path / "fault").touch()
        for _ in range(3):
            run("put", "k", "new", server=server)
            assert "undone" in run("snapshot", "create", server=server, codes=(1, 5)).stderr
            assert folders(server) == [str(good)]
        (tmp_path / "fault").unlink()
        assert "breaker is open" in run("snapshot", "create", server=server, codes=(5,)).stderr
        assert status(server)["snapshots"]["breaker"] == "open"
        assert run("get", "k", "--at", good, server=server).stdout == "old"
        run("snapshot", "export", tmp_path / "backup", server=server)
        run("snapshot", "reset", server=server)
        assert [good, create(server)] == kept(server)


@pytest.mark.main_rows("/SNAPSHOT")
@pytest.mark.parametrize("path", ["/snapshots/", "/SNAPSHOT"])
def test_a_hanging_snapshot_blocks_no_write_and_a_kill_leaves_none_of_it(path, tmp_path):
    log = tmp_path / "calls"
    log.touch()
    with faulty_server(tmp_path, "write", path, BREAK_HOLD=1, BREAK_LOG=log) as server:
        run("put", "k", "old", server=server)
        good = create(server)
        (tmp_path / "fault").touch()
        with subprocess.Popen([BINARY, "snapshot", "create", "--server", server.address]) as client:
            wait_until(lambda: "held" in log.read_text(), 30, "the snapshot to hang")
            client.kill()
        run("put", "k", "new", server=server)
        server.kill()
        assert len(folders(server)) == 2
        (tmp_path / "fault").unlink()
        server.start()
        assert run("get", "k", server=server).stdout == "new"
        assert folders(server) == [str(good)]
        assert run("get", "k", "--at", good, server=server).stdout == "old"


@pytest.mark.main_rows("*.pack-packs", "SNAPSHOT-packs")
@pytest.mark.parametrize(("pattern", "pieces_in"), [("*.pack", "packs"), ("*.blob", "blobs"), ("SNAPSHOT", "packs")])
def test_a_damaged_snapshot_is_reported_and_spares_the_live_state(pattern, server, tmp_path):
    run("push", write_tree(tmp_path / "site", 4, 50_000), *WHOLE_CHUNKS, server=server)
    index = create(server)
    server.stop()
    (file,) = (server.data_dir / "snapshots" / str(index)).glob(pattern)
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    file.unlink()  # the live state keeps its link
    file.write_bytes(content)
    assert f"snapshot delete {index}" in run("check", "--data-dir", server.data_dir, codes=(3,)).stdout
    server.start()
    run("snapshot", "export", tmp_path / "backup", "--at", index, server=server, codes=(3,))
    assert run_json("snapshot", "list", server=server)["snapshots"][0]["damage"]
    assert status(server)["counters"]["reads_damaged"] == 0
    run("snapshot", "delete", index, server=server)
    assert folders(server) == []


def test_tune_changes_the_policy_and_manual_snapshots_stay(server):
    manual = create(server)
    wait_until(lambda: "of 10000 entries" in status(server)["snapshots"]["waiting"], 30, "the reason")
    run("tune", "snapshot-entries=1", "snapshot-interval=1s", "snapshot-keep=1", server=server)
    wait_for_automatic(server)
    newest = wait_for_automatic(server)
    wait_until(lambda: kept(server, "automatic") == [newest], 30, "the older one to go", pause=0.25)
    assert kept(server) == [manual]


def test_automatic_snapshots_do_not_keep_deleted_data(tmp_path):
    def table_bytes():
        find = ["find", server.data_dir, "-regex", r".*\.\(sst\|blob\|pack\)", "-printf", "%s "]
        return sum(map(int, subprocess.run(find, capture_output=True).stdout.split()))

    # The log would otherwise keep its packs for watchers.
    with Server(tmp_path / "data", *EAGER, "--watch-history", "0") as server:
        run("push", write_tree(tmp_path / "site", 24, MIB), "--keyspace", "site", server=server)
        index = wait_for_automatic(server)
        run("drop", "site", "--yes", server=server)
        wait_until(lambda: index not in kept(server, "automatic"), 60, "the release", pause=0.25)
        wait_until(lambda: table_bytes() < MIB, 60, "the disk space", pause=0.25)
        assert f"deleted snapshot {index}: it pins mostly deleted data" in server.log_text()


def test_a_snapshot_pins_all_of_a_pack_that_has_grown_since(tmp_path):
    def pinned():
        return run_json("snapshot", "list", server=server)["snapshots"][0]["pinned_bytes"]

    with Server(tmp_path / "data", "--snapshot-profile", "off", "--watch-history", "0") as server:
        run("push", write_tree(tmp_path / "first", 2, MIB), "--keyspace", "site", *WHOLE_CHUNKS, server=server)
        folder = server.data_dir / "snapshots" / str(create(server))
        run("push", write_tree(tmp_path / "second", 12, MIB), "--keyspace", "other", *WHOLE_CHUNKS, server=server)
        grown = sum(path.stat().st_size for path in folder.glob("*.pack"))
        assert grown > 8 * MIB, "the second push has not continued the snapshot's pack"
        for name in ("site", "other"):
            run("drop", name, "--yes", server=server)
        run("compact", server=server)
        wait_until(lambda: pinned() >= grown, 60, "the size of the grown pack", pause=0.25)


def test_snapshot_keep_retains_deleted_data_within_the_budget(tmp_path):
    def pinned():
        listed = run_json("snapshot", "list", server=server)["snapshots"]
        return {each["index"]: each["pinned_bytes"] for each in listed}[index]

    with Server(tmp_path / "data", *EAGER, "--snapshot-keep", "24") as server:
        run("push", write_tree(tmp_path / "site", 10, MIB), "--keyspace", "site", server=server)
        index = wait_for_automatic(server)
        run("drop", "site", "--yes", server=server)
        run("compact", server=server)
        wait_until(lambda: pinned() >= 10 * MIB, 60, "the compaction", pause=0.25)
        wait_for_automatic(server)  # each new snapshot makes the server review all of them
        run("verify", tmp_path / "site", "--keyspace", "site", "--at", index, server=server)
        run("tune", "snapshot-budget=1MiB", server=server)
        wait_until(lambda: index not in kept(server, "automatic"), 60, "the release", pause=0.25)


def test_automatic_snapshots_go_before_the_disk_floor(small_disk):
    disk = small_disk(128)
    with Server(disk / "data", *EAGER, "--disk-floor", "50MiB") as server:
        manual = create(server)
        wait_for_automatic(server)
        (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free - 72 * MIB))
        wait_until(lambda: "floor" in status(server)["snapshots"]["waiting"], 30, "the reason", pause=0.25)
        wait_until(lambda: folders(server) == [str(manual)], 30, "the release", pause=0.25)
        run("put", "still", "writable", server=server)


def test_hooks_run_with_their_values(tmp_path):
    hooks = {
        "--hook-start": f"{BINARY} put started $STREAMDIFF_HOOK",
        "--hook-snapshot": f"{BINARY} snapshot export {tmp_path}/$STREAMDIFF_SNAPSHOT_KIND "
        "--at $STREAMDIFF_SNAPSHOT_INDEX",
        "--hook-stop": f"{BINARY} check --data-dir $STREAMDIFF_DATA_DIR --json > {tmp_path}/checked",
    }
    with Server(tmp_path / "data", *itertools.chain(*hooks.items())) as server:
        assert run("get", "started", server=server).stdout == "start"
        index = create(server)
        wait_until((tmp_path / "manual").exists, 30, "the export by the hook")
        assert run_json("snapshot", "verify", tmp_path / "manual")["index"] == index
        last = run_json("put", "k", "v", server=server)["index"]
        assert server.stop() == 0
    assert json.loads((tmp_path / "checked").read_text())["state"]["applied"] >= last


@pytest.mark.parametrize(
    ("hook", "timeout", "reason"), [("exit 7", "30s", "exit code 7"), ("sleep 90 & wait", "300ms", "timed out")]
)
def test_a_failed_start_hook_aborts_the_start(hook, timeout, reason, tmp_path):
    flags = ("--data-dir", tmp_path / "data", "--listen", "127.0.0.1:0", "--hook-timeout", timeout)
    done = run("serve", *flags, "--hook-start", hook, codes=(1,), timeout=60)
    assert reason in done.stderr
    assert "ready" not in done.stdout
