"""A stock client cannot put an entry into a directory keyspace that makes its pulls fail."""

import importlib
import random

import grpc
import pytest

from file_trees import read_tree
from local_files import write_tree
from streamdiff_tools import run
from sync_client import chunk, put_if_absent


@pytest.mark.usefixtures("all_stubs")
def test_a_malformed_key_is_refused_with_and_without_versions(server, tmp_path):
    sync, common, service = (
        importlib.import_module(f"streamdiff.v1.{name}")
        for name in ("streamdiff_pb2", "common_pb2", "streamdiff_pb2_grpc")
    )
    source = write_tree(tmp_path / "source", {"index.html": b"hello"})
    for name, flags in (("ordinary", ()), ("versioned", ("--atomic",))):
        run("push", source, "--keyspace", name, *flags, server=server)
        session = random.Random(name).randbytes(16)
        hello = sync.Hello(role=sync.SENDER, version=1, keyspace=name, kind=common.DIRECTORY, session=session)
        if flags:
            hello.publish.enables_versions = True
            hello.root = session * 2
        requests = [sync.StreamDiffRequest(hello=hello), chunk(sync, 1, put_if_absent(b"no-mark", b"x"), 1, True)]
        with grpc.insecure_channel(server.address) as channel, pytest.raises(grpc.RpcError) as refusal:
            list(service.StreamDiffStub(channel).Sync(iter(requests), timeout=60))
        assert refusal.value.code() == grpc.StatusCode.INVALID_ARGUMENT
        assert '"no-mark"' in refusal.value.details() and "streamdiff push" in refusal.value.details()
        run("pull", tmp_path / name, "--keyspace", name, server=server)
        assert read_tree(tmp_path / name) == read_tree(source)
