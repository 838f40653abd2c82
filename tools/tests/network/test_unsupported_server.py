"""A server that lacks a method, or that would ignore a part of a request, gets one general error and no data."""

import grpc
import pytest

from local_files import write_tree
from stock_files import module
from streamdiff_tools import run, run_json
from test_versions import grpc_server

pytestmark = pytest.mark.usefixtures("all_stubs")

GENERAL_ERROR = "the server needs StreamDiff 0.10.0 or later: upgrade it"


def refused(*command, server):
    assert GENERAL_ERROR in run(*command, server=server, codes=(5,)).stderr


class Editor(grpc.GenericRpcHandler):
    """Forwards all calls. `edit` changes the responses of one method."""

    def __init__(self, channel, method, response_type, edit):
        self.channel, self.method, self.response_type, self.edit = channel, method, response_type, edit

    def service(self, call):
        def forward(requests, context):
            metadata = [(name, value) for name, value in call.invocation_metadata if name.startswith("streamdiff")]
            responses = self.channel.stream_stream(call.method)(requests, metadata=metadata)
            context.add_callback(responses.cancel)
            try:
                for data in responses:
                    yield self.edited(data) if data and call.method.endswith(self.method) else data
            except grpc.RpcError as error:
                context.set_trailing_metadata(error.trailing_metadata())
                context.abort(error.code(), error.details())

        return grpc.stream_stream_rpc_method_handler(forward)

    def edited(self, data):
        response = self.response_type.FromString(data)
        self.edit(response)
        return response.SerializeToString()


def test_a_server_that_would_ignore_a_deadline_or_a_condition_gets_no_write():
    messages = module("keyvalue_pb2")
    written = []

    def put(request, _):
        written.append(messages.PutRequest.FromString(request).key)
        return messages.PutResponse(index=1).SerializeToString()

    def expire(request, _):
        written.append(messages.ExpireRequest.FromString(request).key)
        return b""

    handlers = {"Put": put, "Expire": expire}
    handlers = {name: grpc.unary_unary_rpc_method_handler(handler) for name, handler in handlers.items()}
    with grpc_server([grpc.method_handlers_generic_handler("streamdiff.v1.KeyValue", handlers)]) as old:
        run("put", "lasting", "v", server=old)
        refused("put", "expiring", "v", "--ttl=1h", server=old)
        refused("expire", "lock", "1h", "--if-value", "mine", server=old)
    assert written == [b"lasting"]


@pytest.mark.parametrize("command", ["status", "watch", "compact", "snapshot list", "rollout status", "ls"])
def test_every_missing_method_gives_the_same_error(command):
    with grpc_server([]) as old:
        refused(*command.split(), server=old)


def test_a_session_ends_at_the_hello_of_an_unsupported_server(server, tmp_path):
    def remove_capability(response):
        if response.HasField("hello"):
            response.hello.takes_paths = False

    first = write_tree(tmp_path / "first", {"a/file": b"one", "b/file": b"two"})
    second = write_tree(tmp_path / "second", {"a/file": b"three", "b/file": b"two"})
    run("push", first, server=server)
    response_type = module("streamdiff_pb2").StreamDiffResponse
    with grpc.insecure_channel(server.address) as channel:
        with grpc_server([Editor(channel, "/Sync", response_type, remove_capability)]) as old:
            refused("push", second, server=old)
            refused("pull", tmp_path / "copy", "--path", "a", server=old)
    run("verify", first, server=server)
    assert not (tmp_path / "copy").exists()


def test_a_follower_stops_if_the_watch_ignores_its_tag(server, tmp_path):
    run("push", write_tree(tmp_path / "site", {"index": b"one"}), "--atomic", "--tag", "stable", server=server)
    response_type = module("keyvalue_pb2").WatchResponse
    with grpc.insecure_channel(server.address) as channel:
        editor = Editor(channel, "/Watch", response_type, lambda response: response.ClearField("tagged"))
        with grpc_server([editor]) as old:
            refused("pull", tmp_path / "copy", "--follow", "--at", "stable", server=old)


def test_a_server_that_lists_no_alarms_is_not_called_healthy(server):
    response_type = module("group_pb2").StatusResponse
    with grpc.insecure_channel(server.address) as channel:
        editor = Editor(channel, "/Status", response_type, lambda response: response.ClearField("tables"))
        with grpc_server([editor]) as old:
            health = run_json("status", server=old)["health"]
    assert health["level"] == "unknown" and GENERAL_ERROR in health["summary"]
