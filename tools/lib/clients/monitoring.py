"""Reads the HTTP port of a server that was started with `HTTP_FLAGS`."""

import dataclasses
import http.client
import json
import re
import ssl
from typing import Any

from streamdiff_tools import Server, require

HTTP_FLAGS = ("--http", "127.0.0.1:0")


@dataclasses.dataclass(frozen=True)
class Response:
    status: int
    headers: http.client.HTTPMessage
    text: str


def http_address(server: Server) -> str:
    return re.findall(r"status page and metrics at https?://([^/]+)/", server.log_text())[-1]


def fetch(
    server: Server, path: str, method: str = "GET", tls: ssl.SSLContext | None = None, **headers: str
) -> Response:
    address = http_address(server)
    connection = http.client.HTTPSConnection(address, context=tls) if tls else http.client.HTTPConnection(address)
    connection.timeout = 30
    try:
        connection.request(method, path, headers=headers)
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read().decode())
    finally:
        connection.close()


def page_status(server: Server) -> Any:
    return json.loads(fetch(server, "/api/status").text)


def metrics(server: Server) -> dict[str, float]:
    """The samples by name and labels, without the common prefix: `member_up{member="2"}`."""
    response = fetch(server, "/metrics")
    require(response.status == 200, response.text)
    samples = (line.rsplit(" ", 1) for line in response.text.splitlines() if not line.startswith("#"))
    return {name.removeprefix("streamdiff_"): float(value) for name, value in samples}
