"""A group replaces a crashed leader without its election timeout, and keeps a leader that is alive."""

import contextlib
import signal

import grpc
import pytest

from member_patches import lead
from peer_network import PeerNetwork
from replica_group import Group
from status_connection import StatusConnection
from streamdiff_tools import freeze, run, wait_until

# No timer can cause an election during a test.
ENDLESS = ("--election", "60s")


def settle(group, leader):
    def is_followed():
        return all((group.observe(each) or {}).get("leader") == leader.number for each in group.replicas)

    def is_connected():
        members = [member for each in group.replicas for member in group.status(each)["members"]]
        return all(member.get("weight") for member in members)

    lead(group, leader)
    wait_until(lambda: is_followed() and is_connected(), 30, "a complete group")


@contextlib.contextmanager
def group_without_timers(folder, network=None):
    """Elects the first leader with the usual timeout, and then restarts each member with ENDLESS."""
    with Group(folder, network=network, election=None) as group:
        run("put", "first", "1", server=group)
        for replica in [*group.followers(), group.leader()]:
            if group.leader() is replica:
                settle(group, group.replicas[replica.number % 3])
            replica.kill()
            replica.arguments = (*replica.arguments, *ENDLESS)
            group.rejoin(replica)
        yield group


@pytest.mark.quick
def test_a_killed_leader_is_replaced_whoever_has_dialed(tmp_path):
    with group_without_timers(tmp_path) as group:
        for leader in group.replicas:
            settle(group, leader)
            leader.kill()
            assert group.leader(20) is not leader
            run("put", "killed", leader.number, server=group)
            group.rejoin(leader)
        assert run("get", "killed", server=group).stdout.strip() == "3"


def test_a_member_holds_calls_until_the_election_ends(tmp_path, modules):
    messages, service = modules
    with group_without_timers(tmp_path) as group:
        leader, member, voter = group.replicas
        settle(group, leader)
        with grpc.insecure_channel(member.address) as channel:
            stub = service.KeyValueStub(channel)
            stub.Put(messages.PutRequest(key=b"key", value=b"old"), timeout=30)
            stub.Get(messages.GetRequest(key=b"key"), timeout=30)
            freeze(voter.process.pid)
            leader.kill()
            with StatusConnection(member.port) as status:
                wait_until(lambda: (polled := status.poll()) and not polled.leader, 30, "the crash", 0.01)
            put = stub.Put.future(messages.PutRequest(key=b"other", value=b"new"), timeout=30)
            get = stub.Get.future(messages.GetRequest(key=b"key"), timeout=30)
            assert stub.Get(messages.GetRequest(key=b"key", local=True), timeout=30).value == b"old"
            assert not put.done() and not get.done()
            voter.process.send_signal(signal.SIGCONT)
            assert put.result().index and get.result().value == b"old"


def test_a_proxy_hides_a_crash_only_until_the_restart(tmp_path):
    with group_without_timers(tmp_path, PeerNetwork()) as group:
        leader = group.replicas[0]
        settle(group, leader)
        leader.kill()
        leader.start()
        assert group.leader(20) is not leader


def test_a_member_that_is_refused_does_not_depose_the_leader(tmp_path):
    network = PeerNetwork()
    with group_without_timers(tmp_path, network) as group:
        _, leader, refused = group.replicas
        settle(group, leader)
        term = group.status(leader)["term"]
        # Only node 3 has dialed node 2.
        network.proxies[3].close()
        network.proxies[2].close()
        wait_until(lambda: group.observe(refused)["role"] == "candidate", 20, "a pre-vote")
        run("put", "key", "value", server=leader)
        assert [group.status(each)["term"] for each in group.replicas] == [term] * 3
