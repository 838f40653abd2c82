"""A signed repository with a few releases, for the tests of those who read one."""

import os
import random
import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from local_files import write_tree
from streamdiff_tools import require, run, run_json


def release(number: int) -> dict[str, bytes]:
    """Small files that name their release, and a large one of several pieces that changes in one place."""
    large = random.Random(1).randbytes(600_000)
    files = {f"d{index % 3}/f{index}": b"%d of release %d\n" % (index, number) * 20 for index in range(12)}
    return files | {"large": large[:300_000] + b"%d" % number + large[300_000:], f"only-{number}": b"%d" % number}


def each_fault(directory: Path) -> Iterator[str]:
    """Removes each object, then flips a bit in it, and then repairs it. The head is only flipped."""
    for path in [directory / "head", *sorted((directory / "objects").iterdir())]:
        intact = path.read_bytes()
        damaged = bytearray(intact)
        damaged[len(damaged) // 2] ^= 1
        path.unlink()
        if path.name != "head":
            yield f"{path.name} is missing"
        path.write_bytes(damaged)
        yield f"{path.name} has a flipped bit"
        path.write_bytes(intact)


class PublishedRepository:
    """Makes keys below `work`, and a repository at `url` or in `directory`."""

    def __init__(self, work: Path, url: str | None = None, is_encrypted: bool = False) -> None:
        work.mkdir(exist_ok=True)
        self.work = work
        self.directory = work / "repository"
        self.url = url or str(self.directory)
        self.public_key = work / "sign.key.pub"
        run("repo", "keygen", work / "sign.key")
        secret: list[object] = []
        if is_encrypted:
            run("repo", "keygen", "--encryption", work / "encrypt.key")
            secret = ["--encrypt-key", work / "encrypt.key"]
        self.writing = ["--sign-key", work / "sign.key", *secret]
        self.reading = ["--repo", self.url, "--trust", self.public_key, *secret]
        run("repo", "init", self.url, *self.writing)

    def push(self, files: Mapping[str, bytes], *flags: object) -> Any:
        """Publishes exactly these files."""
        source = self.work / "source"
        shutil.rmtree(source, ignore_errors=True)
        return run_json("push", write_tree(source, files), "--repo", self.url, *self.writing, *flags)

    def backup(self, server: Any, *flags: object) -> Any:
        return run_json("repo", "backup", self.url, "--all", *self.writing, *flags, server=server)

    def pull(self, dest: Path, *flags: object, code: int = 0) -> Any:
        return run_json("pull", dest, *self.reading, *flags, codes=(code,))

    def refusal(self, dest: Path, *flags: object, code: int) -> str:
        """What a pull that fails says."""
        return str(run("pull", dest, *self.reading, *flags, codes=(code,)).stderr)

    def replace_head(self, head: bytes) -> None:
        (self.work / "next-head").write_bytes(head)
        (self.work / "next-head").replace(self.directory / "head")

    def forget_indexes(self) -> None:
        """Empties the client's cache of indexes, which the test must have moved below `work`."""
        cache = Path(os.environ["STREAMDIFF_CACHE_DIR"])
        require(cache.is_relative_to(self.work), f"{cache} is shared with other tests")
        shutil.rmtree(cache / "indexes", ignore_errors=True)
