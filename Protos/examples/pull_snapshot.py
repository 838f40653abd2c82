"""Pulls one consistent state of a plain keyspace, checks each chunk's CRC32C and the Merkle root, and saves it.

A keyspace with releases gives the version of its channel `stable`. FILE gets one JSON object. Bytes that are not UTF-8
become lone surrogates, which stream_delta.py turns back.
"""

import argparse
import io
import json
from pathlib import Path

import grpc
from streamdiff.v1.common_pb2 import PLAIN
from streamdiff.v1.streamdiff_pb2 import NONE, RECEIVER, Ack, Hello, PullRequest, StreamDiffRequest, StreamDiffResponse
from streamdiff.v1.versions_pb2 import VersionRequest
from streamdiff.v1.versions_pb2_grpc import VersionsStub

from checksums import crc32c, root_of, wire_crc32c
from connection import RELAY, Failure, Metadata, add_connection_arguments, connect, run
from sync_call import SyncCall

CREDIT_BYTES = 4 << 20
LOG_TIMEOUT_SECONDS = 60


def checked_payload(response: StreamDiffResponse) -> bytes:
    if wire_crc32c(response) != response.chunk.wire_crc32c:
        raise Failure(f"chunk {response.sequence_id} is damaged: wire_crc32c does not match")
    if response.chunk.codec != NONE:
        raise Failure("the server has compressed a chunk, which this example cannot decompress")
    if crc32c(response.diff_patch) != response.chunk.plain_crc32c:
        raise Failure(f"chunk {response.sequence_id} is damaged: plain_crc32c does not match")
    return response.diff_patch


def read_exactly(stream: io.BytesIO, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise EOFError
    return data


def read_field(stream: io.BytesIO) -> bytes:
    """Reads a varint, and then so many bytes."""
    size = shift = 0
    while True:
        (byte,) = read_exactly(stream, 1)
        size |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            return read_exactly(stream, size)


def apply_puts(data: bytes, entries: dict[bytes, bytes]) -> bytes:
    """Adds the complete operations to `entries`. Returns the start of one that continues in the next chunk."""
    stream = io.BytesIO(data)
    while True:
        start = stream.tell()
        try:
            kind, key, expectation = read_exactly(stream, 1), read_field(stream), read_exactly(stream, 1)
            if kind != b"\x01" or expectation not in (b"\x00", b"\x01"):
                raise Failure("the server has sent an operation that is not the put of a new key")
            entries[key] = read_field(stream)
        except EOFError:
            return data[start:]


def stable_version(channel: grpc.Channel, keyspace: str, metadata: Metadata) -> str | None:
    """Returns None if the keyspace has never had `stable`. A call that names no version gets the newest one."""
    try:
        log = VersionsStub(channel).Log(VersionRequest(keyspace=keyspace), LOG_TIMEOUT_SECONDS, (*RELAY, *metadata))
    except grpc.RpcError as error:
        reason = dict(error.trailing_metadata() or ()).get("streamdiff-reason", "")
        if reason.startswith(("not-versioned", "missing-keyspace")):
            return None
        raise
    for version in log.versions:
        if "stable" in version.tags:
            return f"v{version.number}"
    if log.stable_removed:
        raise Failure(f"the channel stable of {keyspace} was removed")
    return None


def pull(call: SyncCall, keyspace: str) -> tuple[Hello, dict[bytes, bytes]]:
    """Returns the server's Hello and the entries, whose root the caller must check."""
    hello = Hello(role=RECEIVER, version=1, keyspace=keyspace, kind=PLAIN, root=root_of({}), credit=CREDIT_BYTES)
    hello.pull_request.CopyFrom(PullRequest(single_round=True))
    hello.declines_compression = True  # Python has no zstd before 3.14.
    server = call.greet(hello)

    entries: dict[bytes, bytes] = {}
    rest = b""
    is_complete = server.root == hello.root
    while not is_complete:
        response = call.receive()
        if response.HasField("chunk"):
            rest = apply_puts(rest + checked_payload(response), entries)
            # Each operation has added one key. The acknowledgement gives the server room for more.
            call.send(StreamDiffRequest(ack=Ack(ordinal=len(entries))))
            is_complete = response.is_last_chunk
    return server, entries


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("keyspace", metavar="KEYSPACE")
    parser.add_argument("file", type=Path, metavar="FILE")
    parser.add_argument("--snapshot", metavar="INDEX", help="read this saved snapshot instead of the present state")
    parser.add_argument("--root", type=bytes.fromhex, metavar="HEX", help="require this root instead of the server's")
    add_connection_arguments(parser)
    options = parser.parse_args()

    metadata: Metadata = () if options.snapshot is None else (("streamdiff-snapshot", options.snapshot),)
    with connect(options) as channel:
        if version := stable_version(channel, options.keyspace, metadata):
            metadata += (("streamdiff-version" if options.snapshot is None else "streamdiff-view-version", version),)
        with SyncCall(channel, metadata) as call:
            server, entries = pull(call, options.keyspace)
    if server.kind != PLAIN:
        raise Failure(f"there is no keyspace {options.keyspace}")
    root = root_of(entries)
    expected = server.root if options.root is None else options.root
    if root != expected:
        raise Failure(f"the entries have the root {root.hex()}, not {expected.hex()}; nothing was saved")
    content = {key.decode(errors="surrogateescape"): entries[key].decode(errors="surrogateescape") for key in entries}
    options.file.write_text(json.dumps(content) + "\n")
    print(f"entries: {len(entries)}, at index {server.index}\nroot {root.hex()}")


if __name__ == "__main__":
    run(main)
