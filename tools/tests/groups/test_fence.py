"""A forced group stops its former one on contact, and a mistake can be undone."""

import json
import re
import shutil

import grpc
import pytest

from retries import eventually
from streamdiff_tools import Failure, Server, observe, run, run_json, wait_until


def group_of(stopped):
    return run_json("check", "--data-dir", stopped.data_dir)["group"]


def force(member, group):
    member.arguments = (*member.arguments, "--force-new-group", group)
    return member.start()


def refusal_to_force(member, group):
    flags = ("--data-dir", member.data_dir, "--listen", member.address, "--force-new-group", group)
    return run("serve", *flags, codes=(5,), timeout=60).stderr


def wait_for_fence(*members):
    for member in members:
        wait_until(lambda each=member: observe(each)["counters"]["fenced"], 60, f"the fence of node {member.number}")


def reason(error):
    return dict(error.trailing_metadata()).get("streamdiff-reason")


def refusal_of_read(member):
    with grpc.insecure_channel(member.address) as channel, pytest.raises(grpc.RpcError) as refused:
        channel.unary_unary("/streamdiff.v1.KeyValue/Get")(b"", timeout=60)
    return refused.value


def test_a_site_that_returns_is_fenced_and_can_take_over_again(group):
    first, second, west = group.replicas
    eventually("put", "shared", "1", server=group)
    group.agreed()
    west.kill()
    eventually("put", "only", "east", server=group)
    for member in (first, second):
        wait_until(
            lambda each=member: run("get", "only", "--consistency=local", server=each, codes=None).stdout, 60, "the put"
        )
    first.kill()
    second.kill()
    east = group_of(west)
    force(west, east)
    assert "stops the former group on contact" in west.log_text()
    successor = json.loads(eventually("scan", "--json", server=west).stdout)["group_id"]

    first.start()
    second.start()
    wait_for_fence(first, second)
    error = refusal_of_read(first)
    assert (error.code(), reason(error)) == (grpc.StatusCode.UNAVAILABLE, "superseded")
    assert dict(error.trailing_metadata())["streamdiff-successor"] == f"{successor} {west.address}"
    assert observe(first)["counters"]["ready"] == 0
    lacking = wait_until(lambda: re.search(r"lacks (\d+) of this member's log", first.log_text()), 60, "the log line")
    assert int(lacking[1]) > 0
    advice = run("health", "--timeout=60s", server=first, codes=(1,)).stdout
    assert f"--force-new-group {successor}" in " ".join(advice.split()) and "member remove" not in advice

    # The fence is on disk: nobody can tell the member again.
    wait_until((first.data_dir / "succession").exists, 60, "the saved fence")
    for member in group.replicas:
        member.stop()
    assert reason(refusal_of_read(first.start())) == "superseded"
    first.stop()
    assert f"--force-new-group {successor}" in refusal_to_force(first, east)

    west.start()
    eventually("put", "only", "west", server=west)
    with grpc.insecure_channel(west.address) as channel:
        watch = channel.unary_stream("/streamdiff.v1.KeyValue/Watch")(b"", timeout=120)
        watch.initial_metadata()
        force(first, successor)
        with pytest.raises(grpc.RpcError) as ended:
            list(watch)
    assert reason(ended.value) == "superseded"
    wait_for_fence(west)
    assert eventually("get", "only", server=first).stdout == "east"

    # Both flags may stay in unit files.
    for member in (first, west):
        member.stop()
        member.start()
    assert observe(west)["counters"]["fenced"] == 1
    assert observe(first)["counters"]["group_generation"] == 2


def test_a_member_is_not_forced_beside_a_quorum_but_a_drill_is(group, tmp_path):
    member = group.replicas[2]
    eventually("put", "key", "live", server=group)
    group.agreed()
    member.stop()
    live = group_of(member)
    # The others have two seconds to answer, which a busy machine may exceed. So each attempt takes a copy.
    copies = (shutil.copytree(member.data_dir, tmp_path / f"copy-{number}") for number in range(100))

    def is_refused():
        copy = Server(next(copies), "--force-new-group", live, "--advertise", member.address)
        try:
            copy.start().kill()
        except Failure:
            assert copy.process.returncode == 5 and group_of(copy) == live
            return "still has a quorum" in copy.log_text()
        return False

    wait_until(is_refused, 120, "the refusal")
    with Server(next(copies), "--force-new-group", live) as drill:
        assert "does not stop the former group" in drill.log_text()
        eventually("put", "key", "drill", server=drill)
        assert eventually("get", "key", server=group).stdout == "live"
        assert [observe(each)["counters"]["fenced"] for each in group.replicas[:2]] == [0, 0]
