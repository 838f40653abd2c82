"""`publish` and `deploy` take the controller's flags, and say what limited them."""

import json
import random
import re
import time

import pytest

from local_files import write_tree
from repository_fleet import RepositoryFleet
from streamdiff_tools import Server, run, run_json

BOUNDS = ["--chunk-min=2KiB", "--chunk-max=8KiB", "--codec=zstd", "--level-min=4", "--level-max=5"]
BOUNDS += ["--inflight-max=4MiB", "--rate-max=200kB"]


def text(seed, size=1_000_000):
    """Half of it remains after compression."""
    return random.Random(seed).randbytes(size // 2).hex().encode()


@pytest.fixture
def source(tmp_path):
    return write_tree(tmp_path / "source", {"text": text(1)})


def decisions(trace):
    lines = [json.loads(line) for line in trace.read_text().splitlines(keepends=True) if line.endswith("\n")]
    return [line for line in lines if line["kind"] == "decision" and line["plain_bytes"]]


def timed(*arguments, **options):
    start = time.monotonic()
    return run(*arguments, **options), time.monotonic() - start


def test_both_verbs_keep_to_each_bound(tmp_path, source):
    with Server(tmp_path / "data", "--trace", tmp_path / "traces") as server:
        done = run("publish", source, "app", *BOUNDS, "--trace", tmp_path / "publish.ndjson", server=server)
        assert re.search(r"1\.0 MB as 5\d\d\.\d kB, zstd [45].*; the allowed sending rate was the limit", done.stderr)
        assert re.search(r"the scan took [\d.]+ s, the upload [\d.]+ s, and the wait [\d.]+ s", done.stderr)
        assert "limit" not in done.stdout
        # The server's own bound is the narrower one.
        run("tune", "chunk-max=4KiB", server=server)
        run("deploy", "app", tmp_path / "web", "--once", *BOUNDS, server=server)
    served = max((tmp_path / "traces").iterdir(), key=lambda path: len(decisions(path)))
    for trace, largest in ((tmp_path / "publish.ndjson", 8192), (served, 4096)):
        found = decisions(trace)
        assert len(found) > 10
        for line in found:
            assert 2048 <= line["chunk"] <= largest and line["codec"] == "zstd" and line["level"] in (4, 5)
            assert line["in_flight"] <= 4 << 20
        # A line lacks the field if the sender has not waited in its interval, as after a stall.
        assert any(line.get("rate_wait_ns", 0) > 0 for line in found)


def test_a_minimum_gives_way_to_the_maximum_of_the_server(tmp_path, server, source):
    run("tune", "level-max=3", "chunk-max=16KiB", server=server)
    flags = ["--codec=zstd", "--level-min=9", "--chunk-min=64KiB", "--rate-max=2MB"]
    done = run("publish", source, "app", *flags, "--trace", tmp_path / "trace", server=server)
    assert "replaced --level-min by 3" in done.stderr and "replaced --chunk-min by 16KiB" in done.stderr
    assert {(line["level"], line["chunk"]) for line in decisions(tmp_path / "trace")} == {(3, 16384)}


def test_a_patch_keeps_to_the_rate_and_names_the_flags_that_it_ignores(tmp_path, server, source):
    first = run_json("publish", source, "app", "--keep-base", server=server)
    assert first["controller"]["payload_bytes"] > 0
    run("deploy", "app", tmp_path / "web", "--once", server=server)
    write_tree(source, {"text": text(1) + text(2)})
    flags = ["--rate-max=200kB", "--chunk-max=8KiB", "--json"]
    done = run("publish", source, "app", "--keep-base", *flags, server=server)
    result = json.loads(done.stdout)
    assert result["patched"] and result["upload_seconds"] > 2 and result["scan_seconds"] > 0 < result["wait_seconds"]
    assert result["controller"]["encoding"] == "patch" and result["controller"]["bytes_per_second"] < 250_000
    pulled, seconds = timed("deploy", "app", tmp_path / "web", "--once", *flags, server=server)
    assert json.loads(pulled.stdout)["patches"] == 1 and seconds > 2
    assert all(json.loads(each.stdout)["controller"]["not_applied"] == ["chunk-max"] for each in (done, pulled))
    unchanged = run_json("publish", source, "app", server=server)["controller"]
    assert unchanged.keys() == result["controller"].keys() and unchanged["limit"] is None


def test_a_repository_takes_only_the_rate(tmp_path, nginx):
    with RepositoryFleet(tmp_path, nginx.root, nginx.url) as fleet:
        write_tree(fleet.build, {"text": text(1)})
        done, seconds = timed("publish", fleet.build, "app", *fleet.writing, "--rate-max=200kB")
        assert seconds > 2 and "the server" not in done.stderr
        assert re.search(r"uploaded 5\d\d\.\d kB.*\n.*the scan took", done.stderr)
        assert timed("deploy", "app", tmp_path / "web", "--once", *fleet.reading, "--rate-max=200kB")[1] > 2
        for refused in (
            fleet.publish("two", "--level-max=3", code=64),
            fleet.deploy_once("web", "--codec=zstd", code=64),
        ):
            assert "has no effect with a repository" in refused.stderr


def test_no_flag_is_ignored_in_silence(server, source):
    said = run("push", source, "--level-min=9", "--growth=2", server=server).stderr
    assert "set codec to zstd" in said and "--growth 2.0 holds with policy threshold only" in said
    said = run("tune", "--chunk-max", "32KiB", "--persist", server=server, codes=(64,)).stderr
    assert f"Write: streamdiff tune chunk-max=32KiB --persist --server {server.address}" in said
    assert "--rate-max" in run("publish", source, "app", "--bwlimit", "100", codes=(64,)).stderr
    run("tune", "level-max=6", server=server)
    assert run("tune", "codec=none", server=server).stdout.splitlines()[:-1] == ["codec=none, was auto"]
    done = run("publish", source, "app", "--codec=zstd", "--rate-max=1MB", server=server)
    assert "the server has replaced --codec by none" in done.stderr
    assert run_json("tune", "level-max=", server=server)["previous"] == {"level-max": "6"}
