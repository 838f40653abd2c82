"""Watches through a stock gRPC client and the command line, and `pull --follow`."""

import concurrent.futures
import contextlib
import itertools
import json
import random
import signal
import threading

import grpc
import pytest

from altered_state import Alteration
from background_command import BackgroundCommand
from file_trees import read_tree
from replica_group import Group
from streamdiff_tools import Server, freeze, observe, run, run_json, status, wait_until

Code = grpc.StatusCode
# Without probing, the window of a stream that is not read stays small.
OPTIONS = [("grpc.http2.bdp_probe", 0), ("grpc.use_local_subchannel_pool", 1), ("grpc.max_reconnect_backoff_ms", 200)]


class Client:
    def __init__(self, modules, channel):
        self.messages = modules[0]
        self.stub = modules[1].KeyValueStub(channel)

    def put(self, key, value, **fields):
        return self.stub.Put(self.messages.PutRequest(key=key, value=value, **fields), timeout=60).index

    def delete(self, key):
        return self.stub.Delete(self.messages.DeleteRequest(key=key), timeout=60).index

    def scan(self):
        pages = list(self.stub.Scan(self.messages.ScanRequest(), timeout=60))
        return {entry.key: entry.value for page in pages for entry in page.entries}, pages[0].index

    def watch(self, **fields):
        """Returns once the watch has begun."""
        stream = self.stub.Watch(self.messages.WatchRequest(**fields), timeout=180)
        assert not next(stream).events
        return stream


@pytest.fixture
def connect(modules):
    with contextlib.ExitStack() as stack:
        yield lambda server: Client(modules, stack.enter_context(grpc.insecure_channel(server.address, OPTIONS)))


def until(stream, index):
    responses = [next(stream)]
    while responses[-1].index < index:
        responses.append(next(stream))
    return responses


def events(responses):
    return [(e.index, e.key, None if e.deleted else e.value) for response in responses for e in response.events]


def applied(content, responses):
    merged = content | {key: value for _, key, value in events(responses)}
    return {key: value for key, value in merged.items() if value is not None}


def failure(call):
    with pytest.raises(grpc.RpcError) as caught:
        call()
    return caught.value.code()


def after_elections(call):
    def attempt():
        with contextlib.suppress(grpc.RpcError):
            return call()

    return wait_until(attempt, 60, "a call to succeed")


@pytest.mark.quick
def test_only_applied_writes_are_reported_live_and_after_a_restart(server, connect):
    client = connect(server)
    start = client.put(b"k/old", b"0")
    stream = client.watch(prefix=b"k/")
    retried = {"session": bytes(range(16)), "ordinal": 1}
    expected = [(client.put(b"k/a", b"1", **retried), b"k/a", b"1"), (client.put(b"k/a", b""), b"k/a", b"")]
    client.put(b"k/a", b"1", **retried)
    assert failure(lambda: client.put(b"k/a", b"conflict", expected=b"")) == Code.ABORTED
    expected += [(client.put(b"k/b", b"2"), b"k/b", b"2"), (client.delete(b"k/b"), b"k/b", None)]
    client.put(b"k/a", b"3", keyspace="other")
    last = client.put(b"outside", b"4")
    responses = until(stream, last)
    assert events(responses) == expected
    assert not any(response.collapsed for response in responses)

    server.kill()
    server.start()
    for keys_only in (False, True):
        resume = {"after_index": start, "group_id": responses[0].group_id, "keys_only": keys_only}
        (net,) = until(connect(server).watch(prefix=b"k/", **resume), last)
        assert net.collapsed
        assert events([net]) == [(net.index, b"k/a", b""), (net.index, b"k/b", None)]


def test_a_position_that_cannot_be_continued_is_refused(tmp_path, connect):
    with Server(tmp_path / "data", "--watch-history", "1MiB") as server:
        client = connect(server)
        indexes = [client.put(b"%d" % number, bytes(300_000)) for number in range(6)]
        for fields in ({"after_index": indexes[0]}, {"after_index": 10**6}, {"group_id": bytes(16)}):
            assert failure(lambda fields=fields: client.watch(**fields)) == Code.OUT_OF_RANGE
        for fields in ({"keyspace": "a b"}, {"prefix": bytes(9000)}, {"after_index": 2**64 - 1}):
            assert failure(lambda fields=fields: client.watch(**fields)) == Code.INVALID_ARGUMENT
        assert "--watch-history" in run("watch", "--after", 0, server=server, codes=(1,)).stderr
        stream = client.watch(after_index=indexes[3])
        assert set(applied({}, until(stream, indexes[5]))) == {b"4", b"5"}

        run("drop", "default", "--yes", server=server)
        client.put(b"new", b"keyspace")
        assert failure(lambda: next(response for response in stream if response.events)) == Code.NOT_FOUND
        assert failure(lambda: client.watch(after_index=indexes[5])) == Code.NOT_FOUND
        stream = client.watch(after_index=client.scan()[1])
        assert applied({}, until(stream, client.put(b"k", b"v"))) == {b"k": b"v"}


def test_slow_watchers_get_the_net_effect_and_do_not_hold_up_shutdown(tmp_path, connect):
    with Server(tmp_path / "data", "--watch-history", "256MiB") as server:
        client = connect(server)
        slow = connect(server).watch()
        with BackgroundCommand(tmp_path, "watch", "--progress", server=server) as frozen:
            frozen.wait_until(frozen.lines, "the start")
            freeze(frozen.process.pid)
            flushes = observe(server)["counters"]["state_flushes"]
            for number in range(40):
                client.put(b"%d" % (number % 4), bytes([number]) * (1 << 20))
            # The log keeps the history although the state no longer needs it.
            run("compact", server=server)
            wait_until(lambda: observe(server)["counters"]["state_flushes"] > flushes, 60, "a flush", pause=0.1)
            responses = until(slow, client.delete(b"0"))
            assert applied({}, responses) == client.scan()[0]
            assert {each.more for each in responses if each.collapsed} == {True, False}
            assert len(events(responses)) < 40
            assert server.stop() == 0
        assert "cut " not in server.log_text()
        assert failure(lambda: list(slow)) == Code.UNAVAILABLE


class Cache:
    """An application that keeps a copy of the keyspace, by the rules of keyvalue.proto."""

    def __init__(self, clients):
        self.clients = clients
        self.content = {}
        self.index = 0
        self.watches = 0

    def run(self, done):
        for client in itertools.cycle(self.clients):
            if done.wait(0.05):
                return
            try:
                if not self.index:
                    self.content, self.index = client.scan()
                stream = client.watch(after_index=self.index)
                self.watches += 1
                for response in itertools.takewhile(lambda _: not done.is_set(), stream):
                    assert response.index >= self.index
                    assert all(event.index > self.index for event in response.events)
                    self.content = applied(self.content, [response])
                    self.index = response.index
            except grpc.RpcError as error:
                assert error.code() in (Code.UNAVAILABLE, Code.CANCELLED, Code.OUT_OF_RANGE)
                if error.code() == Code.OUT_OF_RANGE:
                    self.index = 0


def test_watchers_equal_a_scan_across_a_leader_kill_and_a_repair(tmp_path, connect):
    numbers = random.Random(1)
    stop_writing, stop_watching = threading.Event(), threading.Event()
    written = []

    def write(clients):
        while not stop_writing.wait(0.01):
            client, key = numbers.choice(clients), b"%d" % numbers.randrange(300)
            with contextlib.suppress(grpc.RpcError):
                written.append(client.delete(key) if numbers.random() < 0.3 else client.put(key, numbers.randbytes(8)))

    def await_writes():
        goal = len(written) + 40
        wait_until(lambda: len(written) >= goal, 90, "writes")

    with Group(tmp_path) as group, concurrent.futures.ThreadPoolExecutor(5) as pool, contextlib.ExitStack() as stack:
        stack.callback(stop_watching.set)
        stack.callback(stop_writing.set)
        run("put", "altered", "value", server=group)
        clients = [connect(replica) for replica in group.replicas]
        leader = group.leader()
        # One stays with each member, and one fails over.
        caches = [Cache([client]) for client in clients] + [Cache([connect(leader), *clients])]
        watchers = [pool.submit(cache.run, stop_watching) for cache in caches]
        writer = pool.submit(write, clients)
        wait_until(lambda: all(cache.watches for cache in caches), 60, "the watches")
        await_writes()
        leader.kill()
        await_writes()
        group.rejoin(leader)
        await_writes()

        leader.stop()
        Alteration(tmp_path).alter_value(leader, b"altered")
        group.rejoin(leader)
        await_writes()
        run("verify", "--deep", server=leader, codes=None)
        wait_until(lambda: "a whole copy of the group's state" in leader.log_text(), 90, "the repair", pause=0.1)
        await_writes()
        stop_writing.set()
        writer.result()

        run("put", "last", "write", server=group)
        wait_until(
            lambda: any(each.done() for each in watchers) or all(b"last" in cache.content for cache in caches),
            90,
            "the last event",
        )
        stop_watching.set()
        for watcher in watchers:
            watcher.result()
        content = after_elections(clients[0].scan)[0]
        assert [cache.content for cache in caches] == [content] * 4
        assert caches[leader.number - 1].watches >= 2


def test_a_follower_refuses_a_future_index_and_ends_watches_without_a_quorum(group, connect):
    leader = group.leader()
    follower, other = (replica for replica in group.replicas if replica is not leader)
    client = connect(follower)
    wait_until(lambda: failure(lambda: client.watch(after_index=10**6)) == Code.OUT_OF_RANGE, 60, "the refusal")
    stream = after_elections(client.watch)
    leader.kill()
    other.kill()
    assert failure(lambda: list(stream)) == Code.UNAVAILABLE


def test_the_command_resumes_after_a_restart_but_not_on_other_data(server, connect, tmp_path):
    with BackgroundCommand(tmp_path, "watch", "k", "--progress", server=server) as watch:
        watch.wait_until(watch.lines, "the start")
        client = connect(server)
        expected = [
            {"index": client.put(b"k\n", b"\xff"), "key": "k\n", "value_base64": "/w=="},
            {"index": client.delete(b"k\n"), "key": "k\n", "deleted": True},
        ]
        watch.wait_until(lambda: [line for line in watch.lines() if "key" in line] == expected, "two events")
        freeze(watch.process.pid)
        server.kill()
        server.start()
        run("put", "k2", "meanwhile", server=server)
        watch.process.send_signal(signal.SIGCONT)
        watch.wait_until(lambda: any(line.get("collapsed") and line["key"] == "k2" for line in watch.lines()), "k2")
        server.kill()
        server.data_dir = tmp_path / "empty"
        server.start()
        assert watch.process.wait(60) == 1
        assert "another one" in watch.stderr.read_text()


def test_pull_follows_a_directory_across_failures_and_guards_each_round(group, tmp_path):
    source, copy = tmp_path / "source", tmp_path / "copy"
    source.mkdir()
    numbers = random.Random(1)

    def change(*names):
        for name in names:
            (source / name).write_bytes(numbers.randbytes(20_000))
        return run_json("push", source, "--delete-anyway", server=group)["root"]

    def await_root(pull, root):
        pull.wait_until(lambda: any(line["root"] == root for line in pull.lines()), "a round")
        assert read_tree(copy) == read_tree(source)

    root = change(*"abcdef")
    with BackgroundCommand(tmp_path, "pull", copy, "--follow", "--json", server=group) as pull:
        await_root(pull, root)
        (source / "a").unlink()
        await_root(pull, change("b", "g"))
        group.leader().kill()
        await_root(pull, change("c"))
        pull.process.terminate()
        assert pull.process.wait(60) == -signal.SIGTERM
    root = change("d")
    with BackgroundCommand(tmp_path, "pull", copy, "--follow", "--json", server=group) as pull:
        await_root(pull, root)
        assert pull.lines()[0]["entries_changed"] == 1
        before = read_tree(copy)
        for name in "bcdef":
            (source / name).unlink()
        change()
        assert pull.process.wait(60) == 5
        assert read_tree(copy) == before


def test_pull_follows_a_file_past_the_history_until_the_keyspace_is_dropped(tmp_path):
    copy = tmp_path / "copy.ndjson"
    with Server(tmp_path / "data", "--watch-history", "0") as server:
        for arguments in (["-"], [copy, "--dry-run"], [copy, "--at", 1]):
            run("pull", *arguments, "--follow", server=server, codes=(64,))
        run("put", "a", "1", server=server)
        with BackgroundCommand(tmp_path, "pull", copy, "--follow", "--json", server=server) as pull:
            pull.wait_until(pull.lines, "the first round")
            freeze(pull.process.pid)
            server.kill()
            server.start()
            run("put", "b", "2", server=server)
            pull.process.send_signal(signal.SIGCONT)
            pull.wait_until(lambda: pull.lines()[-1]["entries_total"] == 2, "another round")
            assert status(server)["counters"]["watches_out_of_range"] == 1
            run("drop", "default", "--yes", server=server)
            assert pull.process.wait(60) == 1
    assert [json.loads(line)["key"] for line in copy.read_text().splitlines()] == ["a", "b"]
