"""The copy that `publish` keeps without a flag."""

import fcntl
import json
import os
import random
import shutil
import subprocess
from pathlib import Path

import pytest

from file_trees import read_tree
from initialized_server import command
from local_files import write_tree
from mishaps import weights

SIZE = 600_000


@pytest.fixture
def publish(server, tmp_path, monkeypatch):
    """Overwrites the model with a step of its training, and publishes it."""
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)

    def run(step, *flags, to="app", size=SIZE, **variables):
        source = write_tree(tmp_path / "source", {"model": weights(1, size, step), "config": b"unchanged"})
        done = command("publish", source, to, "--json", *flags, **variables)
        assert "warning" not in done.stderr
        return json.loads(done.stdout)

    return run


def copy_of(result):
    return Path(result["kept_base"]["path"])


def is_small(result):
    return result["patched"] and result["bytes_sent"] < SIZE / 10


def has_arrived(work):
    command("deploy", "app", work / "machine", "--once")
    return read_tree(work / "machine/current") == read_tree(work / "source")


def test_the_copy_is_private_named_once_and_updated_in_part(publish, tmp_path):
    source = write_tree(tmp_path / "source", {"model": weights(1, SIZE), "config": b"unchanged"})
    notices = [command("publish", source, name).stderr for name in ("app", "other")]
    copy = copy_of(publish(1))
    assert [str(copy.parent) in each for each in notices] == [True, False]
    assert not any(path.stat().st_mode & 0o077 for path in (copy, *copy.iterdir()))
    [config] = [path for path in copy.iterdir() if path.read_bytes() == b"unchanged"]
    written = config.stat().st_ctime_ns
    assert is_small(publish(2)) and has_arrived(tmp_path)
    assert config.stat().st_ctime_ns == written
    assert [path.read_bytes() for path in copy.iterdir() if path.stat().st_size == SIZE] == [weights(1, SIZE, 2)]


def test_no_keep_base_removes_the_copies_for_every_address(publish, server):
    alias = server.address.replace("127.0.0.1", "localhost")
    results = [publish(1), publish(2, "--server", alias)]
    assert is_small(results[1])
    copies = set(map(copy_of, results))
    other = copy_of(publish(1, to="other"))
    publish(2, "--no-keep-base", "--dry-run")
    assert sum(copy.exists() for copy in copies) == 2
    assert "kept_base" not in publish(2, "--no-keep-base")
    assert not any(copy.exists() for copy in copies) and other.exists()


def test_a_stale_or_foreign_cache_is_named(publish, tmp_path):
    cache = tmp_path / "cache"

    def notes(seed):
        source = write_tree(tmp_path / "source", {"model": weights(seed, 3 * SIZE)})
        return command("publish", source, "app", STREAMDIFF_CACHE_DIR=str(cache)).stderr

    notes(1)
    shutil.copytree(cache, tmp_path / "saved")
    assert "cache" not in notes(2)
    shutil.rmtree(cache)
    shutil.copytree(tmp_path / "saved", cache)
    assert "the cache is older than v2" in notes(3)
    if os.geteuid() == 0:
        subprocess.run(["chown", "-R", "nobody", cache], check=True)
        assert "belongs to user nobody" in notes(4)


def test_another_model_on_a_new_channel_leaves_the_copy_of_stable(publish, tmp_path):
    publish(1, size=3 * SIZE)
    command("publish", write_tree(tmp_path / "trial", {"model": weights(2, 3 * SIZE), "config": b"other"}), "app:trial")
    result = publish(2, size=3 * SIZE)
    assert result["patched"] and result["bytes_sent"] < SIZE / 2 and has_arrived(tmp_path)


def test_the_least_recently_used_copy_goes_but_not_one_that_was_asked_for(publish, small_disk, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(small_disk(17) / "cache"))
    copies = {"asked": copy_of(publish(1, "--keep-base", to="asked"))}
    for name in ("a", "b", "a", "c"):
        copies[name] = copy_of(publish(1, to=name))
    assert "kept_base" not in publish(1, to="large", size=3 * SIZE)
    assert [name for name, copy in copies.items() if copy.exists()] == ["asked", "a", "c"]


def test_a_locked_damaged_or_unusable_cache_fails_nothing(publish, tmp_path):
    copy = copy_of(publish(1))
    lock = os.open(copy, os.O_RDONLY)
    fcntl.flock(lock, fcntl.LOCK_EX)
    locked = publish(2)
    os.close(lock)
    assert is_small(locked) and "kept_base" not in locked
    assert is_small(publish(3)), "the copy is one version behind"
    [model] = [path for path in copy.iterdir() if path.stat().st_size == SIZE]
    model.write_bytes(bytes(SIZE))
    assert not is_small(publish(4)) and has_arrived(tmp_path)
    assert is_small(publish(5))
    shutil.rmtree(copy.parent)
    copy.parent.write_text("not a directory")
    assert "kept_base" not in publish(6)
    inside = tmp_path / "source/cache"
    assert "kept_base" not in publish(7, "--exclude=cache", STREAMDIFF_CACHE_DIR=inside)


def test_the_copy_serves_after_a_rollback_and_on_another_channel(publish, tmp_path):
    publish(1)
    publish(2)
    command("rollback", "app")
    assert is_small(publish(3, to="app:staging"))
    assert is_small(publish(4)) and has_arrived(tmp_path)


@pytest.mark.parametrize("flags", [[], ["--keep-base"]], ids=["automatic", "asked"])
def test_channels_with_unrelated_content_get_a_copy_each(publish, tmp_path, flags):
    results = []
    for step in range(3):
        for seed, channel in enumerate(("stable", "staging")):
            source = write_tree(tmp_path / channel, {"model": weights(seed, 2 * SIZE, step)})
            results.append(json.loads(command("publish", source, f"app:{channel}", "--json", *flags).stdout))
    assert [is_small(each) for each in results] == [False, False, True, True, True, True]
    copies = set(map(copy_of, results))
    assert sum(copy.exists() for copy in copies) == 2
    for summary in copy_of(results[0]).parent.glob("*/summary"):
        summary.write_bytes(b"")
    command("publish", source, "app:staging", "--no-keep-base")
    assert not any(copy.exists() for copy in copies)


@pytest.mark.usefixtures("publish")
def test_the_copies_of_two_channels_share_equal_files_until_one_changes(tmp_path):
    video = random.Random(1).randbytes(5_000_000)

    def release(seed, step, video):
        files = {"model": weights(seed, 2 * SIZE, step), "video": video}
        source = write_tree(tmp_path / "source", files)
        result = json.loads(command("publish", source, f"app:channel{seed}", "--json").stdout)
        return next(path for path in copy_of(result).iterdir() if path.stat().st_size == len(video))

    first, second = [release(seed, step, video) for step in range(2) for seed in range(2)][-2:]
    assert first != second and first.samefile(second)
    edited = b"edit" + video[4:]
    assert release(0, 2, edited).read_bytes() == edited
    assert second.read_bytes() == video


def test_no_keep_base_names_a_copy_that_it_cannot_remove(publish, tmp_path, small_disk, monkeypatch):
    disk = small_disk(17)
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(disk))
    copy = copy_of(publish(1))
    subprocess.run(["mount", "-o", "remount,ro", disk], check=True)
    assert is_small(publish(2))
    assert f"could not remove {copy}" in command("publish", tmp_path / "source", "app", "--no-keep-base").stderr


def test_unrelated_content_travels_once_and_without_a_patch(publish, tmp_path):
    publish(1)
    size = 9_000_000
    (tmp_path / "source/model").write_bytes(random.Random(2).randbytes(size))
    result = json.loads(command("publish", tmp_path / "source", "app", "--json").stdout)
    assert not result["patched"] and "resemble" in result["patch_fallback"]
    assert result["bytes_sent"] < 1.05 * size and result["entries_changed"] == 1
    assert has_arrived(tmp_path)


@pytest.mark.parametrize("withdrawn", [{"model": weights(9, 3 * SIZE)}, {}], ids=["replaced", "deleted"])
@pytest.mark.usefixtures("publish")
def test_a_patch_says_why_a_large_file_has_travelled_whole(tmp_path, withdrawn):
    library = {"library": weights(2, 4 * SIZE)}
    publish_files(tmp_path, library | {"model": weights(1, 3 * SIZE)})
    (tmp_path / "source/model").unlink()
    publish_files(tmp_path, library | withdrawn)
    command("rollback", "app")
    hotfix = publish_files(tmp_path, {"model": weights(1, 3 * SIZE, 1)})
    assert hotfix["patched"] and "not the channel's version" in hotfix["patch_fallback"]
    retrained = publish_files(tmp_path, {"model": weights(3, 3 * SIZE)})
    assert retrained["patched"] and "model has travelled whole, because it hardly" in retrained["patch_fallback"]
    assert "patch_fallback" not in publish_files(tmp_path, {"added": weights(4, 3 * SIZE)})
    assert has_arrived(tmp_path)


def publish_files(work, files, *flags):
    return json.loads(command("publish", write_tree(work / "source", files), "app", "--json", *flags).stdout)


def large_files(copy):
    return [path for path in copy.iterdir() if path.stat().st_size > SIZE]


@pytest.mark.usefixtures("publish")
@pytest.mark.parametrize("flags", [[], ["--keep-base"]], ids=["automatic", "asked"])
def test_a_large_file_is_edited_in_the_copy(tmp_path, flags):
    image = bytearray(random.Random(1).randbytes(5_000_000))
    copy = copy_of(publish_files(tmp_path, {"image": bytes(image)}, *flags))
    edits = {
        "overwrite": (slice(100, 104), b"edit"),
        "zeros": (slice(1_000_000, 1_400_000), bytes(400_000)),
        "append": (slice(5_000_000, None), b"appended"),
        "insert": (slice(4_000_000, 4_000_000), b"inserted"),
        "truncate": (slice(4_500_000, None), b""),
    }
    with large_files(copy)[0].open("rb") as first:
        for name, (place, text) in edits.items():
            image[place] = text
            assert is_small(publish_files(tmp_path, {"image": bytes(image)}, *flags)), name
            assert os.pread(first.fileno(), 2 * len(image), 0) == image, name
    assert has_arrived(tmp_path)


@pytest.mark.usefixtures("publish")
def test_an_edit_spares_a_copied_file_that_is_shared_and_replaces_one_that_is_damaged(tmp_path):
    body = random.Random(1).randbytes(5_000_000)

    def release(**marks):
        files = {name: mark + body for name, mark in marks.items()}
        result = publish_files(tmp_path, files)
        assert {path.read_bytes() for path in large_files(copy_of(result))} == set(files.values())
        return result

    copy = copy_of(release(a=b"0", b=b"0", c=b"0"))
    assert is_small(release(a=b"1", b=b"0", c=b"0")), "other paths still need the old file"
    assert is_small(release(a=b"1", b=b"2", c=b"3")), "two paths have the same old file"
    for path in large_files(copy):
        os.link(path, tmp_path / f"link-{path.read_bytes()[:1].decode()}")
    assert is_small(release(a=b"4", b=b"4", c=b"4"))
    assert all((tmp_path / f"link-{mark}").read_bytes() == mark.encode() + body for mark in "123")
    large_files(copy)[0].write_bytes(bytes(1 + len(body)))
    release(a=b"5", b=b"5", c=b"5")
    assert has_arrived(tmp_path)


@pytest.mark.usefixtures("publish")
def test_a_lightly_edited_image_gets_its_first_copy_after_a_larger_change(tmp_path):
    source = write_tree(tmp_path / "source", {"image": b""})
    os.truncate(source / "image", 128 << 20)
    command("publish", source, "app", "--no-keep-base")
    has_copy = []
    for size in (10, 1_000_000, 20):
        with (source / "image").open("r+b") as image:
            image.write(random.Random(size).randbytes(size))
        has_copy.append("kept_base" in json.loads(command("publish", source, "app", "--json").stdout))
    assert has_copy == [False, True, True]
