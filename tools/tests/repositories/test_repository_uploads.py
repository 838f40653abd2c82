"""Uploads to a repository keep their work: they resume, take turns, obey --rate-max and leave a full quota usable."""

import random
import threading
import time

import pytest

from background_command import BackgroundCommand
from faulty_proxy import s3_error
from file_trees import read_tree
from local_files import write_tree
from streamdiff_tools import run, run_json

MB = 1_000_000


@pytest.fixture(autouse=True)
def machine(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))


def noise(megabytes, seed=1):
    return {f"file-{number:02}": random.Random(f"{seed} {number}").randbytes(MB) for number in range(megabytes)}


def pulled(work, url, *flags):
    run("pull", work / "copy", "--repo", url, "--delete-anyway", *flags)
    return read_tree(work / "copy")


def uploaded(proxy):
    return sum(each.size for each in proxy.requests if each.method == "PUT")


def objects(bucket):
    return {name for name in bucket.names() if name.startswith("objects/")}


def stored_packs(bucket, proxy):
    large = [each.path for each in proxy.requests if each.size > MB]
    return [name for name in objects(bucket) if any(path.endswith(name) for path in large)]


def hold_packs(proxy, after):
    """Lets so many large objects pass, and holds the others until the returned event is set."""
    passed, release = [], threading.Event()

    def rule(request):
        if request.size > MB:
            passed.append(request.number)
            if passed.index(request.number) >= after:
                release.wait(120)

    proxy.arm(rule)
    return release


def test_a_killed_push_resumes_although_a_file_has_changed(s3, s3_proxy, tmp_path):
    run("repo", "keygen", tmp_path / "key", "--encryption")
    key = ("--encrypt-key", tmp_path / "key")
    run("repo", "init", s3.url, *key)
    files = noise(45)
    push = ("push", write_tree(tmp_path / "source", files), "--repo", s3.url, *key)
    release = hold_packs(s3_proxy, after=5)
    with BackgroundCommand(tmp_path, *push) as killed:
        killed.wait_until(lambda: len(stored_packs(s3, s3_proxy)) == 5, "five packs")
    s3_proxy.arm()
    assert "turn" in s3.names()

    files["file-00"] = b"longer" + files["file-00"]
    write_tree(tmp_path / "source", files)
    assert "waiting" not in run(*push).stderr
    release.set()
    assert 6 * MB < uploaded(s3_proxy) < 23 * MB
    assert pulled(tmp_path, s3.url, *key) == files
    assert "turn" not in s3.names()


def test_a_small_writer_and_a_prune_leave_a_large_upload_alone(s3, s3_proxy, tmp_path):
    run("repo", "init", s3.url)
    files = noise(12)
    large = ("push", write_tree(tmp_path / "large", files), "--repo", s3.url, "--keyspace=large")
    small = ("push", write_tree(tmp_path / "small", {"a": b"1"}), "--repo", s3.url, "--keyspace=small")
    release = hold_packs(s3_proxy, after=1)
    with BackgroundCommand(tmp_path, *large) as first:
        first.wait_until(lambda: stored_packs(s3, s3_proxy), "the first pack")
        assert "still running" in run("repo", "prune", s3.url).stdout
        with BackgroundCommand(tmp_path, *small) as second:
            second.wait_until(lambda: "waiting for another writer" in second.stderr.read_text(), "the wait")
            release.set()
            assert [first.process.wait(120), second.process.wait(120)] == [0, 0]
    assert uploaded(s3_proxy) < 13 * MB
    assert pulled(tmp_path, s3.url, "--keyspace=large") == files
    assert pulled(tmp_path, s3.url, "--keyspace=small") == {"a": b"1"}


def test_a_prune_on_another_machine_deletes_an_upload_that_has_failed(s3, s3_proxy, tmp_path, monkeypatch):
    run("repo", "init", s3.url)
    run("push", write_tree(tmp_path / "source", {"a": b"1"}), "--repo", s3.url)
    before = objects(s3)
    push = ("push", write_tree(tmp_path / "source", noise(2)), "--repo", s3.url)
    s3_proxy.arm(lambda request: s3_error(400, "InvalidRequest") if request.is_conditional_put else None)
    assert run(*push, codes=None).returncode != 0 and objects(s3) > before
    s3_proxy.arm()
    with monkeypatch.context() as other:
        other.setenv("XDG_STATE_HOME", str(tmp_path / "other"))
        assert run_json("repo", "prune", s3.url)["bytes_deleted"] > 2 * MB
    assert objects(s3) == before
    run(*push)
    assert pulled(tmp_path, s3.url) == read_tree(tmp_path / "source")


@pytest.mark.main_rows("AccessDenied")
@pytest.mark.parametrize("code", ["QuotaExceeded", "AccessDenied"])
def test_a_push_that_is_denied_midway_deletes_its_uploads(s3, s3_proxy, tmp_path, code):
    run("repo", "init", s3.url)
    run("push", write_tree(tmp_path / "source", {"a": b"1"}), "--repo", s3.url)
    before = s3.names()

    def quota(request):
        is_over = request.method == "PUT" and len(objects(s3) - set(before)) > 0
        return s3_error(403, code) if is_over else None

    s3_proxy.arm(quota)
    refused = run("push", write_tree(tmp_path / "source", noise(9)), "--repo", s3.url, codes=None)
    assert refused.returncode != 0 and "were deleted" in refused.stderr
    s3_proxy.arm()
    assert pulled(tmp_path, s3.url) == {"a": b"1"}
    assert s3.names() == before


def test_a_push_that_fills_the_disk_leaves_space_for_the_next(small_disk, tmp_path):
    repository = small_disk(12) / "repo"
    run("repo", "init", repository)
    run("push", write_tree(tmp_path / "first", {"a": b"1"}), "--repo", repository)
    before = read_tree(repository)
    refused = run("push", write_tree(tmp_path / "large", noise(20) | {"a": b"1"}), "--repo", repository, codes=(1,))
    assert "no space left" in refused.stderr and read_tree(repository) == before
    run("push", write_tree(tmp_path / "second", noise(8)), "--repo", repository, "--delete-anyway")
    assert pulled(tmp_path, repository) == noise(8)


@pytest.mark.parametrize("storage", ["directory", "s3"])
def test_rate_max_slows_uploads_and_downloads(s3, tmp_path, storage):
    url = s3.url if storage == "s3" else tmp_path / "repo"
    run("repo", "init", url)
    source = write_tree(tmp_path / "source", noise(1))
    for command in (("push", source, "--repo"), ("pull", tmp_path / "copy", "--repo"), ("repo", "verify")):
        start = time.monotonic()
        run(*command, url, "--rate-max=2MB")
        assert time.monotonic() - start > 0.49
    assert read_tree(tmp_path / "copy") == noise(1)
    assert "write which" in run("repo", "verify", url, "--rate-max=1Mb", codes=(64,)).stderr


def test_new_data_gets_no_patch_and_an_edit_beside_it_does(tmp_path):
    repository = tmp_path / "repo"
    run("repo", "init", repository)
    files = noise(3)
    edited = {name: b"edit".join(data[at : at + 9000] for at in range(0, MB, 9000)) for name, data in files.items()}
    patches = []
    for version in ({"a": bytes(MB)}, files, edited):
        run("push", write_tree(tmp_path / "source", version), "--repo", repository)
        patches.append(run_json("repo", "log", repository)["versions"][0]["keyspaces"][0]["patches"])
    assert patches == [0, 0, 1]
