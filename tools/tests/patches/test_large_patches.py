"""Dense edits travel as small patches, large patches live in files, and neither delays freeing a disk."""

import os
import random

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from mirrors import mirror_command
from streamdiff_tools import Server, keyspace, observe, run, run_json, wait_until

MB = 1_000_000


def noise(seed, size):
    return random.Random(seed).randbytes(size)


def model(step, size=5 * MB):
    """A header whose length depends on the step, and weights of which each step changes a byte in every 250."""
    weights = bytearray(noise(0, size))
    for seed in range(step):
        chance = random.Random(seed)
        for start in range(0, size, 250):
            offset = start + chance.randrange(250)
            weights[offset] = (weights[offset] + chance.choice((1, 255))) % 256
    return {"model": noise(step, 300 + 1001 * step) + weights}


def counter(server, name):
    return observe(server)["counters"][name]


def wait_for(server, name, value):
    wait_until(lambda: counter(server, name) == value, 60, f"{name} to be {value}", pause=0.25)


def push(tmp_path, files, *flags, server=None):
    return run_json("push", write_tree(tmp_path / "source", files), *flags, server=server)


def pull(dest, files, *flags, server=None):
    result = run_json("pull", dest, "--delete", *flags, server=server)
    assert result.get("patch_failure") is None
    is_equal = read_tree(dest) == files
    assert is_equal
    return result


@pytest.mark.main_rows("flags1")
@pytest.mark.parametrize("flags", [(), ("--atomic",)])
def test_dense_edits_cost_a_hundredth_in_pulls_and_mirrors(server, tmp_path, flags):
    old, new = model(0), model(1)
    with Server(tmp_path / "target") as target:
        push(tmp_path, old, *flags, server=server)
        run(*mirror_command(server, target))
        push(tmp_path, new, *flags, server=server)
        if flags:
            # A version is encoded when a receiver asks, and that receiver may not wait for it.
            pull(write_tree(tmp_path / "first", old), new, server=server)
        wait_for(server, "patches_encoded", 1)
        assert pull(write_tree(tmp_path / "dest", old), new, server=server)["patches"] == 1
        run(*mirror_command(server, target))
        assert counter(target, "mirror_patches_decoded") == 1
        assert keyspace(target)["root"] == keyspace(server)["root"]
    assert counter(server, "patch_sent_bytes") < counter(server, "patch_hits") * 5 * MB / 100


@pytest.mark.exhaustive
def test_dense_edits_cost_a_hundredth_in_a_repository(tmp_path):
    repository = tmp_path / "repo"
    run("repo", "init", repository)
    old, new = model(0), model(1)
    for files in (old, new):
        push(tmp_path, files, "--repo", repository)
    result = pull(write_tree(tmp_path / "dest", old), new, "--repo", repository)
    assert result["patches"] == 1 and result["bytes_received"] < 5 * MB / 100
    run("repo", "verify", repository)


def test_a_repository_patch_of_several_parts_starts_with_new_data(tmp_path):
    repository = tmp_path / "repo"
    run("repo", "init", repository)
    old, new = model(0, 6 * MB), model(1, 6 * MB) | {"added": noise(7, 9 * MB)}
    for files in (old, new):
        push(tmp_path, files, "--repo", repository)
    result = pull(write_tree(tmp_path / "dest", old), new, "--repo", repository)
    assert result["patches"] == 1 and 9 * MB < result["bytes_received"] < 9.2 * MB


def test_replaced_data_is_sampled_and_gets_no_patch(s3, tmp_path):
    run("repo", "init", s3.url)
    push(tmp_path, {"file": noise(1, 24 * MB)}, "--repo", s3.url)
    result = push(tmp_path, {"file": noise(2, 24 * MB)}, "--repo", s3.url)
    assert run_json("repo", "log", s3.url)["versions"][0]["keyspaces"][0]["patches"] == 0
    assert 0 < result["bytes_received"] < 12 * MB


def grow(server, tmp_path, number):
    """Pushes a version whose patch has about 1 MB."""
    files = {"stays": noise(0, MB), "changes": noise(number, MB)}
    push(tmp_path, files, server=server)
    return files


def test_patch_files_stay_within_their_budget_and_go_with_a_drop_or_restart(tmp_path):
    with Server(tmp_path / "data", "--patch-cache", "100kB", "--patch-disk", "1500kB") as server:
        versions = [grow(server, tmp_path, number) for number in (1, 2, 3)]
        wait_for(server, "patches_encoded", 2)
        assert MB < counter(server, "patch_file_bytes") < 1.5 * MB
        patches = [pull(write_tree(tmp_path / f"{n}", versions[n]), versions[2], server=server) for n in (0, 1)]
        assert [result["patches"] for result in patches] == [0, 1]
        run("drop", "default", "--yes", server=server)
        wait_for(server, "patch_file_bytes", 0)

        names = set(os.listdir(tmp_path / "data"))
        for number in (1, 2):
            grow(server, tmp_path, number)
        wait_for(server, "patches_encoded", 3)
        assert counter(server, "patch_file_bytes") > MB
        server.kill()
        assert set(os.listdir(tmp_path / "data")) == names


def free_bytes(disk):
    volume = os.statvfs(disk)
    return volume.f_bavail * volume.f_frsize


def test_patch_files_yield_to_the_disk_floor(tmp_path, small_disk):
    disk = small_disk(200)
    with Server(disk / "data", "--patch-cache", "100kB", "--disk-floor", "100MiB") as server:
        old, new = (grow(server, tmp_path, number) for number in (1, 2))
        wait_for(server, "patches_encoded", 1)
        assert counter(server, "patch_file_bytes") > MB
        with open(disk / "other", "wb") as other:
            os.posix_fallocate(other.fileno(), 0, free_bytes(disk) - (100 << 20) + MB // 4)
        wait_for(server, "patch_file_bytes", 0)
        wait_until(lambda: free_bytes(disk) > 100 << 20, 60, "the space of the patch")
        assert pull(write_tree(tmp_path / "dest", old), new, server=server)["patches"] == 0


def test_a_mirror_decodes_no_patch_near_the_disk_floor(server, tmp_path, small_disk):
    disk = small_disk(300)
    with Server(disk / "data", "--disk-floor", "150MiB") as target:
        push(tmp_path, model(0), server=server)
        run(*mirror_command(server, target))
        push(tmp_path, model(1), server=server)
        wait_for(server, "patches_encoded", 1)
        with open(disk / "other", "wb") as other:
            os.posix_fallocate(other.fileno(), 0, free_bytes(disk) - (150 << 20) - 7 * MB)
        with BackgroundCommand(tmp_path, *mirror_command(server, target), "--follow"):
            wait_until(lambda: counter(target, "mirror_patches_declined") > 0, 60, "the patch to be declined")
            (disk / "other").unlink()
            wait_until(lambda: keyspace(target)["root"] == keyspace(server)["root"], 60, "the new root")


@pytest.mark.alone  # the pause needs a measured rate of 16 MB/s, which a busy host may not reach
def test_a_push_pauses_deltas_that_save_little(tmp_path):
    """A fifth of each 10 kB stays, which is enough to keep requesting signatures on a slow link only."""
    old = noise(1, 12 * MB)
    new = b"".join(old[at : at + 2000] + noise(at, 8000) for at in range(0, len(old), 10_000))
    reused = []
    with Server(tmp_path / "data", "--patch-cache", "0") as server:
        for name, flags in (("auto", ("--rate-max", "50MB")), ("always", ("--delta", "always"))):
            push(tmp_path, {"file": old}, "--keyspace", name, server=server)
            reused.append(push(tmp_path, {"file": new}, "--keyspace", name, *flags, server=server)["bytes_reused"])
        assert keyspace(server, "auto")["root"] == keyspace(server, "always")["root"]
    assert 0 < reused[0] < 0.7 * reused[1]
