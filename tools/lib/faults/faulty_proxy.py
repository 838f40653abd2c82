"""An HTTP proxy for one loopback server. It loses, cuts or refuses chosen requests, or kills the client at one."""

import contextlib
import dataclasses
import email.message
import http.client
import http.server
import os
import subprocess
import threading
from collections.abc import Callable, Mapping
from typing import Any, Literal, Self
from urllib.parse import parse_qsl

from streamdiff_tools import BINARY


@dataclasses.dataclass(frozen=True)
class Request:
    number: int  # from 1, since the last call of `arm`
    method: str
    path: str
    headers: email.message.Message
    size: int
    client_port: int
    form: Mapping[str, str] = dataclasses.field(default_factory=dict)  # the fields of a POST

    @property
    def is_conditional_put(self) -> bool:
        return self.method == "PUT" and ("If-Match" in self.headers or "If-None-Match" in self.headers)


@dataclasses.dataclass(frozen=True)
class Reply:
    """A response of the proxy's own. The server does not see the request."""

    status: int
    body: bytes = b""
    headers: Mapping[str, str] = dataclasses.field(default_factory=dict)


def s3_error(status: int, code: str, message: str = "injected") -> Reply:
    return Reply(status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode())


def web_page(status: int = 200) -> Reply:
    """What a firewall or a captive portal sends. As a static file, it has a tag."""
    page = b"<!DOCTYPE html>\n<html><body>The requested URL was rejected.</body></html>\n"
    return Reply(status, page, {"Content-Type": "text/html", "ETag": '"65f1c2aa-4a"'})


THROTTLE = s3_error(503, "SlowDown")
ARCHIVED = s3_error(403, "InvalidObjectState", "The operation is not valid for the object's storage class")
B2_DOWNLOAD_CAP = s3_error(
    403, "AccessDenied", "Cannot download file, download bandwidth or transaction (Class B) cap exceeded."
)
B2_STORAGE_CAP = s3_error(403, "AccessDenied", "Cannot upload files, storage cap exceeded.")

Fault = Literal["lose request", "lose reply", "cut reply"] | Reply
# A rule may block, to hold a request back.
Rule = Callable[[Request], Fault | None]
# Changes the response to a request that the server has handled.
Rewrite = Callable[[Request, Reply], Reply]


def like_ceph(request: Request) -> Fault | None:
    """Ceph RGW and DigitalOcean Spaces send a tag in quotes, but match If-Match only without them."""
    is_quoted = request.method == "PUT" and request.headers.get("If-Match", "").startswith('"')
    return s3_error(412, "PreconditionFailed") if is_quoted else None


def like_object_lock(request: Request) -> Fault | None:
    """AWS and B2 demand a checksum of each put into a bucket with a default retention."""
    names = [name.lower() for name in request.headers]
    if request.method != "PUT" or any(name == "content-md5" or name.startswith("x-amz-checksum-") for name in names):
        return None
    return s3_error(400, "InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required")


class FaultyProxy:
    """Forwards to `port` with the client's Host header, so signatures stay valid. It also works as an http_proxy."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.requests: list[Request] = []
        self.faults: list[Request] = []
        self.bytes_returned = 0  # in the bodies of the server's responses
        self._rule: Rule = lambda _: None
        self._rewrite: Rewrite = lambda _, reply: reply
        self._before_loss: Callable[[], None] = lambda: None
        self._lock = threading.Lock()
        self._server = _Server(("127.0.0.1", 0), _Handler)
        self._server.proxy = self
        self.url = f"http://127.0.0.1:{self._server.server_port}"

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()

    def arm(self, rule: Rule = lambda _: None, rewrite: Rewrite = lambda _, reply: reply) -> None:
        """Replaces the rule and the rewrite, and forgets the requests and faults so far."""
        with self._lock:
            self._rewrite = rewrite
            self._rule, self.requests, self.faults, self.bytes_returned = rule, [], [], 0

    def fail(self, number: int, fault: Fault) -> None:
        self.arm(lambda request: fault if request.number == number else None)

    def run_killed(self, number: int, *arguments: object, after: bool) -> bool:
        """Runs a command through the proxy, and kills it before or after the server handles its request `number`.

        Returns whether it was killed. A command that needs fewer requests must succeed.
        """
        fault: Fault = "lose reply" if after else "lose request"
        started = threading.Event()

        def rule(request: Request) -> Fault | None:
            started.wait()
            return fault if request.number >= number else None

        self.arm(rule)
        environment = os.environ | {"AWS_ENDPOINT_URL": self.url}
        command = [str(BINARY), *map(str, arguments)]
        with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as process:
            self._before_loss = process.kill
            started.set()
            try:
                errors = process.communicate(timeout=300)[1]
            finally:
                process.kill()
        was_killed = bool(self.faults)
        self._before_loss = lambda: None
        self.arm()
        if not was_killed and process.returncode != 0:
            raise subprocess.SubprocessError(f"{command}: exit {process.returncode}: {errors.decode()}")
        return was_killed

    def _serve(self, client: "_Handler") -> None:
        length = int(client.headers.get("Content-Length", 0))
        body = client.rfile.read(length)
        if len(body) < length:
            client.close_connection = True
            return
        with self._lock:
            number, rule, faults = len(self.requests) + 1, self._rule, self.faults
            form = dict(parse_qsl(body.decode())) if client.command == "POST" else {}
            port = client.client_address[1]
            request = Request(number, client.command, client.path, client.headers, length, port, form)
            self.requests.append(request)
        fault = rule(request)
        if fault:
            faults.append(request)
        if isinstance(fault, Reply):
            client.reply(fault)
        elif fault in ("lose request", "lose reply"):
            if fault == "lose reply":
                self._forward(request, body)
            self._before_loss()
            client.close_connection = True
        else:
            client.reply(self._rewrite(request, self._forward(request, body)), is_cut=fault == "cut reply")

    def _forward(self, request: Request, body: bytes) -> Reply:
        path = "/" + request.path.split("/", 3)[3] if request.path.startswith("http://") else request.path
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=120)) as server:
            server.putrequest(request.method, path, skip_host=True, skip_accept_encoding=True)
            for name, value in request.headers.items():
                if name.lower() != "expect":
                    server.putheader(name, value)
            server.endheaders(body)
            response = server.getresponse()
            framing = ("transfer-encoding", "connection")
            headers = {name.title(): value for name, value in response.getheaders() if name.lower() not in framing}
            content = response.read()
        with self._lock:
            self.bytes_returned += len(content)
        return Reply(response.status, content, headers)


class _Server(http.server.ThreadingHTTPServer):
    proxy: FaultyProxy
    request_queue_size = 128


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: _Server

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):  # the client was killed
            super().handle()

    def do_GET(self) -> None:
        self.server.proxy._serve(self)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET

    def reply(self, reply: Reply, is_cut: bool = False) -> None:
        self.send_response_only(reply.status)
        for name, value in {"Content-Length": str(len(reply.body)), **reply.headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(reply.body[: len(reply.body) // 2] if is_cut else reply.body)
        self.close_connection |= is_cut

    def log_message(self, *_: Any) -> None:
        pass
