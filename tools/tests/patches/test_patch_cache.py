"""Which receivers a server gives patches to, and how mirrors use them."""

import json
import random

import pytest

from local_files import write_tree
from mirrors import FollowingMirror, mirror_command
from streamdiff_tools import Server, keyspace, observe, run, run_json, status, wait_until


def noise(seed, size=40_000):
    return random.Random(seed).randbytes(size)


def version(number):
    """Every piece differs between two versions, and only a patch makes the difference small."""
    parts = [noise(part, 1000) for part in range(60)]
    return {"stays": noise(100), "changes": bytes([number]).join(parts)}


def counter(server, name):
    return observe(server)["counters"][name]


def wait_for_counter(server, name, least):
    wait_until(lambda: counter(server, name) >= least, 60, f"{name} to reach {least}", pause=0.25)


def push(server, tmp_path, files, *flags):
    return run_json("push", write_tree(tmp_path / "source", files), *flags, server=server)


def pull(server, dest, *flags):
    """Returns the number of patches that led to the keyspace's content."""
    result = run_json("pull", dest, "--delete", *flags, server=server)
    assert result.get("patch_failure") is None
    run("verify", dest, *flags, server=server)
    return result["patches"]


@pytest.fixture
def target(tmp_path):
    with Server(tmp_path / "target") as running:
        yield running


def test_a_push_is_encoded_once_for_all_clients(server, tmp_path):
    push(server, tmp_path, version(1))
    push(server, tmp_path, version(2))
    assert [pull(server, write_tree(tmp_path / f"copy{n}", version(1))) for n in range(3)] == [1, 1, 1]
    assert pull(server, write_tree(tmp_path / "unknown", version(9))) == 0
    counters = status(server)["counters"]
    assert [counters[name] for name in ("patches_encoded", "patch_hits", "patch_misses")] == [1, 3, 1]
    assert counters["patch_sent_bytes"] < 3 * 1000


def test_equal_roots_do_not_lead_to_another_keyspace(server, tmp_path):
    """The secret keyspace has a chain from the first root to the last, and the public one has both roots."""
    for files in (version(1), version(2), version(3)):
        push(server, tmp_path, files, "--keyspace", "secret")
    push(server, tmp_path, version(3), "--keyspace", "public")
    wait_for_counter(server, "patches_encoded", 2)
    assert pull(server, write_tree(tmp_path / "a", version(1)), "--keyspace", "secret") == 2
    assert pull(server, write_tree(tmp_path / "b", version(1)), "--keyspace", "public") == 0
    run("drop", "secret", "--yes", server=server)
    push(server, tmp_path, version(3), "--keyspace", "secret")
    assert pull(server, write_tree(tmp_path / "c", version(1)), "--keyspace", "secret") == 0
    assert counter(server, "patch_hits") == 1


@pytest.mark.main_rows("20kB")
@pytest.mark.parametrize("size", ["0", "20kB"])
def test_a_patch_beyond_the_cache_is_not_kept(tmp_path, size):
    with Server(tmp_path / "data", "--patch-cache", size, "--patch-disk", "0") as server:
        push(server, tmp_path, version(1))
        push(server, tmp_path, version(2) | {"new": noise(101)})
        wait_for_counter(server, "patches_skipped", int(size != "0"))
        assert pull(server, write_tree(tmp_path / "dest", version(1))) == 0
        assert counter(server, "patches_skipped") == (size != "0")


def test_a_plain_push_is_compressed_against_the_old_values(server, tmp_path):
    for suffix in ("old", "new"):
        lines = [json.dumps({"key": f"{n}", "value": noise(n, 300).hex() + suffix}) + "\n" for n in range(50)]
        run("push", "-", stdin="".join(lines), server=server)
        patches = pull(server, tmp_path / "copy.ndjson")
    assert patches == 1
    assert counter(server, "patch_sent_bytes") < 1000


@pytest.mark.exhaustive
def test_every_member_encodes_a_push(group, tmp_path):
    push(group, tmp_path, version(1))
    push(group, tmp_path, version(2))
    for member in group.replicas:
        wait_for_counter(member, "patches_encoded", 1)
        assert counter(member, "patches_encoded") == 1
    former = group.leader()
    former.kill()
    assert group.leader() is not former
    assert pull(group, write_tree(tmp_path / "dest", version(1))) == 1


def test_any_retained_version_gets_one_patch_after_a_restart(server, tmp_path):
    for number in (1, 2, 3, 4):
        push(server, tmp_path, version(number), "--atomic")
    run("version", "keep", "3", server=server)
    server.stop()
    server.start()
    assert [pull(server, write_tree(tmp_path / f"v{n}", version(n))) for n in (1, 2, 3)] == [0, 1, 1]
    assert pull(server, tmp_path / "v1", "--at", "v2") == 1


@pytest.mark.main_rows("flags0")
@pytest.mark.parametrize("flags", [(), ("--atomic",)])
def test_a_mirror_takes_patches_in_its_first_and_later_rounds(server, target, tmp_path, flags):
    push(server, tmp_path, version(1), *flags)
    run(*mirror_command(server, target, *flags))
    push(server, tmp_path, version(2), *flags)
    (tmp_path / "source/stays").rename(tmp_path / "source/moved")
    run("push", tmp_path / "source", *flags, server=server)
    run(*mirror_command(server, target, *flags))
    assert counter(target, "mirror_patches_decoded") == 1
    assert keyspace(target)["root"] == keyspace(server)["root"]
    with FollowingMirror(tmp_path, server, target, *flags) as mirror:
        push(server, tmp_path, version(3), *flags)
        wanted = keyspace(server)["root"]
        # The target has the root before the round ends and leaves its counters and its own patch.
        wait_until(lambda: mirror.rounds[-1]["root"] == wanted, 60, "the round")
    assert keyspace(target)["root"] == wanted
    assert counter(target, "mirror_patches_decoded") >= 2
    assert counter(target, "mirror_patches_declined") == 0
    assert pull(target, write_tree(tmp_path / "copy", version(1))) >= 1


def test_a_target_without_tmpdir_decodes_in_its_data_directory(server, tmp_path):
    with Server(tmp_path / "target", environment={"TMPDIR": str(tmp_path / "missing")}) as target:
        for number in (1, 2):
            push(server, tmp_path, version(number))
            run(*mirror_command(server, target))
        assert (counter(target, "mirror_patches_decoded"), counter(target, "mirror_patches_declined")) == (1, 0)
        assert keyspace(target)["root"] == keyspace(server)["root"]


def test_the_deletion_guard_holds_for_a_patch(server, target, tmp_path):
    # The target mirrors another source. The guard would not protect content that no mirror has written.
    with Server(tmp_path / "former") as former:
        for each in (server, former, target):
            push(each, tmp_path, {f"{n}": noise(n, 100) for n in range(10)})
        run(*mirror_command(former, target))
    before = keyspace(target)["root"]
    run("push", write_tree(tmp_path / "small", {"0": noise(0, 100)}), "--delete-anyway", server=server)
    refusal = run(*mirror_command(server, target, "--accept-loss"), codes=(5,)).stderr
    assert "9 of the 10 files" in refusal and "--delete-anyway" in refusal
    assert keyspace(target)["root"] == before
    run(*mirror_command(server, target, "--accept-loss", "--delete-anyway"))
    assert keyspace(target)["root"] == keyspace(server)["root"]
    assert counter(target, "mirror_patches_decoded") == 2
