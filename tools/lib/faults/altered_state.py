"""Changes records in the state of a replica that does not run, as another program might: RocksDB's own checksums are right."""

import pathlib
import struct
import subprocess

from compiled_c import compile_c
from streamdiff_tools import ROOT

SOURCE = ROOT / "tools/tests/shims/alter_state.c"
ENTRIES, DIGESTS = 1, 2


def record(area, key=b""):
    """A record's key in the state's first keyspace."""
    return bytes([area]) + struct.pack(">I", 1) + key


class Alteration:
    """The program that does it, built in `work`."""

    def __init__(self, work):
        self.program = pathlib.Path(work) / "alter_state"
        compile_c(SOURCE, self.program, "-lrocksdb")

    def read(self, replica, key):
        """The value of a record."""
        return bytes.fromhex(self._run(replica, key.hex()))

    def write(self, replica, records):
        """Puts records by their keys; those with an empty value are removed."""
        self._run(replica, *(part.hex() for pair in records.items() for part in pair))

    def _run(self, replica, *arguments):
        (state,) = replica.data_dir.glob("state*")
        return subprocess.run([self.program, state, *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout

    # What a scrub has to find.

    def alter_value(self, replica, key):
        """Flips a bit of an entry's value."""
        entry = bytearray(self.read(replica, record(ENTRIES, key)))
        entry[-1] ^= 1
        self.write(replica, {record(ENTRIES, key): bytes(entry)})

    def remove_value(self, replica, key):
        self.write(replica, {record(ENTRIES, key): b""})

    def remove_entry(self, replica, key):
        """Removes an entry without a trace, but for the Merkle tree."""
        self.write(replica, {record(ENTRIES, key): b"", record(DIGESTS, key): b""})
