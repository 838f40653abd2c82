"""The checksums, digests and Merkle root that streamdiff.proto specifies."""

import hashlib
import struct
from collections.abc import Mapping

from streamdiff.v1.streamdiff_pb2 import StreamDiffRequest, StreamDiffResponse

LEAF_ENTRIES = 64
CASTAGNOLI = 0x82F63B78


def _crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = (crc >> 1) ^ (CASTAGNOLI if crc & 1 else 0)
    return crc


_CRC_TABLE = [_crc_of_byte(byte) for byte in range(256)]


def crc32c(data: bytes) -> int:
    """This loop limits the speed of the examples. For large transfers, use a native library such as google-crc32c."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc = _CRC_TABLE[(crc ^ byte) & 0xFF] ^ (crc >> 8)
    return crc ^ 0xFFFFFFFF


def wire_crc32c(message: StreamDiffRequest | StreamDiffResponse) -> int:
    """The checksum of a chunk's header and payload."""
    header = message.chunk
    fields = struct.pack(
        "<QQIBBIII",
        message.sequence_id,
        header.first_ordinal,
        header.plain_length,
        header.codec,
        header.new_frame | (message.is_last_chunk << 1),
        header.prefix_length,
        header.plain_crc32c,
        len(message.diff_patch),
    )
    return crc32c(fields + message.diff_patch)


def sha256(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def entry_digest(key: bytes, value: bytes) -> bytes:
    return sha256(b"\x02" + struct.pack("<I", len(key)) + key + struct.pack("<I", len(value)) + sha256(value))


def merkle_root(digests: Mapping[bytes, bytes]) -> bytes:
    """The root of a keyspace, from the entry digest of each key."""
    keys = sorted(digests)
    priorities = [sha256(key)[:8] for key in keys]

    def subtree(start: int, end: int) -> bytes:
        if end - start <= LEAF_ENTRIES:
            return sha256(b"\x00" + b"".join(digests[key] for key in keys[start:end]))
        middle = min(range(start + 1, end), key=lambda index: priorities[index])
        return sha256(b"\x01" + subtree(start, middle) + subtree(middle, end))

    return subtree(0, len(keys))


def root_of(entries: Mapping[bytes, bytes]) -> bytes:
    """The root of a keyspace, from the value of each key."""
    return merkle_root({key: entry_digest(key, value) for key, value in entries.items()})
