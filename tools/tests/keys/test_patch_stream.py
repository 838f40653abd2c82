"""A peer with a stock gRPC client keeps one stream open for many patches, as streamdiff.proto describes."""

import contextlib
import itertools
import queue
import random
import secrets
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from idle_processes import wait_until_idle
from member_patches import lead
from memory import MIB
from stock_files import module
from streamdiff_tools import Server, keyspace, rss_anon, run, wait_until
from sync_client import Counters, chunk, put_if_absent, root_of, varint

pytestmark = pytest.mark.usefixtures("all_stubs")

# grpcio would otherwise wait before it connects again, and buffer megabytes of responses.
OPTIONS = [("grpc.use_local_subchannel_pool", 1), ("grpc.http2.bdp_probe", 0)]


def operation(key, value):
    """A value of None deletes."""
    if value is None:
        return b"\x02" + varint(len(key)) + key + b"\x00"
    return b"\x01" + varint(len(key)) + key + b"\x00" + varint(len(value)) + value


def changed(content, changes):
    return {key: value for key, value in (content | changes).items() if value is not None}


def random_changes(generator):
    keys = [b"key/%d" % generator.randrange(300) for _ in range(generator.choice([0, 1, 1, 3, 40]))]
    return {key: generator.randbytes(generator.randrange(200)) if generator.random() < 0.8 else None for key in keys}


class Peer:
    def __init__(self, channel, **hello):
        self.sync = module("streamdiff_pb2")
        self.requests = queue.SimpleQueue()
        stub = module("streamdiff_pb2_grpc").StreamDiffStub(channel)
        self.call = stub.Sync(iter(self.requests.get, None), timeout=300, metadata=[("streamdiff-relay", "yes")])
        hello = {"role": self.sync.SENDER, "version": 1, "session": secrets.token_bytes(16)} | hello
        self.requests.put(self.sync.StreamDiffRequest(hello=self.sync.Hello(**hello)))
        self.server = next(self.call).hello
        self.ordinal, self.sequence = self.server.last_ordinal, 0
        self.results = (each.seal_result for each in self.call if each.HasField("seal_result"))

    def send(self, operations, is_last=True):
        self.sequence += 1
        self.requests.put(chunk(self.sync, self.sequence, b"".join(operations), self.ordinal + 1, is_last))
        self.ordinal += len(operations)

    def change(self, changes):
        self.send(list(itertools.starmap(operation, changes.items())))

    def finish(self):
        """Closes this side, and returns the results that have not been read."""
        self.requests.put(None)
        return list(self.results)


@contextlib.contextmanager
def peer_of(server, **hello):
    with grpc.insecure_channel(server.address, OPTIONS) as channel:
        peer = Peer(channel, **hello)
        try:
            yield peer
        finally:
            peer.requests.put(None)


def test_each_patch_is_answered_with_its_own_root(group):
    generator = random.Random(1)
    patches = [{}, *(random_changes(generator) for _ in range(400))]
    with peer_of(group.followers()[0]) as peer:
        assert peer.server.seals_in_flight >= len(patches)
        for changes in patches:
            if generator.random() < 0.1 and changes:
                peer.send(list(itertools.starmap(operation, changes.items())), is_last=False)
                peer.send([])
            else:
                peer.change(changes)
        results = peer.finish()
    contents = list(itertools.accumulate(patches, changed))
    assert [(each.root, each.entries) for each in results] == [(root_of(each), len(each)) for each in contents]
    assert [each.index for each in results] == sorted(each.index for each in results)
    assert group.agreed()[0]["root"] == results[-1].root.hex()


def test_a_root_includes_the_patches_of_other_peers(server):
    def stream(seed):
        generator = random.Random(seed)
        patches = [random_changes(generator) for _ in range(150)]
        results = []
        with peer_of(server) as peer:
            for number, changes in enumerate(patches):
                # Such a patch is never split.
                patches[number] = dict(itertools.islice(changes.items(), 10))
                peer.change(patches[number])
                if number >= 8:
                    results.append(next(peer.results))
            return list(zip(results + peer.finish(), patches, strict=True))

    with ThreadPoolExecutor() as pool:
        answered = list(itertools.chain(*pool.map(stream, range(3))))
    content = {}
    for result, changes in sorted(answered, key=lambda each: each[0].index):
        content = changed(content, changes)
        assert result.root == root_of(content)


def test_a_root_follows_conflicts_and_single_writes(server):
    with peer_of(server) as peer:
        peer.send([put_if_absent(b"a", b"1")])
        peer.send([put_if_absent(b"a", b"2"), put_if_absent(b"b", b"2")])
        first, second = next(peer.results), next(peer.results)
        assert (first.conflicts, second.conflicts, second.root) == (0, 1, root_of({b"a": b"1", b"b": b"2"}))
        run("put", "c", "3", "--ttl", "1h", server=server)
        run("delete", "a", server=server)
        peer.change({b"d": b"4"})
        assert next(peer.results).root == root_of({b"b": b"2", b"c": b"3", b"d": b"4"})


def test_a_sender_with_a_root_has_no_limit_of_patches_either(server):
    content = {b"%d" % number: b"v" for number in range(10)}
    with peer_of(server, root=root_of(content)) as peer:
        assert peer.server.seals_in_flight == 1
        for key, value in content.items():
            peer.change({key: value})
        assert [each.equal for each in peer.finish()] == [False] * 9 + [True]


@pytest.mark.parametrize("fault", ["kill", "transfer"])
def test_no_patch_is_lost_or_applied_twice_when_the_leader_changes(group, fault):
    """Each operation expects the value that an earlier one has left, so a gap or a repetition would be a conflict."""
    size, total = 3, 3000
    source = Counters(total, counters=7)
    session = secrets.token_bytes(16)
    answered = 0
    # The first two calls lose their leader with 64 patches in flight, and within a patch.
    for number, end in enumerate([total // 3, total // 3 * 2, total]):
        leader = group.leader()
        with peer_of(leader, session=session, resumes=number > 0) as peer:
            applied = peer.server.last_ordinal
            assert applied >= answered and peer.server.root == root_of(Counters(applied, 7).content())
            ends = range(applied // size * size + size, end + 1, size)
            expected = iter(ends)

            def check(result, expected=expected):
                ordinal = next(expected)
                assert (result.root, result.conflicts) == (root_of(Counters(ordinal, 7).content()), 0)
                return ordinal

            for count, last in enumerate(ends):
                peer.send([source.operation(each) for each in range(peer.ordinal + 1, last + 1)])
                if count >= 64:
                    answered = check(next(peer.results))
            if end == total:
                assert max(map(check, peer.finish())) == total
                break
            peer.send([source.operation(peer.ordinal + 1)], is_last=False)
            if fault == "kill":
                leader.kill()
            else:
                lead(group, group.followers()[0])
                peer.send([source.operation(peer.ordinal + 1)], is_last=False)
            with pytest.raises(grpc.RpcError) as failure:
                for result in peer.results:
                    answered = check(result)
            is_redirect = "streamdiff-leader" in dict(failure.value.trailing_metadata() or ())
            assert failure.value.code().name == ("FAILED_PRECONDITION" if is_redirect else "UNAVAILABLE")
        if fault == "kill":
            group.leader()
            group.rejoin(leader)
    assert group.agreed()[0]["root"] == root_of(source.content()).hex()


def test_a_peer_that_reads_no_results_is_stopped_until_it_does(server):
    count = 30_000
    with peer_of(server) as peer:
        for number in range(count):
            peer.change({b"%d" % number: b""})
        wait_until(lambda: keyspace(server)["entries"] > 0, 60, "the first patch")
        wait_until_idle(server.pid)
        assert keyspace(server)["entries"] < count
        assert [each.entries for each in peer.finish()] == list(range(1, count + 1))


@pytest.mark.alone
def test_memory_stays_flat_over_100_000_patches(tmp_path):
    memory = []
    with Server(tmp_path / "data", "--watch-history", "1MiB") as server, peer_of(server) as peer:
        for number in range(1, 100_001):
            peer.change({b"key": b"%d" % number})
            if number > 512:
                next(peer.results)
            if number % 10_000 == 0:
                # This empties the state's write buffer, which has a limit of its own.
                run("compact", server=server)
                memory.append(rss_anon(server.pid))
        assert peer.finish()[-1].root == root_of({b"key": b"100000"})
    assert min(memory[-2:]) - max(memory[:2]) < 16 * MIB, [each // MIB for each in memory]
