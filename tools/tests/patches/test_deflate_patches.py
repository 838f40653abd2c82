"""Patches see through gzip and zip files, whatever their names and wherever their content has moved."""

import hashlib
import random

import pytest

from file_trees import read_tree
from generated_archives import ar_archive, gnu_gzip, revised, source_text, tar_archive, zipped, zlib_gzip
from local_files import write_tree
from mirrors import mirror_command
from streamdiff_tools import Server, observe, run, run_json, status, wait_until


def bundles(release):
    return {f"chunk{n}.js.gz": gnu_gzip(revised(n, 200_000, release), 9) for n in range(3)}


def wheel(release):
    members = {f"m{n}.py": revised(n, 20_000, release) for n in range(40)}
    return {f"app-1.{release}.whl": zipped({"logo.png": random.Random(1).randbytes(50_000)} | members)}


def blobs(release):
    """Equal in size and named by their hashes, so only the content tells which is whose predecessor."""
    layers = [zlib_gzip(revised(n, 200_000, release), flush_bytes=128_000) for n in range(8)]
    return {f"blobs/{hashlib.sha256(each).hexdigest()}": each for each in layers}


def image(release):
    return {"image.tar": tar_archive({"index.json": source_text(1, 50_000)} | blobs(release))}


def rootfs(release):
    """Its jar follows more members than the encoder walks through."""
    return {"root.tar": tar_archive({f"etc/{n}": b"%d" % n for n in range(300)} | jar(release))}


def package(release):
    return {"app.deb": ar_archive({"odd": b"2.0", "data.tar.gz": gnu_gzip(revised(1, 900_000, release))})}


def jar(release):
    """A third of its members stay as they are."""
    return {"app.jar": zipped({f"{n}.class": revised(n, 9_000, n % 3 * release) for n in range(90)})}


def layer(release):
    """Several frames long. Its halves change places around bytes that deflate only stores."""
    parts = [source_text(1, 8_000_000), random.Random(1).randbytes(300_000), source_text(2, 8_000_000)]
    return {"layer": gnu_gzip(b"".join(parts if release == 1 else reversed(parts)))}


def beside(release):
    return {f"app-{n}.tgz": gnu_gzip(revised(1, 900_000, n)) for n in range(1, release + 1)}


def disk(release):
    return {"disk.img.gz": gnu_gzip(revised(1, 100_000, release) + bytes(100_000_000) + revised(2, 600_000, release))}


def write_releases(work, make):
    """Returns both trees, and a fifth of the new files' size."""
    old, new = make(1), make(2)
    limit = sum(len(content) for name, content in new.items() if old.get(name) != content) // 5
    return write_tree(work / "old", old), write_tree(work / "new", new), limit


@pytest.mark.main_rows("wheel", "blobs", "beside", "image", "package")
@pytest.mark.parametrize("make", [bundles, wheel, blobs, image, rootfs, package, jar, layer, beside, disk])
def test_a_push_and_a_pull_cost_a_small_part_of_the_archives(server, tmp_path, make):
    old, new, limit = write_releases(tmp_path, make)
    run("push", old, "--atomic", server=server)
    pushed = run_json("push", new, "--base", old, "--delete-anyway", server=server)
    assert pushed["patched"] and pushed["bytes_sent"] < limit
    # The server encodes the way back itself.
    for dest, version in ((old, "v2"), (new, "v1")):
        flags = ("--delete", "--delete-anyway", "--delta=always")
        pulled = run_json("pull", dest, "--at", version, *flags, server=server)
        assert pulled["patches"] == 1 and pulled["bytes_received"] < limit
        run("verify", dest, "--at", version, server=server)


def test_the_source_of_the_last_push_is_the_base_if_its_tokens_are_related(server, tmp_path):
    for number, (seed, is_related) in enumerate([(1, False), (1, True), (2, False)]):
        files = {f"app-{number}.tgz": gnu_gzip(revised(seed, 5_000_000, number))}
        pushed = run_json("push", write_tree(tmp_path / str(number), files), "--delete-anyway", server=server)
        assert pushed.get("patched", False) == (pushed["bytes_sent"] < 300_000) == is_related


@pytest.mark.exhaustive
def test_a_mirror_and_a_pull_with_exclusions_get_deflate_frames(server, tmp_path):
    old, new, limit = write_releases(tmp_path, bundles)
    pull = ("pull", tmp_path / "dest", "--exclude=chunk0*")
    with Server(tmp_path / "target") as target:
        for tree in (old, new):
            run("push", tree, "--atomic", server=server)
            run(*mirror_command(server, target))
            pulled = run_json(*pull, server=target)
        assert status(target)["counters"]["mirror_patches_decoded"] == 1
    assert max(status(server)["counters"]["patch_sent_bytes"], pulled["bytes_received"]) < limit
    assert read_tree(tmp_path / "dest") == {name: each for name, each in bundles(2).items() if "0" not in name}


def test_a_repository_chains_them_and_keeps_them_in_a_prune(tmp_path):
    repo = tmp_path / "repo"
    run("repo", "init", repo)
    for release in (1, 2, 3):
        run("push", write_tree(tmp_path / "source", bundles(release)), "--repo", repo)
    run("repo", "prune", repo, "--keep-last=3")
    run("repo", "verify", repo)
    pulled = run_json("pull", write_tree(tmp_path / "dest", bundles(1)), "--delete", "--repo", repo)
    assert pulled["patches"] == 2 and pulled["bytes_received"] < 30_000
    assert read_tree(tmp_path / "dest") == bundles(3)


def test_a_server_keeps_one_encoding_of_a_plain_push(server, tmp_path):
    old, new, limit = write_releases(tmp_path, jar)
    # The first patch's job has ended when the server counts the second patch.
    for count, tree in enumerate([old, new, write_tree(tmp_path / "last", jar(2) | {"note": b"1"})]):
        run("push", tree, "--delta=never", server=server)
        wait_until(lambda n=count: observe(server)["counters"]["patches_encoded"] == n, 60, f"{count} patches")
    assert 0 < status(server)["counters"]["patch_cache_bytes"] < limit


def test_a_release_stores_one_patch_and_a_machine_that_missed_15_gets_them(tmp_path):
    repo = tmp_path / "repo"
    run("repo", "init", repo)
    members = {f"{n}.class": revised(n, 9_000, 0) for n in range(90)}
    dest = write_tree(tmp_path / "dest", {"app.jar": zipped(members)})
    run("push", dest, "--repo", repo)
    for release in range(1, 16):
        members |= {f"{n}.class": revised(n, 9_000, release) for n in range(release % 2, 90, 2)}
        run("push", write_tree(tmp_path / "source", {"app.jar": zipped(members)}), "--repo", repo)
    assert sum(content.startswith(b"SDRP") for content in read_tree(repo).values()) == 15
    assert run_json("pull", dest, "--delete", "--repo", repo)["patches"] == 15
    assert read_tree(dest) == {"app.jar": zipped(members)}


def test_half_written_and_damaged_archives_arrive_as_they_are(server, tmp_path):
    first, second, third = bundles(2).values()
    damaged = [first[:40_000], second[:30_000] + bytes(99) + second[30_000:], third + third[:5]]
    new = dict(zip(bundles(2), damaged, strict=True))
    run("push", write_tree(tmp_path / "old", bundles(1)), server=server)
    assert run_json("push", write_tree(tmp_path / "new", new), "--base", tmp_path / "old", server=server)["patched"]
    assert run_json("pull", tmp_path / "old", "--delete", server=server)["patches"] == 1
    assert read_tree(tmp_path / "old") == new
