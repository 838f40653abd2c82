"""Changes a keyspace from the content of OLD to that of NEW, and streams only the difference.

Each file holds one JSON object whose values are strings. For a new keyspace, OLD holds {}.
"""

import argparse
import json
import secrets
from collections.abc import Iterator
from pathlib import Path

from streamdiff.v1.common_pb2 import PLAIN
from streamdiff.v1.streamdiff_pb2 import SENDER, Hello

from checksums import entry_digest, root_of
from connection import Failure, add_connection_arguments, connect, run
from sender import ABSENT, Sender, delete, having, put
from sync_call import SyncCall


def read_entries(path: Path) -> dict[bytes, bytes]:
    try:
        content = json.loads(path.read_bytes())
        if not isinstance(content, dict) or not all(isinstance(value, str) for value in content.values()):
            raise ValueError("expected one JSON object whose values are strings")
        return {
            key.encode(errors="surrogateescape"): value.encode(errors="surrogateescape")
            for key, value in content.items()
        }
    except ValueError as error:
        raise Failure(f"{path}: {error}") from error


def delta(old: dict[bytes, bytes], new: dict[bytes, bytes]) -> Iterator[bytes]:
    """Each operation expects the old entry, so it cannot overwrite the change of another writer."""
    for key in sorted(old.keys() | new.keys()):
        if old.get(key) != new.get(key):
            expected = having(entry_digest(key, old[key])) if key in old else ABSENT
            yield put(key, new[key], expected) if key in new else delete(key, expected)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=Path, metavar="OLD")
    parser.add_argument("new", type=Path, metavar="NEW")
    parser.add_argument("keyspace", metavar="KEYSPACE")
    add_connection_arguments(parser)
    options = parser.parse_args()

    old, new = read_entries(options.old), read_entries(options.new)
    old_root, new_root = root_of(old), root_of(new)
    hello = Hello(
        role=SENDER, version=1, keyspace=options.keyspace, kind=PLAIN, session=secrets.token_bytes(16), root=new_root
    )
    with connect(options) as channel, SyncCall(channel) as call:
        server = call.greet(hello)
        if server.root == new_root:
            print(f"nothing to send\nroot {new_root.hex()}")
            return
        if server.root != old_root:
            raise Failure(f"{options.keyspace} differs from {options.old}: get its content with pull_snapshot.py")
        sender = Sender(call, server)
        seal = sender.send_patch(delta(old, new))
    if not seal.equal:
        raise Failure(f"another client wrote {options.keyspace} meanwhile; operations skipped: {seal.conflicts}")
    print(f"operations: {sender.operations}, bytes: {sender.sent_bytes}, chunks: {sender.chunks}")
    print(f"chunk size after the server's hints: {sender.chunk_bytes}")
    print(f"root {seal.root.hex()}")


if __name__ == "__main__":
    run(main)
