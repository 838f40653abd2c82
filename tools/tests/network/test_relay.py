"""A client that reaches one follower, and no other member."""

import json
import random
import signal

import grpc
import pytest

from background_command import SMALL_MESSAGES, BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from proxy_faults import Hold
from replica_group import Group
from stock_files import module
from streamdiff_tools import observe, run, run_json, status, wait_until
from tcp_proxy import Proxy

RELAY = (("streamdiff-redirect", "yes"), ("streamdiff-relay", "yes"))


@pytest.fixture(scope="module")
def members(tmp_path_factory):
    with Group(tmp_path_factory.mktemp("group")) as group:
        run("put", "k", "v", server=group)
        group.agreed()
        yield group


@pytest.fixture
def follower(members):
    return members.followers()[0]


def counter(member, name):
    return observe(member)["counters"][name]


def test_every_kind_of_command_works_through_one_follower(group, outside, tmp_path):
    follower, other = group.followers()
    source = write_tree(tmp_path / "source", {"large": random.Random(1).randbytes(6 << 20), "page": b"1"})
    with outside.route_to(follower.address) as door:

        def command(line, codes=(0,)):
            return outside(run, *line.split(), server=door, codes=codes).stdout

        command(f"publish {source} default:canary")
        (source / "page").write_text("2")
        for line in (
            f"push {source}",
            "version revert v1",
            "version tag v1 stable",
            "version tag v2 stable --move --if-version v1",
            "rollback default",
            "rollback default --to v2",
            "version keep 5",
            f"pull {tmp_path}/copy --at stable",
            "put k v --ttl 1h --keyspace keys",
            "expire k 2h --keyspace keys",
            "member list",
            "verify --group",
            f"snapshot export {tmp_path}/export",
        ):
            command(line)
        assert read_tree(tmp_path / "copy") == read_tree(source)
        index = json.loads(command("snapshot create --json"))["index"]
        assert command(f"get k --keyspace keys --at {index}").strip() == "v"

        # A backup reads under a lease that only the leader holds.
        run("repo", "init", tmp_path / "repo")
        command(f"repo backup {tmp_path}/repo --all")
        run("pull", tmp_path / "restored", "--repo", tmp_path / "repo", "--keyspace=default", "--at=@newest")
        assert (tmp_path / "restored/page").read_text() == "1"
        assert run_json("snapshot", "leases", server=group.leader())["leases"] == []

        health = json.loads(command("health --json", codes=(1,)))["members"]
        assert {each["node_id"] for each in health if not each["error"]} == {follower.number}
        command("drop keys --yes")
        command(f"transfer-leader {other.number}")
        assert group.leader() is other


def test_a_mirror_reads_and_writes_through_a_follower(members, follower, server, outside):
    run("put", "k", "in", "--keyspace=inward", server=server)
    run("put", "k", "out", "--keyspace=outward", server=members)
    with outside.route_to(follower.address) as door, outside.route_to(server.address) as single:
        outside(run, "mirror", "--from", single.address, "--to", door.address, "--keyspace=inward")
        outside(run, "mirror", "--from", door.address, "--to", single.address, "--keyspace=outward")
    assert run("get", "k", "--keyspace=inward", server=members).stdout.strip() == "in"
    assert run("get", "k", "--keyspace=outward", server=server).stdout.strip() == "out"


def test_the_leaders_address_may_be_silent_or_belong_to_another_server(members, follower, server, outside):
    from_leader = outside.listen(members.leader().port)
    with outside.route_to(follower.address) as door:
        outside(run, "put", "silent", "1", server=door)
        from_leader.settimeout(0)
        from_leader.accept()[0].close()
        from_leader.settimeout(None)
        with Proxy(server.address, listener=from_leader) as stranger:
            outside(run, "put", "stranger", "2", server=door)
            assert stranger.carried > 0
    assert status(server)["keyspaces"] == []
    assert [run("get", key, server=members).stdout.strip() for key in ("silent", "stranger")] == ["1", "2"]


def test_a_client_that_reaches_the_leader_is_not_relayed(members, follower, tmp_path):
    before = counter(follower, "calls_forwarded")
    run("push", write_tree(tmp_path / "source", {"page": b"1"}), "--keyspace=direct", server=follower)
    assert counter(follower, "calls_forwarded") == before


def test_only_a_redirect_to_a_named_leader_is_relayed(members, follower, all_stubs):
    messages = module("group_pb2")
    with grpc.insecure_channel(follower.address) as channel:
        ask = module("group_pb2_grpc").GroupStub(channel).Status
        assert ask(messages.StatusRequest(), metadata=RELAY).node_id == follower.number
        request = messages.StatusRequest(from_leader=True)
        assert ask(request, metadata=RELAY).node_id == members.leader().number
        for metadata in (RELAY[:1], (RELAY[0], ("streamdiff-relay", follower.address))):
            assert ask.future(request, metadata=metadata).code() == grpc.StatusCode.FAILED_PRECONDITION
        before = counter(follower, "calls_forwarded")
        for method in ("Exchange", "Copy"):
            call = channel.stream_stream(f"/streamdiff.v1.Peer/{method}")(iter([b""]), metadata=RELAY, timeout=60)
            assert call.code() != grpc.StatusCode.OK
        assert counter(follower, "calls_forwarded") == before


@pytest.mark.parametrize("fault", ["cut", "interrupt"])
def test_a_relayed_push_resumes_after_a_cut_and_ends_with_its_client(members, follower, outside, tmp_path, fault):
    size = 6 << 20
    source = write_tree(tmp_path / "source", {"large": random.Random(fault).randbytes(size)})
    push, hold = ("push", source, "--atomic", "--keyspace", fault, *SMALL_MESSAGES), Hold(size * 2 // 3)
    with (
        outside.route_to(follower.address, hold) as door,
        outside(BackgroundCommand, tmp_path, *push, server=door) as client,
    ):
        client.wait_until(lambda: hold.is_holding and counter(follower, "relayed_streams") == 1, "the relay")
        leader = members.leader()
        client.wait_until(
            lambda: any(each["bytes_received"] > size // 2 for each in status(leader)["sessions"]), "half"
        )
        if fault == "cut":
            hold.cut()
            assert client.process.wait(90) == 0, client.stderr.read_text()
            assert door.carried < size * 3 // 2
        else:
            client.process.send_signal(signal.SIGINT)
            assert client.process.wait(90) != 0
            hold.resume()
        wait_until(lambda: counter(follower, "relayed_streams") == 0, 60, "the end of the relay")
    run(*push, server=members)
    run("verify", source, "--keyspace", fault, server=members)
