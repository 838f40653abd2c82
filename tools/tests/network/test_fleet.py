"""Many peers: simulated ones against five replicas, and real connections against one server."""

import contextlib
import json
import signal

import hpack
import pytest

import connection_storm
import raw_http2 as h2
from replica_group import Group
from streamdiff_tools import BINARY, Server, freeze, run, status, wait_until


def fleet(*flags, code=0):
    return run("fleet", "--json", *flags, binary=BINARY.with_name("simulate"), codes=(code,)).stdout


def test_a_thousand_peers_lose_no_write():
    # With pushback, so few peers would not reach the limit of transfers.
    report = json.loads(fleet("--peers", 1000, "--writers", 50, "--storm", 100, "--no-pushback"))
    # A client gives up after 30 s of silence, so a peer that connects as its partition begins may fail.
    assert report["failed"] <= 3
    assert report["pushes"] + report["pulls"] + report["handshakes_fuzzed"] + report["failed"] == 2000
    assert report["writes_verified"] == report["pushes"] > 900
    for event in ["crashes", "attempts_partitioned", "attempts_over_limit", "handshakes_rejected", "changes_pulled"]:
        assert report[event] > 0, event
    # These times are virtual, and the same on every machine.
    assert report["commit_p99_ms"] < 20 and report["storm_ms"] < 8000


def test_pushback_cuts_the_peak_of_a_reconnect_storm_to_a_third():
    storm = ("--peers", 5000, "--storm", 100, "--seconds", 61)
    paced, unpaced = json.loads(fleet(*storm)), json.loads(fleet(*storm, "--no-pushback"))
    assert paced["peak_attempts_per_second"] * 3 <= unpaced["peak_attempts_per_second"]
    assert paced["failed"] <= unpaced["failed"]
    assert paced["attempts_over_limit"] > 0 and paced["writes_verified"] == paced["pushes"] > 0
    # In virtual time, a peer loses one longest delay while it waits for the leader, and one for a free transfer.
    assert paced["storm_ms"] <= unpaced["storm_ms"] + 1200


def pushbacks(server, connections, calls):
    """Has a member without a leader refuse a burst of calls, and returns the delays that it asks for."""
    request = b""
    for stream in range(1, 2 * calls, 2):
        request += h2.frame(h2.HEADERS, h2.END_HEADERS, stream, h2.plain_block(h2.request(h2.GET)))
        request += h2.frame(h2.DATA, h2.END_STREAM, stream, h2.message(h2.field(2, b"key")))
    responses = []
    with contextlib.ExitStack() as stack:
        links = [stack.enter_context(h2.dial(server, timeout=90)) for _ in range(connections)]
        for link in links:
            link.sendall(h2.PREFACE + h2.frame(h2.SETTINGS))
        wait_until(lambda: status(server)["counters"]["connections_open"] > connections, 60, "the connections")
        freeze(server.process.pid)
        for link in links:
            link.sendall(request)
        server.process.send_signal(signal.SIGCONT)
        for number, link in enumerate(links, 1):
            decoder, frames = hpack.Decoder(), stack.enter_context(link.makefile("rb"))
            while len(responses) < number * calls:
                head = frames.read(9)
                payload = frames.read(int.from_bytes(head[:3]))
                if head[3] == h2.HEADERS:
                    responses.append(dict(decoder.decode(payload)))
    assert {each["grpc-status"] for each in responses} == {"14"}
    return [int(each["grpc-retry-pushback-ms"]) for each in responses if "grpc-retry-pushback-ms" in each]


@pytest.mark.alone
def test_a_member_delays_a_crowd_but_not_one_busy_client(tmp_path):
    if not connection_storm.allows(800):
        pytest.skip("needs a higher limit of open files")
    with Group(tmp_path, election=None) as group:
        leader = group.leader()
        member, other = (replica for replica in group.replicas if replica is not leader)
        group.agreed()
        other.kill()
        leader.kill()
        wait_until(lambda: not group.status(member)["leader"], 30, "the loss of the leader", pause=0.1)
        assert pushbacks(member, connections=1, calls=800) == []
        delays = pushbacks(member, connections=800, calls=1)
        assert delays and 100 <= min(delays) <= max(delays) <= 500


def test_a_lost_write_is_found():
    assert "lacks acknowledged write" in fleet(
        "--peers", 100, "--writers", 100, "--seconds", 61, "--lose-writes", code=3
    )


@pytest.mark.exhaustive
@pytest.mark.alone
def test_ten_thousand_connections_are_served_or_refused_clearly(tmp_path):
    if not connection_storm.allows(10_000):
        pytest.skip("needs a higher limit of open files")
    with Server(tmp_path / "data", "--max-connections", "1024") as server:
        outcomes = connection_storm.storm(server, 10_000)
        assert outcomes.keys() <= {"served", "refused"} and outcomes["served"] >= 1000, outcomes
        wait_until(lambda: status(server)["counters"]["connections_open"] < 5, 30, "the connections to end", pause=0.1)
        run("put", "after", "the storm", server=server)
