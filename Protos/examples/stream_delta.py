"""Changes a keyspace from the content of OLD to that of NEW, and streams only the difference.

Each file holds one JSON object whose values are strings. For a new keyspace, OLD holds {}.

With --follow there are no files. Each line of standard input is then a patch: a JSON object whose values are strings,
or null to delete the key. All patches share one stream, and the program prints the root behind each.
"""

import argparse
import json
import os
import secrets
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

from streamdiff.v1.common_pb2 import PLAIN
from streamdiff.v1.streamdiff_pb2 import SENDER, Hello, SealResult

from checksums import entry_digest, root_of
from connection import Failure, add_connection_arguments, connect, run
from patch_stream import PatchStream
from sender import ABSENT, Sender, delete, having, put
from sync_call import SyncCall

MAX_KEY_BYTES = 8 << 10
MAX_VALUE_BYTES = 1 << 20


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


def read_patch(line: bytes) -> list[bytes]:
    """Checks the server's limits too, because an operation beyond them would end the call."""
    changes = json.loads(line)
    if not isinstance(changes, dict) or not all(isinstance(value, str | None) for value in changes.values()):
        raise ValueError("expected one JSON object whose values are strings or null")
    operations = []
    for name, text in changes.items():
        key, value = name.encode(errors="surrogateescape"), (text or "").encode(errors="surrogateescape")
        if not 0 < len(key) <= MAX_KEY_BYTES or len(value) > MAX_VALUE_BYTES:
            raise ValueError("a key has 1 byte to 8 KiB, and a value at most 1 MiB")
        operations.append(delete(key) if text is None else put(key, value))
    return operations


def follow(options: argparse.Namespace) -> None:
    def report(number: int, result: SealResult | None) -> None:
        print(
            f"line {number}: {f'root {result.root.hex()}' if result else 'applied, but its root was lost'}", flush=True
        )

    stream = PatchStream(options, options.keyspace, report)
    faults = []

    def read_input() -> None:
        number = 0
        try:
            # Python cannot exit while a thread waits in `sys.stdin`.
            for number, line in enumerate(os.fdopen(sys.stdin.fileno(), "rb", closefd=False), 1):
                if line.strip():
                    stream.add(number, read_patch(line))
        except (ValueError, RecursionError, OSError) as error:
            faults.append(f"line {number}: {error}; only the lines before it were applied")
        finally:
            stream.close()

    threading.Thread(target=read_input, daemon=True).start()
    stream.run()
    if faults:
        raise Failure(faults[0])


def send_difference(options: argparse.Namespace) -> None:
    old, new = map(read_entries, options.files)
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
            raise Failure(f"{options.keyspace} differs from {options.files[0]}: get its content with pull_snapshot.py")
        sender = Sender(call, server)
        seal = sender.send_patch(delta(old, new))
    if not seal.equal:
        raise Failure(f"another client wrote {options.keyspace} meanwhile; operations skipped: {seal.conflicts}")
    print(f"operations: {sender.operations}, bytes: {sender.sent_bytes}, chunks: {sender.chunks}")
    print(f"chunk size after the server's hints: {sender.hints.chunk_bytes}")
    print(f"root {seal.root.hex()}")


def main() -> None:
    usage = "%(prog)s OLD NEW KEYSPACE [options]\n       %(prog)s --follow KEYSPACE [options]"
    parser = argparse.ArgumentParser(usage=usage, description=__doc__)
    parser.add_argument("files", type=Path, nargs="*", metavar="OLD NEW")
    parser.add_argument("keyspace", metavar="KEYSPACE")
    parser.add_argument("--follow", action="store_true", help="send each line of standard input as a patch")
    add_connection_arguments(parser)
    options = parser.parse_intermixed_args()
    if len(options.files) != (0 if options.follow else 2):
        parser.error("give either OLD and NEW, or --follow")
    if options.follow:
        follow(options)
    else:
        send_difference(options)


if __name__ == "__main__":
    run(main)
