"""Damage that stops a server is described only to callers who may read the damaged keyspace."""

import base64
import json
import random

import grpc
import pytest

from certificates import Authority
from monitoring import HTTP_FLAGS, fetch
from rotten_bits import flip_in
from snapshots import WHOLE_CHUNKS
from streamdiff_tools import run, status, wait_until


def publish(server, path, value):
    path.write_text(json.dumps({"key": "salary", "value_base64": base64.b64encode(value).decode()}) + "\n")
    run("push", path, "--keyspace", "payroll", "--atomic", "--delete-anyway", *WHOLE_CHUNKS, server=server)


def test_only_readers_of_a_damaged_keyspace_learn_its_name(server, tmp_path, modules):
    old, new = (random.Random(seed).randbytes(200_000) for seed in (1, 2))
    publish(server, tmp_path / "old.ndjson", old)
    server.stop()
    server.start()
    publish(server, tmp_path / "new.ndjson", new)
    run("put", "later", "value", "--keyspace", "shop", server=server)
    server.kill()
    flip_in(server.data_dir, old)

    authority = Authority(tmp_path / "certs")
    insider, outsider = authority.client("insider", "reader"), authority.client("outsider", "reader")
    authority.roles.write_text("writer payroll, shop = insider\nwriter shop = outsider\n")
    server.arguments += (*authority.node().flags, *HTTP_FLAGS)
    server.start()
    server.client_flags = insider.flags
    wait_until(lambda: status(server)["read_only"], 60, "the halt")

    def answers(identity):
        server.client_flags = identity.flags
        commands = [("status",), ("status", "--json"), ("health",), ("put", "k", "v"), ("get", "later")]
        for command in commands:
            scope = ("--keyspace", "shop") if command[0] in ("put", "get") else ()
            done = run(*command, *scope, server=server, codes=None)
            yield done.stdout + done.stderr
        yield fetch(server, "/api/status", tls=identity.context()).text
        messages, service = modules
        with identity.channel(server.address) as channel, pytest.raises(grpc.RpcError) as stream:
            list(service.KeyValueStub(channel).Scan(messages.ScanRequest(keyspace="shop"), timeout=60))
        yield stream.value.details()

    for answer in answers(insider):
        assert "keyspace payroll" in answer
    for answer in answers(outsider):
        assert "damaged" in answer
        assert "payroll" not in answer and b"salary".hex() not in answer
    assert "keyspace payroll" in server.log_text()
