"""The copy that `publish` keeps: it is made during a first upload, and holds many small files in one pack."""

import contextlib
import random
from pathlib import Path

import pytest

from background_command import SMALL_MESSAGES, BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from proxy_faults import Hold
from streamdiff_tools import run, run_json, wait_until
from tcp_proxy import Proxy

SMALL_FILES = 400


@pytest.fixture
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))
    return tmp_path / "cache"


@pytest.fixture
def source(tmp_path):
    numbers = random.Random(1)
    files = {f"small/{number:03}": numbers.randbytes(4000) for number in range(SMALL_FILES)}
    return write_tree(tmp_path / "source", files | {"large": numbers.randbytes(300_000)})


def edit(source, numbers):
    for path in (source / f"small/{number:03}" for number in numbers):
        path.write_bytes(path.read_bytes() + b"more")


def stored(cache):
    """The packs of the only copy, and the number of its other contents."""
    (copy,) = (cache / "published").iterdir()
    return sorted(copy.glob("pack-*")), sum(len(path.name) == 64 for path in copy.iterdir())


def publish(server, source):
    """Returns the bytes that have travelled."""
    sent = run_json("publish", source, "site", server=server)["bytes_sent"]
    run("pull", source.parent / "dest", "--keyspace=site", server=server)
    assert read_tree(source.parent / "dest") == read_tree(source)
    return sent


def test_a_pack_serves_patches_until_a_quarter_of_it_is_garbage(server, source, cache):
    publish(server, source)
    first, files = stored(cache)
    assert (len(first), files) == (1, 1)

    edit(source, range(80))
    assert publish(server, source) < 80 * 1000
    assert stored(cache) == (first, 81)

    edit(source, range(80, 120))
    assert publish(server, source) < 40 * 1000
    second, files = stored(cache)
    assert len(second) == 1 and second != first and files == 81

    edit(source, range(350, 400))
    assert publish(server, source) < 50 * 1000


@pytest.mark.main_rows("zeros")
@pytest.mark.parametrize("damage", ["zeros", "cut", "empty"])
def test_a_damaged_pack_costs_only_a_patch(server, source, cache, damage):
    publish(server, source)
    (pack,), _ = stored(cache)
    content = pack.read_bytes()
    kept = {"zeros": bytes(800_000) + content[800_000:], "cut": content[:-1000], "empty": b""}
    pack.write_bytes(kept[damage])
    edit(source, range(50))
    publish(server, source)


def test_a_killed_first_release_leaves_no_copy(server, source, cache, tmp_path):
    def unnamed_bytes(pid):
        total = 0
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                if descriptor.readlink().parent == cache and descriptor.stat().st_nlink == 0:
                    total += descriptor.stat().st_size
        return total

    with (
        Proxy(server.port, Hold(after=500_000)) as proxy,
        BackgroundCommand(tmp_path, "publish", source, "site", *SMALL_MESSAGES, server=proxy) as publisher,
    ):
        size = sum(len(content) for content in read_tree(source).values() if content)
        wait_until(lambda: unnamed_bytes(publisher.process.pid) >= size, 60, "the copy during the upload")
    assert sum(path.stat().st_size for path in cache.rglob("*") if path.is_file()) < 200_000
