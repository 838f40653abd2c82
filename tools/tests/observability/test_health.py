"""Health checks, status and member lists describe what a member can really do."""

import contextlib
import shutil

import grpc
import pytest

from broken_disk_shim import shim
from replica_group import Group
from streamdiff_tools import run, run_json, wait_until

KEY_VALUE = "streamdiff.v1.KeyValue"
LIVENESS = ""
# Encoded HealthCheckResponse messages.
SERVING, NOT_SERVING = b"\x08\x01", b"\x08\x02"


def request(service):
    return b"\x0a" + bytes([len(service)]) + service.encode()


def connect(replica):
    return grpc.insecure_channel(replica.address, options=[("grpc.enable_http_proxy", 0)])


def health(replica, service=KEY_VALUE):
    with connect(replica) as channel:
        return channel.unary_unary("/grpc.health.v1.Health/Check")(request(service), timeout=30)


@contextlib.contextmanager
def watch(replica):
    with connect(replica) as channel:
        yield channel.unary_stream("/grpc.health.v1.Health/Watch")(request(KEY_VALUE), timeout=90)


def others(group, replica):
    return [each for each in group.replicas if each is not replica]


@pytest.mark.quick
def test_readiness_follows_the_quorum_and_liveness_does_not(tmp_path):
    first, second = Group(tmp_path, count=2).replicas
    with first, watch(first) as changes:
        assert next(changes) == NOT_SERVING
        assert health(first, LIVENESS) == SERVING
        with second:
            assert next(changes) == SERVING
        assert next(changes) == NOT_SERVING
        assert health(first, LIVENESS) == SERVING
        wait_until(lambda: "lost the quorum" in first.log_text(), 60, "the loss in the log")
        with second:
            assert next(changes) == SERVING
            wait_until(lambda: "regained the quorum" in first.log_text(), 60, "the recovery in the log")


def test_member_is_not_ready_during_a_repair(group, tmp_path):
    run("put", "k", "v", server=group)
    group.agreed()
    member = group.followers()[0]
    member.stop()
    damage_state(member)
    hold = tmp_path / "hold"
    hold.touch()
    member.environment |= held(tmp_path, "open", "/state-1", hold)
    group.rejoin(member)
    with watch(member) as changes:
        assert next(changes) == NOT_SERVING
        assert health(member, LIVENESS) == SERVING
        hold.unlink()
        assert next(changes) == SERVING
    assert run_json("status", server=member)["counters"]["copies_taken"] == 1


def damage_state(replica):
    shutil.copy(replica.data_dir / "format", replica.data_dir / "state/CURRENT")


def held(work, call, path, marker):
    """The environment in which a call on matching files blocks while `marker` exists."""
    settings = {"CALL": call, "PATH": path, "WHILE": str(marker), "HOLD": "1"}
    return {"LD_PRELOAD": str(shim(work))} | {f"BREAK_{name}": value for name, value in settings.items()}


def test_leader_with_a_hung_disk_names_its_successor(tmp_path):
    group = Group(tmp_path)
    for replica in group.replicas:
        replica.environment |= held(tmp_path, "fdatasync", "/wal/", tmp_path / f"hold-{replica.number}")
    with group:
        run("put", "k", "before", server=group)
        hung = group.leader()
        hold = tmp_path / f"hold-{hung.number}"
        hold.touch()
        with connect(hung) as channel:
            put = channel.unary_unary(f"/{KEY_VALUE}/Put").future(b"\x12\x01x", timeout=60)
            wait_until(lambda: health(hung) == NOT_SERVING, 60, "the stall to be noticed", pause=0.2)
            put.cancel()
        wait_until(lambda: group.status(hung)["role"] == "follower", 60, "the leader to step down")
        assert health(hung, LIVENESS) == SERVING
        wait_until(lambda: group.status(hung)["leader"] == group.leader().number, 60, "the new leader's name")
        run("put", "k", "after", server=hung)
        assert run("get", "k", server=hung).stdout == "after"
        hold.unlink()
        wait_until(lambda: health(hung) == SERVING, 60, "the member to recover")
        wait_until(lambda: "the disk of the log responds again" in hung.log_text(), 60, "the recovery in the log")


def test_dead_member_is_not_shown_as_current_and_needs_a_quorum_to_be_removed(group):
    group.agreed()
    dead = group.followers()[0]
    dead.kill()

    def entry():
        return run_json("member", "list", server=group)["members"][dead.number - 1]

    wait_until(lambda: entry()["state"] == "silent", 60, "the leader to notice")
    assert entry()["lag"] != 0
    assert run("member", "list", server=group).stdout.splitlines()[dead.number].split()[4] != "0"

    leader = group.leader()
    (third,) = (each for each in others(group, leader) if each is not dead)
    third.kill()
    assert run("member", "remove", dead.number, server=leader, codes=None).returncode != 0
    # Had the removal reached the leader's log, these two would not be a quorum.
    dead.start()
    group.leader()
    assert len(run_json("member", "list", server=group)["members"]) == 3
