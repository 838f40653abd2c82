"""Encodes a directory as the records, pages and pieces that Directories.md specifies."""

import errno
import os
import re
import stat
import struct
from collections.abc import Iterator
from typing import BinaryIO, NamedTuple

from checksums import entry_digest, merkle_root, sha256
from connection import Failure

# What follows the path in a key.
RECORD, PAGE, PIECE = b"\x00", b"\x00\x01", b"\x00\x02"
FORMAT = 1
FILE, DIRECTORY, LINK = 1, 2, 3

GEAR = [int.from_bytes(sha256(b"StreamDiff gear " + bytes([byte]))[:8], "big") for byte in range(256)]
HASH_WINDOW = 64
MIN_PIECE, NORMAL_PIECE, MAX_PIECE = 2049, 8192, 32768
MAX_RECORD_ITEMS = 1024
MIN_PAGE_ITEMS, MAX_PAGE_ITEMS = 256, 2048

ACL_NAMED_USER, ACL_OWNING_GROUP, ACL_NAMED_GROUP = 2, 4, 8
LEFT_OUT = re.compile(rb"\.git|\.streamdiff-[0-9a-f]{16}\.part")


class Status(NamedTuple):
    """The fields of `lstat` that reveal a change. A program can restore a file's mtime, but not its ctime."""

    mode: int
    inode: int
    size: int
    ctime_ns: int


class Piece(NamedTuple):
    """Where to read a piece again, so that the content of the files need not fit in memory."""

    path: bytes
    offset: int
    length: int


class EncodedDirectory:
    """The entries of one state of a directory. Anything that is unreadable, or changes meanwhile, raises an error."""

    def __init__(self, top: str) -> None:
        self._top = os.fsencode(top)
        self._values: dict[bytes, bytes | Piece] = {}
        self.digests: dict[bytes, bytes] = {}
        self.paths = dict(self._walk())
        for path, status in self.paths.items():
            self._add(path + RECORD, self._encode(path, status.mode))
        if changes := set(self._walk()) ^ self.paths.items():
            raise self._changed(max(path for path, _ in changes))
        self.root = merkle_root(self.digests)

    def value(self, key: bytes) -> bytes:
        value = self._values[key]
        if isinstance(value, bytes):
            return value
        with open(self._locate(value.path), "rb") as file:
            file.seek(value.offset)
            data = file.read(value.length)
        if not key.endswith(sha256(data)):
            raise self._changed(value.path)
        return data

    def _walk(self) -> Iterator[tuple[bytes, Status]]:
        """Unlike `os.walk`, this does not skip a directory that it cannot read."""
        directories = [b""]
        while directories:
            directory = directories.pop()
            for name in map(os.fsencode, os.listdir(self._locate(directory))):
                if LEFT_OUT.fullmatch(name):
                    continue
                path = directory + name
                found = os.lstat(self._locate(path))
                if stat.S_ISDIR(found.st_mode):
                    path += b"/"
                    directories.append(path)
                if stat.S_IFMT(found.st_mode) in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK):
                    yield path, Status(found.st_mode, found.st_ino, found.st_size, found.st_ctime_ns)

    def _encode(self, path: bytes, mode: int) -> bytes:
        """Returns the record of a path, and adds its pieces and pages."""
        location = self._locate(path)
        if stat.S_ISLNK(mode):
            target = os.fsencode(os.readlink(location))
            return _header(LINK, 0o777) + struct.pack("<H", len(target)) + target
        mode = _narrowed_by_acl(location, mode)
        if stat.S_ISDIR(mode):
            return _header(DIRECTORY, mode & 0o7777)

        items, size, depth = [], 0, 0
        with open(location, "rb") as file:
            for piece in cut_pieces(file):
                self._add(path + PIECE + sha256(piece), piece, Piece(path, size, len(piece)))
                items.append(_item(piece))
                size += len(piece)
        if len(items) > MAX_RECORD_ITEMS:
            pages = list(cut_pages(items))
            for page in pages:
                self._add(path + PAGE + sha256(page), page)
            items, depth = [_item(page) for page in pages], 1
        return _header(FILE, mode & 0o1777) + struct.pack("<BQI", depth, size, len(items)) + b"".join(items)

    def _add(self, key: bytes, value: bytes, on_disk: Piece | None = None) -> None:
        self.digests[key] = entry_digest(key, value)
        self._values[key] = on_disk or value

    def _locate(self, path: bytes) -> str:
        return os.fsdecode(os.path.join(self._top, path))

    def _changed(self, path: bytes) -> Failure:
        return Failure(f"{self._locate(path)!r} has changed meanwhile; publish again when nothing writes the directory")


def cut_pieces(file: BinaryIO) -> Iterator[bytes]:
    data = b""
    while data := data + file.read(MAX_PIECE - len(data)):
        length = _piece_length(data)
        yield data[:length]
        data = data[length:]


def cut_pages(items: list[bytes]) -> Iterator[bytes]:
    start = 0
    for end, item in enumerate(items, 1):
        is_boundary = end - start >= MIN_PAGE_ITEMS and item[31] == 0 and item[30] % 2 == 0
        if is_boundary or end - start == MAX_PAGE_ITEMS or end == len(items):
            yield b"".join(items[start:end])
            start = end


def _piece_length(data: bytes) -> int:
    """This loop handles only a few megabytes a second. For large directories, port it to a compiled language."""
    start = MIN_PIECE - HASH_WINDOW
    rolling = 0
    for length, byte in enumerate(data[start:], start + 1):
        rolling = (2 * rolling + GEAR[byte]) & (2**64 - 1)
        if rolling < (2**49 if length <= NORMAL_PIECE else 2**53) and length >= MIN_PIECE:
            return length
    return len(data)


def _header(record_type: int, mode: int) -> bytes:
    return struct.pack("<BBBH", FORMAT, record_type, 0, mode)


def _item(value: bytes) -> bytes:
    return sha256(value) + struct.pack("<I", len(value))


def _narrowed_by_acl(location: str, mode: int) -> int:
    """A copy has no ACL, so its mode must grant nobody more than the ACL did."""
    if not hasattr(os, "getxattr"):  # Only Linux has it.
        return mode
    try:
        acl = os.getxattr(location, "system.posix_acl_access")
    except OSError as error:
        if error.errno in (errno.ENODATA, errno.ENOTSUP):
            return mode
        raise
    group = mask = (mode >> 3) & 0o7
    others = mode & 0o7
    for tag, rights, _ in struct.iter_unpack("<HHI", acl[4:]):
        if tag in (ACL_NAMED_USER, ACL_OWNING_GROUP):
            group &= rights
        if tag in (ACL_NAMED_USER, ACL_NAMED_GROUP):
            others &= rights & mask
    return (mode & ~0o77) | (group << 3) | others
