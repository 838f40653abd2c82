"""A pull from a known version takes a patch, every other pull compares once, and both end at the keyspace's root."""

import json
import mmap
import os
import random
import shutil
import struct
import subprocess

import pytest

import snapshots
from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import wait_until_cacheable, write_tree
from lock_step import run_in_lock_step
from streamdiff_tools import BINARY, ndjson, observe, run, run_json, status, wait_until
from sync_client import crc32c


def text(seed, size):
    return random.Random(seed).randbytes(size // 2).hex("\n", 30).encode()


def edit(path, seed=0):
    content = path.read_bytes()
    offset = random.Random(seed).randrange(len(content))
    path.write_bytes(content[:offset] + b"inserted" + content[offset:])


def pull(dest, server, *flags, patches):
    """Pulls, and checks that it took this many patches without a fallback."""
    result = run_json("pull", dest, *flags, server=server)
    assert (result["patches"], result.get("patch_failure")) == (patches, None)
    return result


def wait_for_patches(server, count):
    wait_until(lambda: observe(server)["counters"]["patches_encoded"] == count, 60, "the patches", pause=0.25)


@pytest.fixture
def trees(tmp_path, server):
    """A source that has been pushed, and a copy of it."""
    source = write_tree(tmp_path / "source", {f"d{n % 3}/{n}": text(n, 20_000) for n in range(12)})
    run("push", source, server=server)
    assert pull(tmp_path / "dest", server, patches=0)["mode"] == "full"
    return source, tmp_path / "dest"


@pytest.mark.quick
def test_a_patch_carries_every_kind_of_change_and_writes_no_old_inode(server, trees, tmp_path):
    source, dest = trees
    subprocess.run(["cp", "-al", dest, tmp_path / "linked"], check=True)
    before = read_tree(dest)
    edit(source / "d0/0")
    (source / "d0/3").unlink()
    (source / "d0/6").chmod(0o600)
    (source / "d1").rename(source / "moved")
    (source / "d2/2").unlink()
    write_tree(source, {"d2/2/below": b"a file has become a directory", "empty": b""})
    (source / "link").symlink_to("empty")
    run("push", source, server=server)
    result = pull(dest, server, patches=1)
    assert result["mode"] == "merkle" and result["bytes_received"] < 3000
    run("verify", dest, server=server)
    assert read_tree(dest) == read_tree(source)
    assert read_tree(tmp_path / "linked") == before
    assert (tmp_path / "linked/d0/6").stat().st_mode & 0o777 != 0o600
    assert (dest / "moved/1").samefile(tmp_path / "linked/d1/1")
    assert pull(dest, server, patches=0)["mode"] == "equal"


def test_a_chain_writes_only_its_net_effect(server, trees):
    source, dest = trees
    original = (source / "d0/3").read_bytes()
    inode = (dest / "d0/3").stat().st_ino
    write_tree(source, {"passing": text(50, 30_000), "new": text(51, 30_000), "d0/3": b"for a while"})
    run("push", source, server=server)
    (source / "new").rename(source / "renamed")
    (source / "d1/1").rename(source / "first")
    run("push", source, server=server)
    (source / "passing").unlink()
    (source / "first").rename(source / "second")
    edit(source / "renamed")
    write_tree(source, {"d0/3": original})
    run("push", source, server=server)
    wait_for_patches(server, 3)
    assert pull(dest, server, patches=3)["entries_changed"] == 3
    assert read_tree(dest) == read_tree(source) and (dest / "d0/3").stat().st_ino == inode


@pytest.mark.parametrize("patches", [1, 0])
def test_the_guard_acts_before_the_first_write_and_discounts_renames(server, trees, patches):
    source, dest = trees
    flags = [] if patches else ["--delta=never"]
    before = read_tree(dest)
    for name in ("d1", "d2"):
        shutil.move(source / name, source.parent / name)
    write_tree(source, {"a-first": b"new"})
    run("push", source, "--delete-anyway", server=server)
    changed = dest.stat().st_mtime_ns
    assert "8 of the 12 files" in run("pull", dest, *flags, server=server, codes=(5,)).stderr
    assert status(server)["counters"]["patch_hits"] == patches
    assert read_tree(dest) == before and dest.stat().st_mtime_ns == changed
    for name in ("d1", "d2"):
        shutil.move(source.parent / name, source / name)
    (source / "a-first").unlink()
    run("push", source, server=server)
    for name in ("d1", "d2"):
        (source / name).rename(source / f"new-{name}")
    run("push", source, server=server)
    pull(dest, server, *flags, patches=patches)
    assert read_tree(dest) == read_tree(source)


def test_options_take_a_patch_or_compare(server, trees, tmp_path):
    source, dest = trees
    copies = [shutil.copytree(dest, tmp_path / f"copy-{number}") for number in range(4)]
    before = read_tree(dest)
    edit(source / "d0/0")
    edit(source / "d1/1")
    (source / "d2/2").unlink()
    run("push", source, server=server)
    snapshot, second = snapshots.create(server), read_tree(source)

    planned = run_json("pull", dest, "--dry-run", server=server)
    assert planned["entries_changed"] == 3 and read_tree(dest) == before
    pull(dest, server, "--no-delete", "--rate-max", "1MiB/s", patches=1)
    assert read_tree(dest) == before | second
    pull(copies[0], server, "--delete", "--exclude", "/d1/1", patches=0)
    assert read_tree(copies[0]) == second | {"d1/1": before["d1/1"]}
    pull(copies[3], server, "--delete", "--delta", "never", patches=0)

    edit(source / "d0/3")
    run("push", source, server=server)
    pull(copies[1], server, "--delete", "--at", snapshot, patches=1)
    assert read_tree(copies[1]) == second
    with BackgroundCommand(tmp_path, "pull", copies[2], "--follow", "--replace", server=server) as follow:
        follow.wait_until(lambda: observe(server)["counters"]["patch_hits"] == 3, "a patch for the first round")
        follow.wait_until(lambda: (copies[2] / "d0/3").read_bytes() == (source / "d0/3").read_bytes(), "its files")


@pytest.mark.main_rows("ndjson", "archive")
@pytest.mark.parametrize("kind", ["ndjson", "values", "file", "archive"])
def test_other_destinations_take_patches(server, tmp_path, kind):
    source, dest = tmp_path / "source", tmp_path / "dest"
    changing = source / "file" if kind == "archive" else source
    changing.parent.mkdir(exist_ok=True)
    ndjson(changing, 1000)
    pushing = {"values": ["--key", "key"], "file": ["--file"], "archive": ["--archive"]}.get(kind, [])
    pulling = [] if kind == "ndjson" else [f"--{kind}"]
    run("push", source, *pushing, server=server)
    pull(dest, server, *pulling, patches=0)
    for number in range(2):
        changing.write_text(changing.read_text().split("\n", 1)[1].replace(" item ", f" changed {number} ", 30))
        run("push", source, *pushing, server=server)
    wait_for_patches(server, 2)
    pull(dest, server, *pulling, patches=2)
    pulled = dest / "file" if kind == "archive" else dest
    assert sorted(pulled.read_text().splitlines()) == sorted(changing.read_text().splitlines())
    run("verify", dest, *pushing, server=server)


def test_a_chain_of_many_changes_crosses_pages(server, tmp_path):
    chance = random.Random(1)
    entries = {f"key/{number:05}": f"value {number}" for number in range(0, 12_000, 2)}
    source, dest = tmp_path / "source.ndjson", tmp_path / "dest.ndjson"
    run("push", snapshots.write_entries(source, entries), server=server)
    pull(dest, server, patches=0)
    for deleted in (slice(0, 100), slice(1000, 3200)):
        for key in sorted(entries)[deleted]:
            del entries[key]
        entries |= {f"key/{number:05}": "x" * chance.randrange(400) for number in chance.sample(range(12_001), 700)}
        run("push", snapshots.write_entries(source, entries), server=server)
    wait_for_patches(server, 2)
    pull(dest, server, patches=2)
    assert {line["key"]: line["value"] for line in map(json.loads, dest.read_text().splitlines())} == entries


def test_a_patch_obeys_the_requested_rate(server, trees):
    source, dest = trees
    run("push", write_tree(source, {"new": random.Random(1).randbytes(400_000)}), server=server)
    assert pull(dest, server, "--rate-max", "300kB/s", patches=1)["seconds"] > 0.8


def test_versions_are_pulled_by_patch(server, trees):
    source, dest = trees
    for number in range(3):
        edit(source / "d0/0", number)
        run("push", source, "--atomic", server=server)
        result = run_json("pull", dest, server=server)
        assert result["patches"] == 1 and result["version"] == number + 2
        assert read_tree(dest) == read_tree(source)


def test_a_follower_serves_patches(group, tmp_path):
    follower = group.followers()[0]
    source = write_tree(tmp_path / "source", {"file": text(1, 50_000)})
    run("push", source, server=group)
    pull(tmp_path / "dest", follower, patches=0)
    counters = lambda: status(follower)["counters"]  # noqa: E731
    wait_until(lambda: run("get", "file", server=follower) and counters()["follower_reads"], 60, "a follower read")
    edit(source / "file")
    run("push", source, server=group)
    wait_for_patches(follower, 1)
    pull(tmp_path / "dest", follower, patches=1)
    assert counters()["patch_hits"] == 1 and read_tree(tmp_path / "dest") == read_tree(source)


def damage_patch(flight, keeps_checksum_valid):
    """Flips a bit of a `root_patch` message in whole HTTP/2 frames. Returns whether there was one."""
    data, start = [], 0
    while start < len(flight):
        end = start + 9 + int.from_bytes(flight[start : start + 3], "big")
        if flight[start + 3] == 0:
            data += range(start + 9, end)
        start = end
    while data:
        length = int.from_bytes(bytes(flight[offset] for offset in data[1:5]), "big")
        message, data = data[5 : 5 + length], data[5 + length :]
        if bytes(flight[offset] for offset in message[:2]) != b"\x82\x01":
            continue
        field = message[next(n for n in range(2, 7) if flight[message[n]] < 0x80) + 1 :]
        flight[field[len(field) * 3 // 4]] ^= 1
        if keeps_checksum_valid:
            checksum = struct.pack("<I", crc32c(bytes(flight[offset] for offset in field[4:])))
            for offset, byte in zip(field, checksum, strict=False):
                flight[offset] = byte
        return True
    return False


@pytest.mark.main_rows("True")
@pytest.mark.parametrize("keeps_checksum_valid", [False, True])
def test_a_damaged_patch_leads_to_a_comparison(server, trees, keeps_checksum_valid):
    source, dest = trees
    write_tree(source, {"new": random.Random(1).randbytes(4000)})
    edit(source / "d0/0")
    run("push", source, server=server)
    wait_for_patches(server, 1)
    damaged = []

    def alter(flight):
        if not damaged and damage_patch(flight, keeps_checksum_valid):
            damaged.append(True)

    result = json.loads(run_in_lock_step("pull", dest, "--json", server=server, alter=alter).stdout)
    assert damaged and result["patches"] == 0
    assert ("on the way" in result["patch_failure"]) != keeps_checksum_valid
    assert read_tree(dest) == read_tree(source)


def test_a_pull_without_tmpdir_decodes_in_dest(server, trees, tmp_path, monkeypatch):
    source, dest = trees
    edit(source / "d0/0")
    run("push", source, server=server)
    monkeypatch.setenv("TMPDIR", str(tmp_path / "missing"))
    pull(dest, server, patches=1)
    assert read_tree(dest) == read_tree(source)


def test_a_pull_that_fits_only_without_its_patch_compares(server, tmp_path, small_disk, monkeypatch):
    disk = small_disk(8)
    old, added = text(1, 2_500_000), text(2, 2_000_000)
    source = write_tree(tmp_path / "source", {"file": old})
    run("push", source, server=server)
    dest = shutil.copytree(source, disk / "dest")
    run("push", write_tree(source, {"file": old + added}), server=server)
    wait_for_patches(server, 1)
    monkeypatch.setenv("TMPDIR", str(disk))
    assert "space for the decoded changes" in run_json("pull", dest, "--delete", server=server)["patch_failure"]
    assert read_tree(dest) == read_tree(source)


@pytest.mark.main_rows("2-1-300000")
@pytest.mark.parametrize(("pushes", "count", "size"), [(1, 400, 200), (2, 1, 300_000)])
def test_patches_whose_keys_and_values_exceed_half_of_tmpdir_are_decoded_in_dest(
    server, trees, small_disk, monkeypatch, pushes, count, size
):
    source, dest = trees
    for number in range(pushes):
        write_tree(source, {f"{number}-{n:0200}": text(100 + number, size) for n in range(count)})
        run("push", source, server=server)
    wait_for_patches(server, pushes)
    monkeypatch.setenv("TMPDIR", str(small_disk(1)))
    pull(dest, server, patches=pushes)
    assert read_tree(dest) == read_tree(source)


@pytest.mark.parametrize("name", ["file", "renamed"])
def test_a_stale_scan_cache_leads_to_a_comparison(server, tmp_path, small_disk, name):
    dest = write_tree(small_disk(4) / "dest", {"file": text(1, 100_000), "other": b"other"})
    with open(dest / "file", "r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:1] = b"1"
        wait_until_cacheable()
        run("push", dest, "--allow=open-files", server=server)
        # A push caches no open file.
        run("pull", dest, server=server)
        source = write_tree(tmp_path / "source", {name: bytes(mapped) + b"more", "other": b"other"})
        run("push", source, "--delete-anyway", server=server)
        stamp = (dest / "file").stat().st_ctime_ns
        mapped[:1] = b"2"
        if (dest / "file").stat().st_ctime_ns != stamp:
            pytest.skip("this kernel notes every write to a mapped page")
    result = run_json("pull", dest, "--delete", "--delete-anyway", server=server)
    assert result["patches"] == 0 and result["patch_failure"]
    assert read_tree(dest) == read_tree(source)


def test_round_trips_and_wrong_guesses(server, tmp_path):
    source = write_tree(tmp_path / "source", {f"d{n % 20}/{n}": text(n, 3000) for n in range(1500)})
    run("push", source, server=server)
    known, edited = (shutil.copytree(source, tmp_path / name) for name in ("known", "edited"))
    edit(edited / "d0/0")
    wait_until_cacheable()

    def count(dest, mode, patches):
        done = run_in_lock_step("pull", dest, "--delete", "--json", server=server)
        result = json.loads(done.stdout)
        assert (result["mode"], result["patches"]) == (mode, patches)
        assert read_tree(dest) == read_tree(source)
        return done.round_trips

    # The first pull asks whether the keyspace is an archive. The second one knows from its scan cache.
    assert count(known, "equal", 0) == 2
    assert count(known, "equal", 0) == 1
    for number in range(0, 1500, 7):
        edit(source / f"d{number % 20}/{number}")
    run("push", source, server=server)
    wait_for_patches(server, 1)
    assert count(known, "merkle", 1) == 1
    assert 3 < count(edited, "merkle", 0) <= 11

    before = read_tree(known)
    run("put", "key", "value", "--keyspace", "plain", server=server)
    assert f"{known} must be a file" in run("pull", known, "--keyspace", "plain", server=server, codes=(5,)).stderr
    missing = run("pull", known, "--keyspace", "missing", "--delete-anyway", server=server, codes=(1,))
    assert "there is no keyspace missing" in missing.stderr and read_tree(known) == before
    os.utime(source / "d1/1", (1000, 1000))
    run("push", source, "--archive", "--keyspace", "archive", server=server)
    run("pull", known, "--keyspace", "archive", server=server)
    assert (known / "d1/1").stat().st_mtime == 1000


def test_few_files_are_synced_one_by_one_before_they_get_their_names(server, trees, tmp_path):
    source, dest = trees

    def calls():
        run("push", source, server=server)
        log = tmp_path / "calls"
        trace = ["strace", "-f", "--seccomp-bpf", "-y", "-e", "trace=fsync,syncfs,renameat,renameat2", "-o", log]
        subprocess.run([*trace, BINARY, "pull", dest, "--server", server.address], check=True, capture_output=True)
        return [line for line in log.read_text().splitlines() if str(dest) in line]

    edit(source / "d0/0")
    lines = calls()
    renamed = next(number for number, line in enumerate(lines) if "rename" in line)
    temporary = lines[renamed].split('"')[1]
    assert any("fsync" in line and f"/d0/{temporary}>" in line for line in lines[:renamed])
    assert any("fsync" in line and "/d0>" in line for line in lines[renamed:])
    assert not any("syncfs" in line for line in lines)

    edit(source / "d0/0")
    write_tree(dest, {".streamdiff-0000000000000000.part": b""})
    assert any("syncfs" in line for line in calls()), "the renames of an interrupted pull may not be durable"

    write_tree(source, {f"many/{number}": b"new" for number in range(40)})
    assert sum("syncfs" in line for line in calls()) == 1
