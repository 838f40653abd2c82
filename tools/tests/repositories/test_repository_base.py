"""`push --repo --base` encodes its patch from a local copy of the previous version, instead of downloading that."""

import json
import mmap
import random

import pytest

from file_trees import read_tree
from local_files import wait_until_cacheable, write_tree
from published_repository import PublishedRepository
from snapshots import write_entries
from streamdiff_tools import run

SIZE = 400_000


def release(number):
    """Incompressible, with a change in every piece."""
    content = bytearray(random.Random(1).randbytes(SIZE))
    content[::1000] = bytes([number]) * (SIZE // 1000)
    return {"model": bytes(content), "notes": b"release %d" % number}


@pytest.fixture
def repo(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))
    return PublishedRepository(tmp_path)


def push(repo, source, *flags):
    done = run("push", source, "--repo", repo.url, *repo.writing, "--json", *flags)
    return json.loads(done.stdout), done.stderr


def check_patch(repo, dest, files):
    result = repo.pull(dest, "--delete")
    assert (result["patches"], result.get("patch_failure")) == (1, None) and read_tree(dest) == files
    assert result["bytes_received"] < SIZE // 10


def test_neither_patches_nor_merges_download_content(repo, tmp_path):
    trees = [write_tree(tmp_path / f"release-{number}", release(number)) for number in range(5)]
    push(repo, trees[0])
    repo.pull(tmp_path / "dest")
    uploads = []
    for number in range(1, 5):
        result, warnings = push(repo, trees[number], "--base", trees[number - 1])
        assert result["bytes_received"] < SIZE // 10 and "patch_fallback" not in result and not warnings
        uploads.append(result["bytes_sent"])
        check_patch(repo, tmp_path / "dest", release(number))
    assert max(uploads) > SIZE * 1.9, "no push has merged layers"
    run("repo", "verify", repo.url, *repo.reading[2:])
    repo.pull(tmp_path / "fresh")
    assert read_tree(tmp_path / "fresh") == release(4)


@pytest.mark.main_rows("wrong-has root")
@pytest.mark.parametrize(("base", "reason"), [("wrong", "has root"), ("missing", "missing")])
def test_a_useless_base_is_reported_and_replaced_by_a_download(repo, tmp_path, base, reason):
    repo.push(release(1))
    write_tree(tmp_path / "wrong", release(7))
    result, warnings = push(repo, write_tree(tmp_path / "new", release(2)), "--base", tmp_path / base)
    assert reason in result["patch_fallback"] and warnings.count("is not used, so the push downloads") == 1
    assert result["bytes_received"] > SIZE
    check_patch(repo, write_tree(tmp_path / "dest", release(1)), release(2))


def test_a_base_that_differs_from_its_scan_is_replaced_by_a_download(repo, tmp_path, small_disk):
    old = write_tree(small_disk(4) / "old", release(1))
    wait_until_cacheable()
    push(repo, old)
    with open(old / "model", "r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        assert mapped[:1] != b"x"  # the read maps the page, so the write causes no fault
        stamp = (old / "model").stat().st_ctime_ns
        mapped[:1] = b"x"
        if (old / "model").stat().st_ctime_ns != stamp:
            pytest.skip("this kernel notes every write to a mapped page")
    result, warnings = push(repo, write_tree(tmp_path / "new", release(2)), "--base", old)
    assert "model" in result["patch_fallback"] and "is not used" in warnings
    check_patch(repo, write_tree(tmp_path / "dest", release(1)), release(2))


def test_entries_that_the_source_lacks_stay_with_no_delete(repo, tmp_path):
    old = write_tree(tmp_path / "old", release(1) | {"kept": b"kept"})
    push(repo, old)
    result, _ = push(repo, write_tree(tmp_path / "new", release(2)), "--base", old, "--no-delete")
    assert "patch_fallback" not in result and result["bytes_received"] < SIZE * 1.2
    check_patch(repo, old, release(2) | {"kept": b"kept"})


def test_a_file_of_entries_is_a_base(repo, tmp_path):
    values = {f"key/{number}": random.Random(number).randbytes(500).hex() for number in range(400)}
    old = write_entries(tmp_path / "old.ndjson", values)
    new = write_entries(tmp_path / "new.ndjson", {key: value + "!" for key, value in values.items()})
    push(repo, old)
    result, warnings = push(repo, new, "--base", old)
    assert result["bytes_received"] < SIZE // 10 and not warnings
    pulled = repo.pull(old)
    assert (pulled["patches"], pulled["root"]) == (1, result["root"])
