"""How commands show the controller, and how a server steers a stock sender."""

import queue
import random
import re

import grpc
import pytest

from background_command import BackgroundCommand
from local_files import write_tree
from stock_files import module
from streamdiff_tools import Server, observe, run, run_json
from sync_client import chunk, put_if_absent

# A connection that grpcio has kept would have been measured already.
OWN_CONNECTION = [("grpc.use_local_subchannel_pool", 1)]


@pytest.fixture
def source(tmp_path):
    return write_tree(tmp_path / "source", {"text": random.Random(2).randbytes(1_500_000).hex().encode()})


@pytest.mark.alone
def test_a_long_transfer_says_what_limited_it(tmp_path, server, source):
    line = r"^3\.\d MB as 1\.\d MB, zstd \d+( to \d+)?; the allowed sending rate was the limit \([\d.]+ \w?B/s, "
    for command in (("push", source), ("pull", tmp_path / "dest")):
        printed = run(*command, "--rate-max", "500kB", "--level-min", "1", "--codec", "zstd", server=server).stdout
        assert re.search(line, printed, re.MULTILINE), printed
        assert printed.splitlines()[-1].startswith("root ")


def test_any_flag_ends_a_transfer_with_the_summary(tmp_path, server):
    source = write_tree(tmp_path / "source", {"text": random.Random(2).randbytes(100_000).hex().encode()})
    flags = ["--policy=fixed", "--chunk=8KiB", "--level=5", "--delta=never", "--rate-max=200kB"]
    line = r"20\d\.\d kB as 1\d\d\.\d kB, zstd 5; .*limit \(.*B/s, round trip [\d.]+ ms, .*loss, chunks of 8KiB\)\n"
    with Server(tmp_path / "target") as target:

        def commands(name):
            return [
                ("push", source, name, "--server", server.address),
                ("pull", name, tmp_path / f"{name}-copy", "--server", server.address),
                ("publish", source, f"{name}-app", "--server", server.address),
                ("deploy", f"{name}-app", tmp_path / f"{name}-web", "--once", "--server", server.address),
                ("mirror", name, "--from", server.address, "--to", target.address),
            ]

        for command in commands("text"):
            done = run(*command, *flags)
            assert re.search(line, done.stdout + done.stderr), done
        for command in commands("json"):
            figures = run_json(*command, *flags)["controller"]
            expected = {"encoding": "zstd", "level_min": 5, "level_max": 5, "chunk_min": 8192, "chunk_max": 8192}
            assert figures.items() >= expected.items() and figures["not_applied"] == [], command
            assert figures["rtt_seconds"] > 0 and {"loss", "limit"} <= figures.keys()


def test_verbose_asks_for_the_summary_too(tmp_path, server):
    source = write_tree(tmp_path / "source", {"text": b"text"})
    assert "round trip" not in run("push", source, "quiet", server=server).stdout
    assert "round trip" not in run("push", source, "-v", "--dry-run", server=server).stdout
    for command in (("push", source), ("pull", tmp_path / "dest")):
        assert "round trip" in run(*command, "-v", server=server).stdout
        assert "no content was sent" in run(*command, "-v", server=server).stdout


def test_the_content_of_a_pulled_patch_counts_once(tmp_path, server, source):
    run("push", source, "--atomic", server=server)
    run("pull", tmp_path / "dest", server=server)
    write_tree(source, {"new": random.Random(3).randbytes(500_000).hex().encode()})
    run("push", source, "--atomic", server=server)
    printed = run("pull", tmp_path / "dest", "--rate-max", "300kB", "--level-max", "2", server=server).stdout
    assert "encoded beforehand as a patch, to which --level-max does not apply" in printed
    assert re.search(r"^1\.0 MB as 5\d\d\.\d kB, in patches", printed, re.MULTILINE), printed


@pytest.mark.usefixtures("all_stubs")
def test_one_limit_covers_pulls_and_file_reads(tmp_path, server):
    content = random.Random(3).randbytes(12_000_000)
    run("push", write_tree(tmp_path / "source", {"noise": content}), server=server)
    run("tune", "server-rate-max=128KiB", server=server)
    with (
        BackgroundCommand(tmp_path, "pull", tmp_path / "dest", "--server", server.address) as pull,
        grpc.insecure_channel(server.address) as channel,
    ):
        sentence = "The server-rate-max setting limits the speed."
        pull.wait_until(lambda: sentence in run("status", "--sessions", server=server).stdout, "a limited pull")
        request = module("files_pb2").ReadRequest(path=b"noise")
        parts = module("files_pb2_grpc").FilesStub(channel).Read(request, timeout=120)
        pull.wait_until(lambda: observe(server)["counters"]["send_sessions"] == 2, "a governed read")
        run("tune", "server-rate-max=", server=server)
        assert b"".join(part.data for part in parts) == content
        assert pull.process.wait(90) == 0


@pytest.mark.usefixtures("all_stubs")
def test_an_export_takes_short_turns_at_the_limit(tmp_path, server):
    run("push", write_tree(tmp_path / "source", {"noise": random.Random(3).randbytes(2_500_000)}), server=server)
    with grpc.insecure_channel(server.address) as channel:
        call = module("snapshot_pb2_grpc").SnapshotsStub(channel).Export
        parts = list(call(module("snapshot_pb2").ExportRequest(), timeout=90))
    assert max(len(part.data) for part in parts) == 128 << 10
    progress = [part.bytes_read for part in parts]
    assert progress == sorted(progress) and len(set(progress)) > 19 and progress[-1] == parts[-1].bytes_total


@pytest.mark.parametrize(
    "command", [("tune", "server-rate-max=1KiB"), ("serve", "--data-dir", "/dev/null", "--server-rate-max", "1KiB")]
)
def test_a_sum_that_would_starve_sessions_is_refused(command):
    assert "from 128KiB on" in run(*command, codes=(64,)).stderr


def test_tune_marks_changes_and_reaches_all_members(group):
    first, second, third = group.replicas
    group.agreed()
    change, outcome = run("tune", "level-max=6", "level-min=-7", server=second).stdout.splitlines()
    assert change == "level-max=6, was 12" and outcome.startswith(f"changed member 2 at {second.address}")
    assert (
        run("tune", "level-max=6", server=second).stdout == f"member 2 at {second.address} has these values already\n"
    )
    lines = run("tune", server=second).stdout.splitlines()
    (changed,) = (line for line in lines if "* (default: " in line and line.startswith("level-"))
    assert changed.split()[:2] == ["level-max", "6"] and "highest zstd level" in changed
    members = run_json("tune", "--all", server=first)["members"]
    assert {each["node_id"]: each["settings"]["level-max"] for each in members} == {1: "12", 2: "6", 3: "12"}
    third.stop()
    done = run("tune", "--all", "level-max=3", server=first, codes=(4,))
    assert f"member 3 at {third.address} was not tuned" in done.stderr
    assert done.stdout.count("level-max=3") == 2


def test_tune_names_the_peers_whose_settings_it_has_changed(server):
    said = run("tune", "rate-max=1MB", "--peer", "127.0.0.9", server=server).stdout
    assert said.splitlines()[:-1] == ["for 127.0.0.9: rate-max=1MB/s, was none"]
    said = run("tune", "--reset", "all", server=server).stdout
    assert said.splitlines()[:-1] == ["for 127.0.0.9: removed rate-max=1MB/s"]


def test_tune_says_why_a_removed_setting_stays(server):
    run("tune", "level-max=6", "--persist", server=server)
    assert "keeps level-max=6 from tunables.conf" in run("tune", "level-max=", "level-min=", server=server).stderr
    assert run("tune", "level-max=", "--persist", server=server).stderr == ""


def first_recommendation(server, keyspace, round_trip_ms):
    sync = module("streamdiff_pb2")
    requests = queue.Queue()
    hello = sync.Hello(
        role=sync.SENDER,
        version=1,
        keyspace=keyspace,
        kind=module("common_pb2").PLAIN,
        session=keyspace.encode().ljust(16),
    )
    requests.put(sync.StreamDiffRequest(hello=hello))
    with grpc.insecure_channel(server.address, OWN_CONNECTION) as channel:
        call = module("streamdiff_pb2_grpc").StreamDiffStub(channel).Sync(iter(requests.get, None), timeout=90)
        try:
            assert next(call).HasField("hello")
            message = chunk(sync, 1, put_if_absent(b"k", b"v"), 1, False)
            message.estimated_rtt_ms = round_trip_ms
            requests.put(message)
            return next(each.hint for each in call if each.hint.credit)
        finally:
            requests.put(None)
            call.cancel()


@pytest.mark.usefixtures("all_stubs")
def test_a_stock_sender_gets_recommendations_for_its_round_trip(server):
    near, far = first_recommendation(server, "near", 1), first_recommendation(server, "far", 600)
    assert near.recommended_level < 0 < far.recommended_level and near.recommended_chunk > far.recommended_chunk > 0
    assert first_recommendation(server, "unknown", 0).recommended_chunk == 0
    run("tune", "level-max=2", server=server)
    assert first_recommendation(server, "bounded", 2**32 - 1).recommended_level == 2


def test_a_pushed_patch_stays_within_level_max(tmp_path, server):
    generator = random.Random(4)
    words = [generator.randbytes(4).hex() for _ in range(3000)]
    old = generator.randbytes(300_000)
    base = write_tree(tmp_path / "base", {"file": old})
    source = write_tree(tmp_path / "source", {"file": old + " ".join(generator.choices(words, k=60_000)).encode()})
    sent = {}
    for name, flags in (("default", ()), ("low", ("--level-max", "-7"))):
        run("push", base, "--keyspace", name, server=server)
        pushed = run_json("push", source, "--base", base, "--keyspace", name, *flags, server=server)
        assert pushed["patched"]
        sent[name] = pushed["bytes_sent"]
    assert sent["low"] > 1.2 * sent["default"]
