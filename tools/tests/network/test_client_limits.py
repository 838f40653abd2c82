"""--max-transfers and --max-connections: transfers queue, and clients do not keep members out."""

import contextlib
import random

import hpack
import pytest

import raw_http2 as h2
from background_command import BackgroundCommand
from certificates import Authority
from held_slot import HeldSlot
from local_files import write_tree
from replica_group import Group
from streamdiff_tools import Server, run, status, wait_until

FOLLOWERS = 4
PULL = h2.message(h2.hello(2, root=h2.EMPTY_ROOT))


@pytest.fixture
def narrow(tmp_path):
    """A server that runs one pull at a time, and one other transfer beside it."""
    with Server(tmp_path / "data", "--max-transfers", "2") as server:
        yield server


def test_followers_without_patches_queue_and_none_fails(tmp_path, narrow):
    contents = random.Random(1)
    source = write_tree(tmp_path / "source", {str(number): contents.randbytes(4000) for number in range(20)})
    publish = ("publish", source, "default", "--no-wait")
    run(*publish, server=narrow)
    with contextlib.ExitStack() as stack:
        followers = []
        for number in range(FOLLOWERS):
            flags = ["--json", "--delta=never", *([] if number % 2 else ["--or-newest"])]
            command = BackgroundCommand(
                tmp_path, "deploy", "default", tmp_path / f"copy-{number}", *flags, server=narrow
            )
            followers.append(stack.enter_context(command))
        for follower in followers:
            follower.wait_until(follower.lines, "the first round")
        before = status(narrow)["counters"]["transfers_queued"]
        with HeldSlot(narrow) as slot:
            write_tree(source, {"0": b"changed"})
            # Pulls leave a slot for the push.
            with BackgroundCommand(tmp_path, *publish, server=narrow) as push:
                wait_until(lambda: slot.waiting() == FOLLOWERS, 60, "all followers to queue")
                assert push.process.wait(60) == 0
        for number, follower in enumerate(followers):
            follower.wait_until(lambda each=follower: len(each.lines()) > 1, "the second round")
            assert follower.lines()[1]["patches"] == 0 and follower.stderr.read_text() == ""
            assert (tmp_path / f"copy-{number}/current/0").read_bytes() == b"changed"
    counters = status(narrow)["counters"]
    assert counters["transfers_queued"] - before >= FOLLOWERS and counters["transfers_waiting"] == 0


def test_a_waiting_pull_gets_signs_of_life_and_the_slot_of_an_idle_one(narrow):
    run("put", "k", "v", server=narrow)
    sign = h2.message(h2.field(16, b""))
    body = h2.number(1, 2) + h2.number(2, 1) + h2.field(6, h2.EMPTY_ROOT) + h2.number(12, 4 << 20)
    request = b"".join(h2.number(flag, 1) for flag in (3, 4, 5, 12, 13, 14))
    takes_signs = h2.field(6, body + h2.field(30, request))
    with HeldSlot(narrow) as slot, h2.Peer(narrow, timeout=60) as waiter:
        stream = waiter.open(h2.SYNC, h2.message(takes_signs), end=False)

        def has_sign():
            slot.stay_busy()
            waiter.settle()
            return sign in waiter.bodies.get(stream, b"")

        wait_until(has_sign, 60, "a sign of life")
        assert "was idle" in slot.until_ended(slot.stream)["grpc-message"]
        assert waiter.until_ended(stream)["grpc-status"] == "0"


def test_a_pull_leaves_the_queue_when_it_is_cancelled_or_the_server_stops(narrow):
    run("put", "k", "v", server=narrow)
    with HeldSlot(narrow) as slot, h2.dial(narrow, timeout=60) as staying:
        head = h2.frame(h2.HEADERS, h2.END_HEADERS, 1, h2.plain_block(h2.request(h2.SYNC)))
        staying.sendall(h2.PREFACE + h2.frame(h2.SETTINGS) + head + h2.frame(h2.DATA, 0, 1, PULL))
        with h2.Peer(narrow) as leaving:
            leaving.open(h2.SYNC, PULL, end=False)
            wait_until(lambda: slot.waiting() == 2, 60, "both pulls to queue")
        wait_until(lambda: slot.waiting() == 1, 60, "the closed pull to leave")
        narrow.process.terminate()
        # The library h2 reads nothing behind a GOAWAY.
        with staying.makefile("rb") as frames:
            while (head := frames.read(9))[3] != h2.HEADERS:
                frames.read(int.from_bytes(head[:3]))
            assert (
                "shutting down" in dict(hpack.Decoder().decode(frames.read(int.from_bytes(head[:3]))))["grpc-message"]
            )
    assert narrow.process.wait(60) == 0


@pytest.mark.main_rows("True")
@pytest.mark.parametrize("secure", [False, True])
def test_heartbeats_have_their_own_connections(tmp_path, secure):
    authority = Authority(tmp_path / "ca") if secure else None
    with Group(tmp_path, count=2, arguments=authority.node().flags if secure else ()) as group:
        group.client_flags = authority.client("alice").flags if secure else ()
        run("put", "k", "v", server=group)
        wait_until(
            lambda: sum(group.status(each)["counters"]["connections_control"] for each in group.replicas) == 1,
            60,
            "one control connection",
        )


def test_a_member_returns_to_a_leader_that_is_full_of_clients(tmp_path):
    with Group(tmp_path, count=2, arguments=["--max-connections", "8"]) as group, contextlib.ExitStack() as stack:
        run("put", "k", "v", server=group)
        full, returning = group.replicas
        returning.kill()
        # Unlike a watch of keys, a watch of the health survives the loss of the quorum.
        while True:
            client = stack.enter_context(h2.Peer(full, timeout=60))
            stream = client.open("/grpc.health.v1.Health/Watch", h2.message(b""))
            while stream not in client.heads and client.read():
                pass
            if "too many connections" in client.heads[stream].get("grpc-message", ""):
                break
        group.rejoin(returning, 60)


@pytest.mark.parametrize("flag", ["--max-connections", "--max-transfers"])
def test_a_limit_below_one_is_refused(tmp_path, flag):
    assert f"{flag} 0: choose at least 1" in run("serve", "--data-dir", tmp_path, flag, 0, codes=(64,)).stderr


def test_limits_beyond_the_machine_are_lowered_with_a_notice(tmp_path):
    huge = str(2**63 - 1)
    with Server(tmp_path / "data", "--max-connections", huge, "--max-transfers", huge) as server:
        counters = status(server)["counters"]
        assert f"{counters['connections_max']} connections" in server.log_text()
        assert f"{counters['transfers_max']} transfers at once" in server.log_text()
