"""The controller judges the path beyond a relay, chooses the levels of a patch, and reports what it has used."""

import json
import random
import socket
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import shim
from local_files import write_tree
from streamdiff_tools import Server, run, run_json, status, wait_until
from tcp_proxy import Proxy


def prose(seed, size):
    """Words from a small vocabulary, which shrink to about a quarter."""
    choice = random.Random(seed)
    words = [choice.randbytes(choice.randint(3, 12)).hex() for _ in range(2000)]
    return " ".join(choice.choices(words, k=size // 10)).encode()[:size]


def lines(trace, kind="decision"):
    return [line for line in map(json.loads, trace.read_text().split("\n")[:-1]) if line["kind"] == kind]


def narrow(server, rate):
    """A relay with small buffers, so that the sender's socket fills as it does on a slow link."""
    listener = socket.create_server(("127.0.0.1", 0))
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
    return Proxy(server.address, rate=rate, listener=listener)


def test_a_deploy_behind_a_near_relay_gets_compressed_bytes(tmp_path, server):
    content = prose(1, 8_000_000)
    run("publish", write_tree(tmp_path / "source", {"text": content}), "app", server=server)
    trace = tmp_path / "deploy.ndjson"
    with Proxy(server.address, rate=600_000) as relay:
        run("deploy", "app", tmp_path / "web", "--once", "--trace", trace, server=relay)
        assert relay.carried < len(content) / 3
    assert (tmp_path / "web/current/text").read_bytes() == content
    reports = lines(trace, "report")
    assert {line["used_codec"] for line in reports if "policy" in line} == {"zstd"}
    assert 0.9 * relay.carried < reports[-1]["received_bytes"] < relay.carried
    assert "all readable" in run("check", "--trace", trace).stdout


@pytest.mark.alone
def test_a_kernel_without_counters_does_not_stop_the_controller(tmp_path, server, monkeypatch):
    source = write_tree(tmp_path / "source", {"text": prose(2, 7_000_000)})
    library = shim(tmp_path, Path(__file__).parents[1] / "shims/empty_tcp_info.c")
    trace = tmp_path / "trace"
    with narrow(server, 300_000) as relay:
        monkeypatch.setenv("LD_PRELOAD", str(library))
        figures = run_json("publish", source, "app", "--trace", trace, server=relay)["controller"]
    assert not any("rtt_ns" in line for line in lines(trace))
    assert figures["level_max"] >= 5 and figures["limit"] == "network"
    run("check", "--trace", trace)


def test_a_scan_that_waits_for_the_link_counts_as_upload(tmp_path, server):
    source = write_tree(tmp_path / "source", {f"{n}": random.Random(n).randbytes(4_000_000) for n in range(16)})
    result = run_json("publish", source, "app", "--rate-max=10MB", server=server)
    assert result["upload_seconds"] > 2 * result["scan_seconds"] > 0


def test_the_flags_set_the_level_of_a_patch(tmp_path, server):
    source = write_tree(tmp_path / "source", {"base": prose(3, 1_000_000)})
    run("publish", source, "app", "--keep-base", server=server)
    rows = [([], 9), (["--level-max=2"], 2), (["--level-min=14"], 14), (["--policy=fixed", "--level=5"], 5)]
    for seed, (flags, level) in enumerate(rows):
        write_tree(source, {"base": prose(3, 1_000_000) + prose(10 + seed, 300_000)})
        trace = tmp_path / f"trace-{seed}"
        done = run("publish", source, "app", "--keep-base", "--json", "--trace", trace, *flags, server=server)
        figures = json.loads(done.stdout)["controller"]
        assert (figures["encoding"], figures["level_min"], figures["level_max"]) == ("patch", level, level)
        assert "not apply" not in done.stderr
        assert not any({"chunk", "level"} & line.keys() for line in lines(trace) if line["used_codec"] == "patch")
        run("check", "--trace", trace)
    run("deploy", "app", tmp_path / "web", "--once", server=server)
    assert (tmp_path / "web/current/base").read_bytes() == (source / "base").read_bytes()


def test_a_patch_stays_listed_until_it_has_arrived(tmp_path, server):
    old = random.Random(4).randbytes(2_000_000)
    source = write_tree(tmp_path / "source", {"data": old})
    run("publish", source, "app", server=server)
    run("deploy", "app", tmp_path / "web", "--once", server=server)
    write_tree(source, {"data": old + random.Random(5).randbytes(200_000)})
    run("publish", source, "app", server=server)

    def buffered():
        return [session for session in status(server)["sessions"] if "not yet received" in session.get("reason", "")]

    with (
        Proxy(server.address, rate=10_000) as relay,
        BackgroundCommand(tmp_path, "deploy", "app", tmp_path / "web", server=relay),
    ):
        wait_until(buffered, 60, "the server to send the whole patch")
        (session,) = buffered()
        assert relay.carried < 200_000 <= session["bytes_sent"]
        assert session["codec"] == "patch" and not {"level", "chunk"} & session.keys()
        assert " patch " in run("status", "--sessions", server=server).stdout
        relay.rate = None
        # The machine stays connected, so only its acknowledgement can end the listing.
        wait_until(lambda: not status(server)["sessions"], 60, "the transfer to end")
        wait_until(lambda: (tmp_path / "web/current/data").stat().st_size > len(old), 60, "the switch")


def test_a_first_download_stays_listed_and_an_upload_shows_the_rate_that_arrives(tmp_path, server):
    source = write_tree(tmp_path / "source", {"data": random.Random(7).randbytes(600_000)})

    def sessions():
        return status(server)["sessions"]

    with Proxy(server.address, rate=50_000) as relay:
        with BackgroundCommand(tmp_path, "publish", source, "slow", server=relay):
            wait_until(lambda: any(each["bytes_received"] > 200_000 for each in sessions()), 60, "the upload")
            assert 0 < max(each.get("wire_rate", 0) for each in sessions()) < 100_000
        relay.cut()
        run("publish", source, "app", server=server)
        before = relay.carried
        with BackgroundCommand(tmp_path, "deploy", "app", tmp_path / "web", "--once", server=relay):
            wait_until(lambda: relay.carried > before + 100_000, 60, "the download")
            assert [each["keyspace"] for each in sessions() if each["sending"]] == ["app"]
        relay.cut()
        wait_until(lambda: not sessions(), 60, "the listing to end with the connection")


@pytest.mark.alone
def test_a_small_patch_gets_higher_levels_under_a_low_rate(tmp_path, server):
    source = write_tree(tmp_path / "source", {"base": prose(8, 1_000_000)})
    run("publish", source, "app", "--keep-base", server=server)
    write_tree(source, {"new": prose(9, 6_000_000)})
    trace = tmp_path / "trace"

    def levels():
        return [frame[0] for line in lines(trace) for frame in line.get("patch_frames", [])] if trace.exists() else []

    # The first frame needs a minute at this rate, which leaves time for a higher level.
    flags = ["--keep-base", "--rate-max=8kB", "--trace", trace]
    with BackgroundCommand(tmp_path, "publish", source, "app", *flags, server=server):
        wait_until(lambda: len(levels()) >= 2, 60, "two frames")
        assert levels()[0] == 9 < levels()[1]


def test_a_server_lowers_a_minimum_that_a_deploy_requests(tmp_path):
    source = write_tree(tmp_path / "source", {"text": prose(6, 1_000_000)})
    with Server(tmp_path / "data", "--level-max=4") as server:
        run("publish", source, "app", server=server)
        flags = ["--codec=zstd", "--level-min=9", "--trace", tmp_path / "trace"]
        done = run("deploy", "app", tmp_path / "web", "--once", *flags, server=server)
    assert "level-min" in done.stderr
    assert lines(tmp_path / "trace", "report")[-1]["used_level"] == 4


@pytest.mark.parametrize("flags", [["--service"], ["--remove"], ["--once", "--trace", "web/trace"]])
def test_a_trace_needs_the_foreground_and_a_place_outside_dest(tmp_path, monkeypatch, flags):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "web").mkdir()
    assert "--trace" in run("deploy", "app", "web", "--trace", "trace", *flags, codes=(64,)).stderr
    assert [path.name for path in tmp_path.rglob("*")] == ["web"]
