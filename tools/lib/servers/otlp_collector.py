"""An OTLP trace receiver for gRPC and HTTP, built on the official stubs."""

import dataclasses
import http.server
import ssl
import threading
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
from google.protobuf import any_pb2, duration_pb2
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2 as messages
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2_grpc as service

from certificates import Identity


@dataclasses.dataclass
class Span:
    name: str
    trace: str
    id: str
    parent: str
    # Those of the span and of its resource.
    attributes: dict[str, Any]
    message: Any
    resource: dict[str, Any]


@dataclasses.dataclass
class Refusal:
    """The answer to one export, for each protocol. `delay` is in seconds."""

    http: int
    code: grpc.StatusCode
    delay: int | None = None

    def trailers(self) -> list[tuple[str, bytes]]:
        """A google.rpc.Status with a RetryInfo. The stubs do not include these two messages."""
        if self.delay is None:
            return []
        delay = duration_pb2.Duration(seconds=self.delay).SerializeToString()
        name = "type.googleapis.com/google.rpc.RetryInfo"
        detail = any_pb2.Any(type_url=name, value=bytes([0x0A, len(delay)]) + delay).SerializeToString()
        return [("grpc-status-details-bin", bytes([0x08, self.code.value[0], 0x1A, len(detail)]) + detail)]


def values(attributes: Iterable[Any]) -> dict[str, Any]:
    return {each.key: getattr(each.value, each.value.WhichOneof("value")) for each in attributes}


class Collector(service.TraceServiceServicer):
    """Listens on two loopback ports inside a `with` block. With `identity`, both require mutual TLS."""

    def __init__(self, identity: Identity | None = None) -> None:
        self.spans: list[Span] = []
        self.headers: dict[str, str] = {}
        self.rejects = False
        # The answers to the next exports, and the times at which exports arrived.
        self.refusals: list[Refusal] = []
        self.attempts: list[float] = []
        self.scheme = "https" if identity else "http"
        self.grpc = grpc.server(ThreadPoolExecutor(2))
        service.add_TraceServiceServicer_to_server(self, self.grpc)
        self.http = http.server.ThreadingHTTPServer(("127.0.0.1", 0), self._handler())
        if identity:
            pair = (identity.key.read_bytes(), identity.certificate.read_bytes())
            credentials = grpc.ssl_server_credentials([pair], identity.ca.read_bytes(), require_client_auth=True)
            port = self.grpc.add_secure_port("127.0.0.1:0", credentials)
            context = identity.context(server_side=True)
            context.set_alpn_protocols(["http/1.1"])
            context.verify_mode = ssl.CERT_REQUIRED
            self.http.socket = context.wrap_socket(self.http.socket, server_side=True)
        else:
            port = self.grpc.add_insecure_port("127.0.0.1:0")
        self.ports = {"grpc": port, "http/protobuf": self.http.server_port}

    def __enter__(self) -> "Collector":
        self.grpc.start()
        threading.Thread(target=self.http.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.grpc.stop(0).wait()
        self.http.shutdown()
        self.http.server_close()

    def environment(self, protocol: str = "grpc") -> dict[str, str]:
        return {
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"{self.scheme}://127.0.0.1:{self.ports[protocol]}",
            "OTEL_EXPORTER_OTLP_PROTOCOL": protocol,
            "OTEL_BSP_SCHEDULE_DELAY": "50",
        }

    def named(self, name: str, trace: str | None = None) -> list[Span]:
        return [span for span in self.spans if span.name == name and trace in (None, span.trace)]

    def Export(self, request: Any, context: Any) -> Any:
        if refusal := self._next_refusal():
            context.set_trailing_metadata(refusal.trailers())
            context.abort(refusal.code, "refused")
        return self._receive(request, context.invocation_metadata())

    def _next_refusal(self) -> Refusal | None:
        self.attempts.append(time.monotonic())
        return self.refusals.pop(0) if self.refusals else None

    def _receive(self, request: Any, headers: Iterable[tuple[str, str]]) -> Any:
        self.headers = dict(headers)
        response = messages.ExportTraceServiceResponse()
        for group in request.resource_spans:
            for span in (span for scope in group.scope_spans for span in scope.spans):
                if self.rejects:
                    response.partial_success.rejected_spans += 1
                    continue
                ids = (span.trace_id.hex(), span.span_id.hex(), span.parent_span_id.hex())
                resource = values(group.resource.attributes)
                self.spans.append(Span(span.name, *ids, resource | values(span.attributes), span, resource))
        return response

    def _handler(self) -> type[http.server.BaseHTTPRequestHandler]:
        receive, next_refusal = self._receive, self._next_refusal

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                if (self.path, self.headers["content-type"]) != ("/v1/traces", "application/x-protobuf"):
                    return self.send_error(404)
                if refusal := next_refusal():
                    self.send_response_only(refusal.http)
                    if refusal.delay is not None:
                        self.send_header("retry-after", str(refusal.delay))
                    self.send_header("content-length", "0")
                    return self.end_headers()
                response = receive(messages.ExportTraceServiceRequest.FromString(body), self.headers.items())
                self.send_response_only(200)
                self.send_header("content-length", str(response.ByteSize()))
                self.end_headers()
                self.wfile.write(response.SerializeToString())

        return Handler
