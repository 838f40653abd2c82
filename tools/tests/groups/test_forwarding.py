"""Every member serves a stock gRPC client, and a call never crosses into another group."""

from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from peer_network import PeerNetwork
from replica_group import Group
from retries import eventually
from streamdiff_tools import freeze, run, wait_until


@pytest.fixture
def network():
    return PeerNetwork()


@pytest.fixture
def members(tmp_path, network, modules):
    """A leader, a follower that knows it, and a stub on that follower."""
    with Group(tmp_path, network=network) as group:
        run("put", "first", "1", server=group.leader())
        leader = group.leader()
        follower = group.replicas[leader.number % 3]
        wait_until(lambda: (group.observe(follower) or {}).get("leader") == leader.number, 20, "the follower")
        with grpc.insecure_channel(follower.address) as channel:
            yield leader, follower, modules[1].KeyValueStub(channel)


def failure(method, request, **options):
    with pytest.raises(grpc.RpcError) as caught:
        method(request, timeout=30, **options)
    return caught.value.code(), dict(caught.value.trailing_metadata())


def test_a_follower_serves_every_method_or_redirects_on_request(members, modules):
    messages = modules[0]
    _, _, stub = members
    entries = {b"key%03d" % number: bytes([number]) * 5000 for number in range(200)}
    puts = [stub.Put.future(messages.PutRequest(key=key, value=value), timeout=30) for key, value in entries.items()]
    assert len({put.result().index for put in puts}) == len(entries)
    # More scans than a follower relays at once.
    scans = [stub.Scan(messages.ScanRequest(prefix=b"key"), timeout=60) for _ in range(20)]
    with ThreadPoolExecutor(len(scans)) as readers:
        for pages in readers.map(list, scans):
            assert {entry.key: entry.value for page in pages for entry in page.entries} == entries
    assert failure(stub.Put, messages.PutRequest(key=b"first", expected=b""))[0] == grpc.StatusCode.ABORTED
    assert stub.Get(messages.GetRequest(key=b"first")).value == b"1"
    stub.Delete(messages.DeleteRequest(key=b"first"))
    assert not stub.Get(messages.GetRequest(key=b"first")).found

    code, trailers = failure(stub.Put, messages.PutRequest(key=b"k"), metadata=[("streamdiff-redirect", "yes")])
    assert code == grpc.StatusCode.FAILED_PRECONDITION
    with grpc.insecure_channel(trailers["streamdiff-leader"]) as channel:
        metadata = [("streamdiff-redirect", "yes"), ("streamdiff-group", trailers["streamdiff-group"])]
        assert modules[1].KeyValueStub(channel).Put(messages.PutRequest(key=b"k"), metadata=metadata).index


def test_an_unanswered_write_is_not_sent_to_the_next_leader(members, modules):
    messages = modules[0]
    leader, follower, stub = members
    stub.Put(messages.PutRequest(key=b"k", value=b"old"))
    freeze(leader.pid)
    code, trailers = failure(stub.Put, messages.PutRequest(key=b"k", value=b"new"))
    assert code == grpc.StatusCode.UNAVAILABLE
    assert "streamdiff-applied" not in trailers
    assert eventually("get", "k", server=follower).stdout == "old"


def test_a_stranger_at_the_leaders_address_takes_no_write(members, modules, network, server):
    leader, follower, stub = members
    run("put", "k", "own", server=server)
    # The members keep their open connections; only new ones reach the stranger.
    network.proxies[leader.number].target = server.port
    code, trailers = failure(stub.Put, modules[0].PutRequest(key=b"k", value=b"forwarded"))
    assert (code, trailers["streamdiff-applied"]) == (grpc.StatusCode.UNAVAILABLE, "no")
    assert "this address belongs to" in run("put", "k", "redirected", server=follower, codes=(4,)).stderr
    assert run("get", "k", server=server).stdout == "own"
