"""Connects to a server in cleartext, with TLS files or with a token, and reports errors."""

import argparse
import base64
import os
import queue
import struct
import sys
from collections.abc import Callable
from pathlib import Path

import grpc

from checksums import crc32c

Metadata = tuple[tuple[str, str], ...]

# With this metadata, any member of a group passes a call on to the leader if it cannot serve it.
RELAY: Metadata = (("streamdiff-relay", "yes"),)
DEFAULT_SERVERS = os.environ.get("STREAMDIFF_SERVER", "127.0.0.1:7400")
TOKEN_PREFIX = b"sdtoken1"
HEALTH_TIMEOUT_SECONDS = 10
SERVING = b"\x08\x01"  # an encoded HealthCheckResponse


class Failure(Exception):
    """An error whose message is meant for the user."""


def add_connection_arguments(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("connection")
    group.add_argument("--server", metavar="HOST:PORT,…", help=f"default: the token's servers, or {DEFAULT_SERVERS}")
    group.add_argument("--token-file", type=Path, metavar="FILE", help="default: the token in STREAMDIFF_TOKEN")
    group.add_argument("--tls-ca", type=Path, metavar="FILE", help="the certificate of the server's CA")
    group.add_argument("--tls-cert", type=Path, metavar="FILE", help="this client's certificate")
    group.add_argument("--tls-key", type=Path, metavar="FILE", help="this client's key")


def connect(options: argparse.Namespace) -> grpc.Channel:
    """Without TLS files or a token, the connection is not encrypted."""
    files = [options.tls_ca, options.tls_key, options.tls_cert]
    servers, credentials = DEFAULT_SERVERS.split(","), None
    if any(files):
        if not all(files) or options.token_file:
            raise Failure("give either --token-file, or all of --tls-ca, --tls-cert and --tls-key")
        credentials = grpc.ssl_channel_credentials(*(file.read_bytes() for file in files))
    elif options.token_file:
        servers, credentials = _decode_token(options.token_file.read_bytes())
    elif "STREAMDIFF_TOKEN" in os.environ:
        servers, credentials = _decode_token(os.fsencode(os.environ["STREAMDIFF_TOKEN"]))
    if options.server:
        servers = options.server.split(",")
    channels = [
        grpc.secure_channel(each, credentials) if credentials else grpc.insecure_channel(each) for each in servers
    ]
    chosen = channels[0] if len(channels) == 1 else _first_serving(channels)
    for channel in channels:
        if channel is not chosen:
            channel.close()
    return chosen


def run(main: Callable[[], None]) -> None:
    """Runs a program. An expected error prints one line, and the exit code is 1."""
    name = Path(sys.argv[0]).name
    try:
        main()
    except grpc.RpcError as error:
        sys.exit(f"{name}: {error.code().name}: {error.details()}")
    except (Failure, OSError) as error:
        sys.exit(f"{name}: {error}")


def _first_serving(channels: list[grpc.Channel]) -> grpc.Channel:
    """Asks all members at once. If none serves, it prefers one that answers, whose error says more."""
    answers: queue.SimpleQueue[grpc.Future] = queue.SimpleQueue()
    checks = {}
    for channel in channels:
        check = channel.unary_unary("/grpc.health.v1.Health/Check").future(b"", HEALTH_TIMEOUT_SECONDS)
        checks[check] = channel
        check.add_done_callback(answers.put)
    fallback = channels[0]
    for _ in channels:
        check = answers.get()
        if check.code() == grpc.StatusCode.OK and check.result() == SERVING:
            return checks[check]
        if check.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED):
            fallback = checks[check]
    return fallback


def _decode_token(text: bytes) -> tuple[list[str], grpc.ChannelCredentials]:
    """Returns the token's servers and its credentials. Directories.md specifies the format."""
    try:
        data = base64.b64decode(text.strip().removeprefix(TOKEN_PREFIX) + b"==")
        if data[-4:] != struct.pack("<I", crc32c(data[:-4])):
            raise ValueError("wrong checksum")
        fields, rest = [], data[2:-4]
        while rest:
            end = 2 + int.from_bytes(rest[:2], "little")
            fields.append(rest[2:end])
            rest = rest[end:]
        servers, certificate, key, *authorities = fields
    except ValueError as error:
        raise Failure("the token is damaged: copy the whole line that `streamdiff invite` has printed") from error
    credentials = grpc.ssl_channel_credentials(
        root_certificates=b"".join(_pem("CERTIFICATE", authority) for authority in authorities),
        private_key=_pem("EC PRIVATE KEY", key),
        certificate_chain=_pem("CERTIFICATE", certificate),
    )
    return servers.decode().split(","), credentials


def _pem(label: str, der: bytes) -> bytes:
    return f"-----BEGIN {label}-----\n{base64.encodebytes(der).decode()}-----END {label}-----\n".encode()
