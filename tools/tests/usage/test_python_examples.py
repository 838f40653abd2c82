"""The clients in Protos/examples, and the session with which streamdiff.proto begins."""

import contextlib
import json
import os
import queue
import random
import re
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest
from google.protobuf import text_format

import sync_client
from certificates import Authority
from initialized_server import InitializedServer
from member_patches import lead
from stock_files import module
from streamdiff_tools import ROOT, Server, free_port, keyspace, run, run_json

pytestmark = pytest.mark.usefixtures("all_stubs")

PROTOS = ROOT / "Protos"
SMALL = {"apple": "1", "pear": "2", "plum": "3"}
EMPTY_ROOT = sync_client.root_of({})


class Examples:
    """Runs the programs as a user does: with the generated stubs, and nothing from tools/."""

    def __init__(self, work):
        self.work = work
        self.saved = work / "saved.json"

    def _invocation(self, name, arguments):
        stubs = Path(module("files_pb2").__file__).parents[2]
        command = [sys.executable, "-B", PROTOS / "examples" / name, *map(str, arguments)]
        return {"args": command, "cwd": self.work, "env": os.environ | {"PYTHONPATH": str(stubs)}, "text": True}

    @contextlib.contextmanager
    def following(self, address):
        """Yields the process of `stream_delta.py --follow`."""
        invocation = self._invocation("stream_delta.py", ["--follow", "default", "--server", address])
        with subprocess.Popen(**invocation, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            try:
                yield process
            finally:
                process.kill()

    def follow(self, address, lines, code=0):
        return self.run("stream_delta.py", "--follow", "default", "--server", address, stdin=lines, code=code)

    def run(self, name, *arguments, stdin=None, code=0):
        done = subprocess.run(**self._invocation(name, arguments), input=stdin, capture_output=True, timeout=300)
        assert done.returncode == code and "Traceback" not in done.stderr, done.stdout + done.stderr
        return done.stderr if code else done.stdout

    def stream(self, address, old, new, *flags, code=0):
        (self.work / "old.json").write_text(json.dumps(old))
        (self.work / "new.json").write_text(json.dumps(new))
        return self.run("stream_delta.py", "old.json", "new.json", "default", "--server", address, *flags, code=code)

    def pull(self, address, *flags):
        self.run("pull_snapshot.py", "default", self.saved, "--server", address, *flags)
        return json.loads(self.saved.read_text())

    def refused_pull(self, address, *flags):
        message = self.run("pull_snapshot.py", "default", self.saved, "--server", address, *flags, code=1)
        assert not self.saved.exists()
        return message


@pytest.fixture
def examples(tmp_path):
    return Examples(tmp_path)


def sync_method(channel):
    return module("streamdiff_pb2_grpc").StreamDiffStub(channel).Sync


@contextlib.contextmanager
def serving(sync):
    """Yields the address of a server whose Sync method is this function, and whose logs have no versions."""
    with ThreadPoolExecutor(1) as pool:
        mock = grpc.server(pool)
        servicer = module("streamdiff_pb2_grpc").StreamDiffServicer()
        servicer.Sync = lambda requests, _: sync(requests)
        module("streamdiff_pb2_grpc").add_StreamDiffServicer_to_server(servicer, mock)
        log = grpc.unary_unary_rpc_method_handler(lambda *_: b"")
        mock.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("streamdiff.v1.Versions", {"Log": log})])
        port = mock.add_insecure_port("127.0.0.1:0")
        mock.start()
        try:
            yield f"127.0.0.1:{port}"
        finally:
            mock.stop(None).wait()


@contextlib.contextmanager
def tapped(server, tap):
    """Yields the address of a proxy that lets `tap` see and change each message of both directions."""

    def passing(messages):
        for message in messages:
            tap(message)
            yield message

    with grpc.insecure_channel(server.address) as channel:
        with serving(lambda requests: passing(sync_method(channel)(passing(requests)))) as address:
            yield address


def test_the_shortest_session_is_valid_as_the_proto_prints_it(server):
    opening = (PROTOS / "streamdiff/v1/streamdiff.proto").read_text().split("\nsyntax")[0]
    texts = [text.replace("//", "") for text in re.findall(r"(?:^// {6}\S.*\n)+", opening, re.MULTILINE)]
    hello, chunk = [text_format.Parse(text, module("streamdiff_pb2").StreamDiffRequest()) for text in texts]
    requests = queue.SimpleQueue()
    with grpc.insecure_channel(server.address) as channel:
        call = sync_method(channel)(iter(requests.get, None), timeout=120)
        answers = (answer for answer in call if answer.WhichOneof("control") not in ("ack", "hint"))
        requests.put(hello)
        assert next(answers).HasField("hello")
        requests.put(chunk)
        seal = next(answers).seal_result
        requests.put(None)
        assert (list(answers), call.code()) == ([], grpc.StatusCode.OK)
    assert run("get", "k", server=server).stdout.strip() == "v"

    vector = json.loads((PROTOS / "test-vectors/session.json").read_text())
    assert sync_client.crc32c(bytes.fromhex(vector.pop("wire_header")) + chunk.diff_patch) == chunk.chunk.wire_crc32c
    assert vector == {
        "key": b"k".hex(),
        "value": b"v".hex(),
        "operation": chunk.diff_patch.hex(),
        "plain_crc32c": f"{chunk.chunk.plain_crc32c:08x}",
        "wire_crc32c": f"{chunk.chunk.wire_crc32c:08x}",
        "entry_digest": sync_client.entry_digest(b"k", b"v").hex(),
        "root": seal.root.hex(),
    }


@pytest.mark.quick
def test_a_delta_holds_only_the_changes(server, examples):
    examples.stream(server.address, {}, SMALL)
    changed = {"apple": "1", "pear": "", "é\udcff": "\0\udc80"}
    printed = examples.stream(server.address, SMALL, changed)
    assert "operations: 3," in printed and keyspace(server)["root"] in printed
    assert examples.pull(server.address) == changed
    assert "nothing to send" in examples.stream(server.address, SMALL, changed)
    examples.stream(server.address, changed, {})
    assert examples.pull(server.address) == {}


def test_a_followed_input_gets_a_root_for_each_line(server, examples):
    printed = examples.follow(
        server.address, '\ufeff{"a": "1", "b": "2"}\r\n\r\n{}\n{"a": null}\n{"b": ""}\n{"c": "3"}'
    )
    both = {b"a": b"1", b"b": b"2"}
    contents = {1: both, 3: both, 4: {b"b": b"2"}, 5: {b"b": b""}, 6: {b"b": b"", b"c": b"3"}}
    assert printed.splitlines() == [f"line {n}: root {sync_client.root_of(each).hex()}" for n, each in contents.items()]
    assert examples.follow(server.address, "") == ""


@pytest.mark.parametrize("line", ["{", "[]", '{"a": 1}', '{"": "v"}'])
def test_a_bad_line_ends_the_input_behind_the_lines_before_it(server, examples, line):
    assert "line 2: " in examples.follow(server.address, f'{{"a": "1"}}\n{line}\n{{"b": "2"}}\n', code=1)
    assert examples.pull(server.address) == {"a": "1"}


def test_a_followed_input_survives_the_loss_of_the_leader(group, examples):
    with examples.following(group.address) as process:
        for start in range(0, 400, 100):
            process.stdin.writelines(
                json.dumps({f"{n}": "v", "last": f"{n}"}) + "\n" for n in range(start, start + 100)
            )
            process.stdin.flush()
            printed = [process.stdout.readline()]
            if start == 100:
                lead(group, successor := group.followers()[0])
            elif start == 200:
                successor.kill()
            printed += [process.stdout.readline() for _ in range(99)]
            assert [line.split(":")[0] for line in printed] == [f"line {start + n + 1}" for n in range(100)]
        process.stdin.close()
        assert process.wait(120) == 0
    content = {b"%d" % number: b"v" for number in range(400)} | {b"last": b"399"}
    assert printed[-1].split()[-1] == keyspace(group.leader())["root"] == sync_client.root_of(content).hex()


def test_a_followed_input_adopts_the_operators_limits(server, examples):
    line = json.dumps({"key": random.Random(1).randbytes(20_000).hex()}) + "\n"
    run("tune", "chunk-max=4KiB", "rate-max=10kB", "codec=none", server=server)
    chunks = []

    def note(message):
        if message.HasField("chunk"):
            chunks.append((time.monotonic(), len(message.diff_patch), message.chunk.codec))

    with tapped(server, note) as address, examples.following(address) as process:
        # The hint arrives before the first result.
        for text in ("{}\n", line):
            start = time.monotonic()
            process.stdin.write(text)
            process.stdin.flush()
            assert "root" in process.stdout.readline()
    times, sizes, codecs = zip(*chunks, strict=True)
    assert max(sizes) == 4096 and set(codecs) == {0}
    # A busy machine can only make this longer.
    assert times[-1] - start >= sum(sizes[:-1]) / 10_000


def test_an_empty_keyspace_differs_from_a_missing_one(server, examples):
    assert "no keyspace default" in examples.refused_pull(server.address)
    examples.stream(server.address, {}, {})
    assert examples.pull(server.address) == {}


def test_a_pull_gets_stable_also_from_a_snapshot(server, examples):
    for value, tag in (("good", "stable"), ("unproven", "canary")):
        run("push", "-", "--atomic", "--tag", tag, stdin=json.dumps({"key": "a", "value": value}), server=server)
    assert examples.pull(server.address) == {"a": "good"}
    index = run_json("snapshot", "create", server=server)["index"]
    run("version", "untag", "stable", "--yes", server=server)
    assert examples.pull(server.address, "--snapshot", index) == {"a": "good"}
    examples.saved.unlink()
    assert "was removed" in examples.refused_pull(server.address)


def test_more_than_the_credit_travels_both_ways_in_the_recommended_chunks(server, examples):
    generator = random.Random(1)
    large = {f"key/{number}": "x" * generator.randrange(400) for number in range(20_000)}
    large |= {f"key/{number}/largest": "y" * (1 << 20) for number in (1, 5)}
    run("tune", "chunk-max=20000", server=server)
    messages = []
    with tapped(server, messages.append) as address:
        examples.stream(address, {}, large)
    recommended = {message.hint.recommended_chunk for message in messages} - {0}
    sizes = [message.chunk.plain_length for message in messages if message.HasField("chunk")]
    assert 20_000 >= max(recommended) and set(sizes[-20:-1]) <= recommended
    assert sum(len(message.diff_patch) for message in messages) < sum(sizes) / 2
    assert examples.pull(server.address) == large


def test_the_sender_waits_for_credit(examples):
    response = module("streamdiff_pb2").StreamDiffResponse
    chunk_bytes, bursts = 64 << 10, []
    # With its key and lengths, each operation fills one chunk.
    content = {str(number): "x" * (chunk_bytes - 7) for number in range(8)}

    def sync(requests):
        arrived = queue.SimpleQueue()
        next(requests)
        threading.Thread(target=lambda: list(map(arrived.put, requests)), daemon=True).start()
        for grant, count in [
            (response(hello={"root": EMPTY_ROOT, "credit": 2 * chunk_bytes}), 2),
            (response(ack={"ordinal": 1}), 1),
            (response(hint={"credit": 5 * chunk_bytes}), 3),
            (response(ack={"ordinal": 6}), 3),
        ]:
            yield grant
            bursts.append([arrived.get(timeout=120).sequence_id for _ in range(count)])
            with contextlib.suppress(queue.Empty):
                bursts[-1].append(arrived.get(timeout=0.3).sequence_id)
                return
        yield response(seal_result={"equal": True})

    with serving(sync) as address:
        examples.stream(address, {}, content)
    assert bursts == [[1, 2], [3], [4, 5, 6], [7, 8, 9]]


def test_a_delta_never_overwrites_another_writer(server, examples):
    examples.stream(server.address, {}, SMALL)
    assert "differs from old.json" in examples.stream(server.address, {}, {"fig": "4"}, code=1)

    def write_first(message):
        if message.HasField("chunk"):
            run("put", "pear", "theirs", server=server)

    with tapped(server, write_first) as address:
        assert "operations skipped: 1" in examples.stream(address, SMALL, SMALL | {"pear": "ours"}, code=1)
    assert examples.pull(server.address) == SMALL | {"pear": "theirs"}


def test_a_saved_snapshot_has_its_own_root(server, examples):
    examples.stream(server.address, {}, SMALL)
    root = keyspace(server)["root"]
    index = run_json("snapshot", "create", server=server)["index"]
    run("delete", "pear", server=server)
    assert f"not {root}" in examples.refused_pull(server.address, "--root", root)
    assert examples.pull(server.address, "--snapshot", index, "--root", root) == SMALL


@pytest.mark.parametrize(("repairs_checksums", "complaint"), [(False, "wire_crc32c"), (True, "have the root")])
def test_a_pull_refuses_altered_data(server, examples, repairs_checksums, complaint):
    def alter(message):
        if message.HasField("chunk"):
            message.diff_patch = message.diff_patch.replace(b"pear", b"peas")
            if repairs_checksums:
                fields = (message.sequence_id, message.diff_patch, message.chunk.first_ordinal, message.is_last_chunk)
                message.chunk.CopyFrom(sync_client.chunk(module("streamdiff_pb2"), *fields).chunk)

    examples.stream(server.address, {}, SMALL)
    with tapped(server, alter) as address:
        assert complaint in examples.refused_pull(address)


def test_a_pull_turns_compression_off_whatever_the_server_is_set_to(server, examples):
    content = {str(number): "text " * 1000 for number in range(50)}
    examples.stream(server.address, {}, content)
    run("tune", "codec=zstd", server=server)
    assert examples.pull(server.address) == content
    # This policy compresses even within one machine.
    run("tune", "codec=", "policy=fixed", server=server)
    assert examples.pull(server.address) == content


def test_a_follower_serves_both(group, examples):
    first, second = group.followers()
    examples.stream(first.address, {}, SMALL)
    assert examples.pull(second.address) == SMALL


def test_tls_files(tmp_path, examples):
    authority = Authority(tmp_path / "certs")
    writer, reader = authority.client("alice", "writer"), authority.client("bob", "reader")
    with Server(tmp_path / "data", *authority.node().flags) as server:
        assert "PERMISSION_DENIED" in examples.stream(server.address, {}, SMALL, *reader.flags, code=1)
        assert "all of --tls-ca" in examples.refused_pull(server.address, "--tls-ca", authority.ca)
        examples.stream(server.address, {}, SMALL, *writer.flags)
        assert examples.pull(server.address, *reader.flags) == SMALL


def test_tokens(tmp_path, examples, monkeypatch):
    token = tmp_path / "token"
    with InitializedServer(tmp_path) as server:
        token.write_text(server.operator[:-20])
        assert "token is damaged" in examples.refused_pull(server.address, "--token-file", token)
        token.write_text(server.operator)
        examples.stream(server.address, {}, SMALL, "--token-file", token)
        monkeypatch.setenv("STREAMDIFF_TOKEN", server.invite("default")["token"])
        assert "entries: 3," in examples.run("pull_snapshot.py", "default", examples.saved)
        closed, silent = free_port(), free_port()
        servers = f"127.0.0.1:{closed},127.0.0.1:{silent},{server.address}"
        monkeypatch.setenv("STREAMDIFF_TOKEN", server.invite("default", "--server", servers)["token"])
        with socket.create_server(("127.0.0.1", silent)):
            assert "entries: 3," in examples.run("pull_snapshot.py", "default", examples.saved)
    assert "UNAVAILABLE" in examples.run("pull_snapshot.py", "default", examples.saved, code=1)


def test_mistakes_get_a_message(server, examples):
    assert "UNAVAILABLE" in examples.refused_pull(f"127.0.0.1:{free_port()}")
    assert "values are strings" in examples.stream(server.address, {}, {"a": 1}, code=1)
    assert "RESOURCE_EXHAUSTED" in examples.stream(server.address, {}, {"a": "x" * (8 << 20)}, code=1)
