"""OpenTelemetry traces, as a receiver on the official OTLP stubs sees them."""

import socket
import time

import pytest
from grpc import StatusCode

from certificates import Authority
from group_client import GroupClient
from otlp_collector import Collector, Refusal
from replica_group import Group
from shared_server import own_keyspace
from streamdiff_tools import Server, free_port, ndjson, run, run_json, status, wait_until

PUT, SYNC = "streamdiff.v1.KeyValue/Put", "streamdiff.v1.StreamDiff/Sync"
TRACE, PARENT = "5d1e7a90c3b24f68a1d04e9b7c26f385", "00c4e19a7b3d5f62"
both_protocols = pytest.mark.parametrize("protocol", ["grpc", "http/protobuf"])

server = own_keyspace


@pytest.fixture
def collector():
    with Collector() as running:
        yield running


@pytest.fixture
def export(monkeypatch):
    """Sets variables for the servers and commands that follow."""

    def set_all(variables, **more):
        for name, value in (variables | more).items():
            monkeypatch.setenv(name, str(value))

    return set_all


def ancestry(collector, span):
    """The names from the oldest received ancestor down to the span."""
    parents = [each for each in collector.spans if (each.trace, each.id) == (span.trace, span.parent)]
    return (ancestry(collector, parents[0]) if parents else []) + [span.name]


def await_path(collector, path, index):
    """Waits until all three members have a span for a log entry at the end of this path, and returns those."""

    def found():
        spans = [span for span in collector.named(path[-1]) if span.attributes["raft.index"] == index]
        return [span for span in spans if ancestry(collector, span) == path]

    wait_until(lambda: sorted(span.attributes["streamdiff.node"] for span in found()) == [1, 2, 3], 30, path, 0.05)
    return found()


@pytest.mark.main_rows("grpc")
@both_protocols
def test_one_trace_reaches_from_the_client_to_every_member(tmp_path, collector, export, protocol):
    export(collector.environment(protocol), OTEL_RESOURCE_ATTRIBUTES="site=a%2Cb", OTEL_EXPORTER_OTLP_HEADERS="K=a%20b")
    began = time.time_ns()
    with Group(tmp_path) as group:
        group.leader()
        index = run_json("put", "secret-key", "secret-value", server=group)["index"]
        for last in ("raft.append", "state.apply"):
            await_path(collector, ["streamdiff put", PUT, PUT, "raft.commit", last], index)

        ndjson(tmp_path / "lines.ndjson", 3000)
        run("push", tmp_path / "lines.ndjson", "--keyspace", "pushed", server=group)

        def batches():
            return [s for s in collector.named("raft.commit") if s.attributes.get("streamdiff.keyspace") == "pushed"]

        wait_until(lambda: sum(span.attributes["raft.bytes"] for span in batches()) > 3000 * 80, 30, "all batches")
        path = ["streamdiff push", SYNC, SYNC, "raft.commit", "state.apply"]
        await_path(collector, path, batches()[-1].attributes["raft.index"])

    [root] = collector.named("streamdiff put")
    assert (root.parent, root.attributes["service.name"], root.attributes["site"]) == ("", "streamdiff-cli", "a,b")
    for method in (PUT, SYNC):
        succeeded = [span.message for span in collector.named(method) if not span.message.status.code]
        assert {span.kind for span in succeeded} == {root.message.SPAN_KIND_CLIENT, root.message.SPAN_KIND_SERVER}
    assert collector.headers["k"] == "a b"
    assert {span.resource["host.name"] for span in collector.spans} == {socket.gethostname()}
    assert "streamdiff.node" not in root.resource
    for span in collector.named("state.apply"):
        assert span.resource["streamdiff.node"] == span.attributes["streamdiff.node"]
    for span in collector.spans:
        assert began < span.message.start_time_unix_nano <= span.message.end_time_unix_nano < time.time_ns()
        assert b"secret" not in span.message.SerializeToString()
    log = b"".join(path.read_bytes() for path in tmp_path.glob("node-1/wal/log-*"))
    assert b"secret-value" in log and bytes.fromhex(root.trace) not in log and root.trace.encode() not in log


def test_a_forwarded_call_continues_the_trace_of_a_stock_client(tmp_path, collector, export, modules):
    export(collector.environment())
    with Group(tmp_path) as group:
        follower = group.followers()[0]
        run("put", "first", "v", server=group)
        group.agreed()
        client = GroupClient([follower], modules)
        client.metadata = [("traceparent", f"00-{TRACE}-{PARENT}-03"), ("tracestate", "vendor=1")]
        index = client.put(b"k", b"v", timeout=30).index
        spans = await_path(collector, [PUT, PUT, PUT, "raft.commit", "state.apply"], index)
    assert {span.trace for span in spans} == {TRACE}
    assert PARENT in {span.parent for span in collector.named(PUT, TRACE)}
    assert {span.message.trace_state for span in collector.named(PUT, TRACE)} == {"vendor=1"}


@pytest.mark.quick
def test_the_caller_decides_on_sampling_and_a_stop_flushes(tmp_path, collector, modules):
    environment = collector.environment() | {"OTEL_BSP_SCHEDULE_DELAY": "600000"}
    with Server(tmp_path / "data", environment=environment) as server:
        client = GroupClient([server], modules)
        for header in (f"00-{TRACE}-{PARENT}-00", f"00-{TRACE}-{'0' * 16}-01", "nonsense"):
            client.metadata = [("traceparent", header)]
            client.put(b"k", b"v", timeout=30)
        assert server.stop() == 0
    assert [span.parent for span in collector.named(PUT)] == ["", ""]
    assert TRACE not in {span.trace for span in collector.spans}


def test_a_failed_command_is_an_error_in_the_trace_of_its_script(server, collector, export):
    export(collector.environment(), TRACEPARENT=f"00-{TRACE}-{PARENT}-01", OTEL_SERVICE_NAME="deploy")
    run("get", "absent", server=server, codes=(1,))
    [span] = collector.named("streamdiff get", TRACE)
    assert (span.parent, span.attributes["service.name"]) == (PARENT, "deploy")
    assert (span.message.status.code, span.message.status.message) == (2, "exit code 1")


@both_protocols
def test_an_https_collector_is_verified(tmp_path, server, export, protocol):
    authority = Authority(tmp_path / "ca")
    client = authority.client("exporter")
    export({}, OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE=client.certificate, OTEL_EXPORTER_OTLP_CLIENT_KEY=client.key)
    with Collector(authority.node()) as collector:
        export(collector.environment(protocol), OTEL_EXPORTER_OTLP_CERTIFICATE=Authority(tmp_path / "other").ca)
        assert "dropping spans" in run("put", "k", "v", server=server).stderr
        assert not collector.spans
        export({}, OTEL_EXPORTER_OTLP_CERTIFICATE=authority.ca)
        assert run("put", "k", "v", server=server).stderr == ""
        assert collector.named("streamdiff put")


@pytest.mark.main_rows("absent-grpc", "silent-http/protobuf", "rejecting-grpc")
@both_protocols
@pytest.mark.parametrize("fault", ["absent", "silent", "rejecting"])
def test_a_bad_collector_costs_only_counted_spans(tmp_path, collector, modules, protocol, fault):
    collector.rejects = True
    with socket.create_server(("127.0.0.1", 0)) as silent:
        if fault != "rejecting":
            collector.ports[protocol] = free_port() if fault == "absent" else silent.getsockname()[1]
        environment = collector.environment(protocol) | {
            "OTEL_BSP_MAX_QUEUE_SIZE": "8",
            "OTEL_EXPORTER_OTLP_TIMEOUT": "200" if fault == "silent" else "30000",
            "OTEL_TRACES_SAMPLER": "parentbased_always_off",
        }
        with Server(tmp_path / "data", environment=environment) as server:
            client = GroupClient([server], modules)
            client.metadata = [("traceparent", f"00-{TRACE}-{PARENT}-01")]
            for _ in range(20):
                client.put(b"k", b"v", timeout=30)
            # A put has four spans. The queue keeps the first ones while their export is retried.
            dropped = 20 * 4 - (0 if fault == "rejecting" else 8)
            wait_until(lambda: status(server)["counters"]["spans_dropped"] == dropped, 30, "dropped spans", 0.1)
            assert status(server)["counters"]["spans_exported"] == 0
            if fault != "rejecting":
                wait_until(lambda: "dropping spans" in server.log_text(), 30, "the warning")
            assert server.log_text().count("dropping spans") == (fault != "rejecting")


@both_protocols
def test_a_temporary_refusal_is_retried_after_the_collectors_delay(tmp_path, collector, protocol):
    collector.refusals = [Refusal(503, StatusCode.UNAVAILABLE), Refusal(429, StatusCode.RESOURCE_EXHAUSTED, delay=1)]
    with Server(tmp_path / "data", environment=collector.environment(protocol)) as server:
        run("put", "k", "v", server=server)
        wait_until(lambda: collector.named(PUT) and collector.named("state.apply"), 30, "the spans")
        assert status(server)["counters"]["spans_dropped"] == 0
    assert collector.attempts[2] - collector.attempts[1] >= 1
    assert len({span.id for span in collector.spans}) == len(collector.spans)


@pytest.mark.main_rows("refusal0-2-grpc", "refusal0-2-http/protobuf", "refusal1-1-http/protobuf", "refusal2-1-grpc")
@both_protocols
@pytest.mark.parametrize(
    ("refusal", "attempts"),
    [
        (Refusal(502, StatusCode.ABORTED), 2),
        (Refusal(400, StatusCode.INVALID_ARGUMENT, delay=0), 1),
        (Refusal(500, StatusCode.RESOURCE_EXHAUSTED), 1),
    ],
)
def test_a_command_retries_only_what_the_specification_allows(server, collector, export, protocol, refusal, attempts):
    collector.refusals = [refusal]
    export(collector.environment(protocol), OTEL_BSP_SCHEDULE_DELAY=600000)
    assert "dropping spans" in run("put", "k", "v", server=server).stderr
    assert (len(collector.attempts), len(collector.named("streamdiff put"))) == (attempts, attempts - 1)


def test_a_redirect_is_not_an_error(tmp_path, collector, export):
    export(collector.environment())
    ndjson(tmp_path / "lines.ndjson", 10)
    with Group(tmp_path) as group:
        follower = group.followers()[0]
        run("put", "first", "v", server=group)
        group.agreed()
        run("push", tmp_path / "lines.ndjson", "--keyspace", "pushed", server=follower)

        def redirects():
            code = StatusCode.FAILED_PRECONDITION.value[0]
            return [span.message for span in collector.named(SYNC) if span.attributes["rpc.grpc.status_code"] == code]

        wait_until(lambda: len({span.kind for span in redirects()}) == 2, 30, "the redirect at both ends")
    assert [span.status.code for span in redirects()] == [0] * len(redirects())


def test_an_invalid_variable_is_named_and_stops_nothing(server, collector, export):
    export(collector.environment(), OTEL_EXPORTER_OTLP_PROTOCOL="http/json")
    assert "OTEL_EXPORTER_OTLP_PROTOCOL=http/json: expected grpc" in run("put", "k", "v", server=server).stderr
    assert not collector.spans
