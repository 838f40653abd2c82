"""Reads directory trees, so that a test can compare them."""

import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple


class Entry(NamedTuple):
    """A file, directory or link. `content` is a file's bytes or a link's target."""

    mode: int
    content: bytes

    @property
    def is_file(self) -> bool:
        return stat.S_ISREG(self.mode)


def is_partial(path: Path) -> bool:
    """Whether this is a file that a pull has not finished."""
    return path.suffix == ".part"


def read_entries(root: Path, skip: Callable[[Path], object] | None = None) -> dict[str, Entry]:
    """Everything below `root` by relative path, with type and permissions. Links below `root` are not followed.

    Raises OSError if `root` is missing, or if an entry goes away meanwhile.
    """

    def walk(folder: Path) -> Iterator[tuple[str, Entry]]:
        for path in sorted(folder.iterdir()):
            if skip and skip(path):
                continue
            mode = path.lstat().st_mode
            content = path.read_bytes() if stat.S_ISREG(mode) else b""
            yield str(path.relative_to(root)), Entry(mode, os.readlink(bytes(path)) if stat.S_ISLNK(mode) else content)
            if stat.S_ISDIR(mode):
                yield from walk(path)

    return dict(walk(root))


def read_tree(root: Path, skip: Callable[[Path], object] | None = None) -> dict[str, bytes]:
    """The content of the regular files below `root`, by relative path: the inverse of `write_tree`."""
    return {name: entry.content for name, entry in read_entries(root, skip).items() if entry.is_file}
