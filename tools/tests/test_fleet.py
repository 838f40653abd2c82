"""Many peers: simulated ones against five replicas, and real connections against one server."""

import json

import pytest

import connection_storm
from streamdiff_tools import BINARY, run, status, wait_until


def fleet(*flags, code=0):
    return run("fleet", "--json", *flags, binary=BINARY.with_name("simulate"), codes=(code,)).stdout


def test_a_thousand_peers_lose_no_write():
    report = json.loads(fleet("--peers", 1000, "--writers", 50, "--storm", 100))
    # A client gives up after 30 s of silence, so a peer that connects as its partition begins may fail.
    assert report["failed"] <= 3
    assert report["pushes"] + report["pulls"] + report["handshakes_fuzzed"] + report["failed"] == 2000
    assert report["writes_verified"] == report["pushes"] > 900
    for event in ["crashes", "attempts_partitioned", "attempts_over_limit", "handshakes_rejected", "changes_pulled"]:
        assert report[event] > 0, event
    # These times are virtual, and the same on every machine.
    assert report["commit_p99_ms"] < 20 and report["storm_ms"] < 8000


def test_a_lost_write_is_found():
    assert "lacks acknowledged write" in fleet(
        "--peers", 100, "--writers", 100, "--seconds", 61, "--lose-writes", code=3
    )


@pytest.mark.alone
def test_ten_thousand_connections_are_served_or_refused_clearly(server):
    if not connection_storm.allows(10_000):
        pytest.skip("needs a higher limit of open files")
    outcomes = connection_storm.storm(server, 10_000)
    assert outcomes.keys() <= {"served", "refused"} and outcomes["served"] >= 1000, outcomes
    wait_until(lambda: status(server)["counters"]["connections_open"] < 5, 30, "the connections to close", pause=0.1)
    run("put", "after", "the storm", server=server)
