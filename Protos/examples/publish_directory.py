"""Publishes a directory as a new version, and moves a channel to it. It does not wait for the machines.

The version is DIR without .git, pipes, sockets and devices. Only what the newest version lacks is sent. The server
publishes all of it or nothing, so it is safe to run the program again after any failure.
"""

import argparse
import os
import re
import secrets
import socket
import stat
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import chain
from pathlib import Path

import grpc
from streamdiff.v1.common_pb2 import DIRECTORY
from streamdiff.v1.files_pb2 import FileInfo, ListRequest
from streamdiff.v1.files_pb2_grpc import FilesStub
from streamdiff.v1.keyvalue_pb2 import ScanRequest
from streamdiff.v1.keyvalue_pb2_grpc import KeyValueStub
from streamdiff.v1.streamdiff_pb2 import DRAFT_START_FRESH, SENDER, Hello, PublishedVersion, PublishRequest
from streamdiff.v1.versions_pb2 import Version, VersionRequest
from streamdiff.v1.versions_pb2_grpc import VersionsStub

from checksums import root_of, sha256
from connection import RELAY, TOKEN_PREFIX, Failure, Metadata, add_connection_arguments, connect, run
from directory_encoding import RECORD, EncodedDirectory
from sender import Sender, delete, put
from sync_call import SyncCall

READ_TIMEOUT_SECONDS = 300
TOKEN = re.compile(TOKEN_PREFIX + rb"[A-Za-z0-9+/]{100}")
# Larger files are not searched for tokens.
MAX_SEARCHED_BYTES = 16_384
# An ordinary edit can halve a smaller directory.
MIN_GUARDED_BYTES = 65_536
ADVICE_BY_TRAILER = {
    ("streamdiff-session", "busy"): "another publisher is running, or was interrupted just now; try again shortly",
    ("streamdiff-publish", "root-mismatch"): "another client has published meanwhile; run again to replace its version",
}


class Keyspace:
    """Reads the versions of one keyspace."""

    def __init__(self, connection: grpc.Channel, name: str) -> None:
        self.connection = connection
        self.name = name

    def versions(self) -> list[Version]:
        """The newest comes first."""
        request = VersionRequest(keyspace=self.name)
        try:
            return list(VersionsStub(self.connection).Log(request, READ_TIMEOUT_SECONDS, RELAY).versions)
        except grpc.RpcError as error:
            if error.code() == grpc.StatusCode.NOT_FOUND:
                return []
            raise

    def keys(self, version: Version) -> set[bytes]:
        request = ScanRequest(keyspace=self.name, keys_only=True)
        pages = KeyValueStub(self.connection).Scan(request, READ_TIMEOUT_SECONDS, self._at(version))
        return {entry.key for page in pages for entry in page.entries}

    def paths(self, version: Version) -> dict[bytes, FileInfo]:
        """The `digest` of each path is the SHA-256 of its record."""
        request = ListRequest(keyspace=self.name, recursive=True)
        pages = FilesStub(self.connection).List(request, READ_TIMEOUT_SECONDS, self._at(version))
        return {file.path: file for page in pages for file in page.files}

    @staticmethod
    def _at(version: Version) -> Metadata:
        return (*RELAY, ("streamdiff-version", f"v{version.number}"), ("streamdiff-version-root", version.root.hex()))


def files_and_links(paths: Iterable[bytes]) -> set[bytes]:
    return {path for path in paths if not path.endswith(b"/")}


def read_source(directory: str, credentials: Iterable[Path | None]) -> EncodedDirectory:
    for secret in credentials:
        if secret and secret.resolve().is_relative_to(Path(directory).resolve()):
            raise Failure(f"every machine would receive {secret}; move it out of {directory}")
    source = EncodedDirectory(directory)
    if not files_and_links(source.paths):
        raise Failure(f"{directory} has no files; refusing to publish an empty version")
    for path, status in source.paths.items():
        file = Path(directory, os.fsdecode(path))
        if stat.S_ISREG(status.mode) and status.size <= MAX_SEARCHED_BYTES and TOKEN.search(file.read_bytes()):
            raise Failure(f"every machine would receive the token in {file}; move it out of {directory}")
    return source


def refuse_mass_deletion(old_paths: dict[bytes, FileInfo], source: EncodedDirectory) -> None:
    """This is simpler than the guard of `streamdiff publish`: it does not recognize renamed files."""
    old = files_and_links(old_paths)
    deleted = old.difference(source.paths)
    if 2 * len(deleted) > len(old):
        raise Failure(f"this would delete {len(deleted)} of the {len(old)} files; --delete-anyway allows it")
    old_bytes = sum(file.size for file in old_paths.values())
    new_bytes = sum(status.size for status in source.paths.values() if stat.S_ISREG(status.mode))
    if old_bytes >= MIN_GUARDED_BYTES and 2 * new_bytes < old_bytes:
        raise Failure(f"this would leave {new_bytes} of the {old_bytes} bytes; --delete-anyway allows it")


def plan(source: EncodedDirectory, keyspace: Keyspace, base: Version | None) -> Iterator[bytes]:
    """The operations that turn the base into the source. Each piece is read only when the iterator reaches it."""
    old_keys, old_paths = (keyspace.keys(base), keyspace.paths(base)) if base else (set(), {})
    digests = {path: file.digest for path, file in old_paths.items()}
    # The key of a piece or a page determines its value, so only records can differ under the same key.
    changed = {path + RECORD for path in source.paths if digests.get(path) != sha256(source.value(path + RECORD))}
    to_put = changed | (source.digests.keys() - old_keys)
    to_delete = old_keys - source.digests.keys()
    if base and base.root != source.root and not (to_put or to_delete):
        # An empty patch would move the channel, whatever the root.
        raise Failure(f"v{base.number} has the same entries as the directory, but another root")
    return chain(map(delete, sorted(to_delete)), (put(key, source.value(key)) for key in sorted(to_put)))


def publish(
    source: EncodedDirectory, keyspace: Keyspace, base: Version | None, channel: str, message: str
) -> tuple[PublishedVersion, int]:
    """Returns the version, and the bytes of the operations that were sent."""
    operations = plan(source, keyspace, base)
    hello = Hello(
        role=SENDER,
        version=1,
        keyspace=keyspace.name,
        kind=DIRECTORY,
        session=secrets.token_bytes(16),
        root=source.root,  # The server publishes the draft only if it has this root.
        writer=socket.gethostname(),
        publish=PublishRequest(
            enables_versions=True,
            expected_root=base.root if base else b"",  # Fails if another client has published since the base.
            filters=secrets.token_bytes(32),  # Discards what an interrupted publisher has left.
            tag=channel,
            moves_tag=True,
            message=message,
        ),
    )
    with explaining_conflicts(), SyncCall(keyspace.connection) as call:
        server = call.greet(hello)
        if server.HasField("published") and server.root == source.root:
            return server.published, 0
        if server.draft != DRAFT_START_FRESH or server.root != (base.root if base else root_of({})):
            raise Failure("the server's draft does not start from the newest version; nothing was published")
        sender = Sender(call, server)
        seal = sender.send_patch(operations)
        if not seal.HasField("published") or seal.root != source.root:
            raise Failure(f"the server has not published the root {source.root.hex()}; its draft has {seal.root.hex()}")
        return seal.published, sender.sent_bytes


@contextmanager
def explaining_conflicts() -> Iterator[None]:
    """There is no automatic retry, because that could replace a newer build with an older one."""
    try:
        yield
    except grpc.RpcError as error:
        for trailer, advice in ADVICE_BY_TRAILER.items():
            if trailer in (error.trailing_metadata() or ()):
                raise Failure(f"{advice} ({error.details()})") from error
        raise


def not_empty(argument: str) -> str:
    """An unset shell variable must not select the keyspace "default", or no channel."""
    if not argument:
        raise argparse.ArgumentTypeError("must not be empty")
    return argument


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=not_empty, metavar="DIR")
    parser.add_argument("keyspace", type=not_empty, metavar="KEYSPACE")
    parser.add_argument("--channel", type=not_empty, default="stable", help="default: stable")
    parser.add_argument("--message", default="", help="describe the version")
    parser.add_argument("--delete-anyway", action="store_true", help="allow the loss of most files or bytes")
    add_connection_arguments(parser)
    options = parser.parse_args()

    source = read_source(options.directory, [options.token_file, options.tls_key])
    with connect(options) as connection:
        keyspace = Keyspace(connection, options.keyspace)
        versions = keyspace.versions()
        # The base is the newest version. After a rollback, the machines run another one.
        base = versions[0] if versions else None
        deployed = next((version for version in versions if options.channel in version.tags), base)
        if deployed and not options.delete_anyway:
            refuse_mass_deletion(keyspace.paths(deployed), source)
        published, sent_bytes = publish(source, keyspace, base, options.channel, options.message)
    has_moved = not (base and options.channel in base.tags)
    state = "new" if published.is_new else "moved to an existing version" if has_moved else "unchanged"
    print(f"{options.keyspace}:{options.channel} is v{published.number} ({state}), bytes sent: {sent_bytes}")
    print(f"root {source.root.hex()}")


if __name__ == "__main__":
    run(main)
