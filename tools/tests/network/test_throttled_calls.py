"""A call that waits for a rate limit is not idle, so the server ends it neither for its slot nor when it drains."""

import random

import grpc
import pytest

from background_command import BackgroundCommand
from local_files import write_tree
from stock_files import module
from streamdiff_tools import Server, observe, run, wait_until


def counter(server, name):
    return observe(server)["counters"][name]


@pytest.mark.main_rows("chunk")
@pytest.mark.parametrize("has_base", [False, True], ids=["chunk", "patch"])
def test_a_throttled_pull_is_not_ended_for_another(tmp_path, has_base):
    content = random.Random(1).randbytes(50_000)
    source, dest = write_tree(tmp_path / "source", {"old": b"old"}), tmp_path / "dest"
    with Server(tmp_path / "data", "--max-transfers", "2", "--chunk-min", "64KiB") as server:
        run("push", source, "--keyspace", "small", server=server)
        if has_base:
            run("push", source, "--atomic", server=server)
            run("pull", dest, server=server)
        run("push", write_tree(source, {"new": content}), "--atomic", server=server)
        # The content is one message, which waits for twice the time after which an idle session loses its slot.
        run("tune", "rate-max=5kB", server=server)
        earlier = counter(server, "requests_ok_pull")
        with BackgroundCommand(tmp_path, "pull", dest, "--json", server=server) as pull:
            pull.wait_until(lambda: counter(server, "send_sessions_waiting"), "a throttled pull")
            run("pull", tmp_path / "other", "--keyspace", "small", server=server)
            if not has_base:
                assert counter(server, "requests_ok_pull") == earlier + 2, "the first pull has lost its slot"
            assert pull.process.wait(90) == 0
            assert pull.lines()[-1]["patches"] == has_base
        assert counter(server, "transfers_queued") == (0 if has_base else 1)
    assert (dest / "new").read_bytes() == content


@pytest.mark.usefixtures("all_stubs")
def test_throttled_reads_finish_while_the_server_drains(tmp_path):
    content = random.Random(2).randbytes(240_000)
    with Server(tmp_path / "data", "--server-rate-max", "128KiB") as server:
        run("push", write_tree(tmp_path / "source", {"file": content}), server=server)
        with grpc.insecure_channel(server.address) as channel:
            request = module("files_pb2").ReadRequest(path=b"file")
            # Each read is one message, and the last has its turn after 9 s.
            reads = [module("files_pb2_grpc").FilesStub(channel).Read(request, timeout=90) for _ in range(6)]
            wait_until(lambda: counter(server, "send_sessions") >= 3, 60, "throttled reads")
            server.process.terminate()
            assert all(b"".join(part.data for part in read) == content for read in reads)
        assert server.process.wait(60) == 0
