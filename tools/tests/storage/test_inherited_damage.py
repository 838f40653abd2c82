"""A push heals the known damage that its content would inherit. If it cannot, `publish` fails and `push` warns."""

import pytest

from file_trees import read_tree
from local_files import write_tree
from proxy_faults import Rewrite
from rotten_bits import rot
from snapshots import WHOLE_CHUNKS
from streamdiff_tools import run, run_json, status, wait_until
from tcp_proxy import Proxy
from test_healing import content, history, pulled, release, values
from test_last_copy import other_value, rot_members

HEALED = "healed 1 damaged piece of keyspace default"
# Pieces that arrive a few at a time go to blob files.
SMALL_CHUNKS = ("--policy", "fixed", "--chunk", "16KiB", "--rate-max", "8mbit")


def publish(source, server, *flags, **options):
    return run("publish", source, "default", "--no-wait", *flags, server=server, **options)


def deployed(server, dest):
    run("deploy", "default", dest, "--once", server=server)
    return read_tree((dest / "current").resolve())


def find_rot(server, *contents):
    rot(server, *contents)
    run("verify", "--deep", server=server, codes=(3,))


def two_releases(server, work):
    """The first is published, and the server knows of rot in the library that both have."""
    old, new = release(work, "old", library="a", page="b"), release(work, "new", library="a", page="c")
    publish(old, server)
    find_rot(server, content("a"))
    return old, new


@pytest.mark.main_rows("compared-packs", "patched-packs", "unchanged-blobs")
@pytest.mark.parametrize("pieces_in", ["packs", "blobs"])
@pytest.mark.parametrize("route", ["compared", "patched", "unchanged"])
def test_publish_heals_a_piece_that_it_does_not_change(route, server, tmp_path):
    old, new = two_releases(server, tmp_path)
    source = old if route == "unchanged" else new
    flags = ["--base", old] if route == "patched" else []
    assert "healed" not in publish(source, server, "--dry-run").stderr
    done = publish(source, server, *flags)
    assert done.stderr == f"streamdiff: {HEALED} on the server\n"
    assert ("nothing changed" if route == "unchanged" else "1 file changed") in done.stdout
    assert status(server)["alarms"] == []
    server.kill()
    server.start()
    assert deployed(server, tmp_path / "machine") == read_tree(source)


@pytest.mark.parametrize(
    ("pieces_in", "chunks"),
    [("packs", WHOLE_CHUNKS), ("packs", SMALL_CHUNKS), ("blobs", ())],
    ids=["packs", "blobs-beside-packs", "blobs"],
)
def test_publish_heals_damage_that_its_own_transfer_meets(chunks, server, tmp_path):
    library = content("a", 2_000_000)
    old = write_tree(tmp_path / "old", {"library": library})
    new = write_tree(tmp_path / "new", {"library": library, "copy": library})
    run("push", old, "--atomic", "--tag", "stable", *chunks, server=server)
    rot(server, library)
    assert status(server)["alarms"] == []
    assert HEALED in publish(new, server, "--base", old).stderr
    assert deployed(server, tmp_path / "machine") == read_tree(new)


@pytest.mark.parametrize("pieces_in", ["blobs"])
def test_the_server_notes_damage_that_only_the_patch_of_a_pull_meets(server, tmp_path):
    # The pull skips a version, so no saved patch serves it. Its comparison does not read the old library.
    for library in "abc":
        source = release(tmp_path, library, library=library, page="d")
        run("push", source, "--atomic", "--tag", f"with-{library}", server=server)
        if library == "a":
            pulled(server, tmp_path / "copy")
    rot(server, content("a"))
    assert status(server)["alarms"] == []
    assert pulled(server, tmp_path / "copy") == read_tree(source)
    wait_until(lambda: "no patch for keyspace default: damaged" in server.log_text(), 60, "the encoder's failure")
    wait_until(lambda: status(server)["alarms"], 60, "the alarm")


def test_a_restart_does_not_make_the_server_forget_the_damage(server, tmp_path):
    _, new = two_releases(server, tmp_path)
    mark = server.data_dir / "damage-found"
    wait_until(mark.exists, 60, "the mark")
    server.kill()
    server.start()
    assert HEALED in publish(new, server).stderr
    run("verify", "--deep", server=server)
    wait_until(lambda: not mark.exists(), 60, "the end of the mark")


def test_a_lost_pack_is_healed_beyond_the_files_that_the_server_lists(server, tmp_path):
    source = write_tree(tmp_path / "source", {f"page-{number}": content(number, 9000) for number in range(400)})
    run("push", source, "--atomic", *WHOLE_CHUNKS, server=server)
    server.stop()
    for pack in server.data_dir.glob("state*/*.pack"):
        pack.unlink()
    server.start()
    said = publish(write_tree(source, {"index": b"new"}), server).stderr
    assert int(said.split("healed ")[1].split()[0]) > 256
    assert deployed(server, tmp_path / "machine") == read_tree(source)


def test_damage_that_a_release_replaces_does_not_concern_it(server, tmp_path):
    two_releases(server, tmp_path)
    for page in "cd":
        source = release(tmp_path, page, library="e", page=page)
        assert publish(source, server).stderr == ""
    assert status(server)["alarms"]
    assert deployed(server, tmp_path / "machine") == read_tree(source)


class SpoiledRepair(Rewrite):
    """Changes the library's bytes on their way, so that the server does not accept them."""

    def __init__(self):
        super().__init__(self.spoil)
        self.count = 0

    def spoil(self, data):
        # Frames and reads may split some of the samples.
        for start in range(0, 200_000, 1000):
            sample = content("a")[start : start + 16]
            self.count += sample in data
            data = data.replace(sample, bytes(16))
        return data


def test_publish_moves_no_channel_if_the_repair_fails(server, tmp_path):
    _, new = two_releases(server, tmp_path)
    fault = SpoiledRepair()
    with Proxy(server.address, fault) as proxy:
        said = publish(new, proxy, codes=(3,)).stderr
    assert fault.count and "nothing was published" in said and '"library"' in said
    assert [(each["version"], each["tags"]) for each in history(server)] == [(1, ["stable"])]
    assert HEALED in publish(new, server).stderr
    assert deployed(server, tmp_path / "machine") == read_tree(new)


@pytest.mark.parametrize("flags", [(), ("--atomic",)], ids=["ordinary", "atomic"])
def test_push_heals_what_it_has_and_warns_of_the_rest(flags, server, tmp_path):
    run("push", release(tmp_path, "old", library="a", upload="b"), *flags, *WHOLE_CHUNKS, server=server)
    find_rot(server, content("a"), content("b"))
    new = release(tmp_path, "new", library="a", page="c")
    healed, warning = run("push", new, "--exclude=upload", server=server).stderr.splitlines()
    assert HEALED in healed
    assert "still has damage" in warning and '"upload"' in warning and "--repair" in warning
    assert pulled(server, tmp_path / "copy", "--exclude=upload") == read_tree(new)


def test_push_heals_the_value_of_a_key(server, tmp_path):
    run("push", values(tmp_path / "old.ndjson", key="a"), *WHOLE_CHUNKS, server=server)
    rot(server, content("a"))
    run("get", "key", server=server, codes=(3,))
    assert HEALED in run("push", values(tmp_path / "new.ndjson", key="a", added="b"), server=server).stderr
    assert run("get", "key", server=server, text=False).stdout.startswith(content("a"))
    assert (
        run_json("push", release(tmp_path, "site", page="c"), "--atomic", "--keyspace=site", server=server)["version"]
        == 1
    )


@pytest.mark.exhaustive
def test_publish_through_a_follower_heals_a_group_whose_members_have_the_same_damage(group, outside, tmp_path):
    source = rot_members(group, group.replicas, tmp_path)
    first = group.followers()[0]
    other_value(group)
    run("verify", "--deep", server=first, codes=(3,))
    wait_until(lambda: "it serves again" in first.log_text(), 90, "the return to service")
    run("pull", tmp_path / "lost", server=group, codes=(3,))
    write_tree(source, {"page": b"new"})
    with outside.route_to(group.followers()[0].address) as door:
        assert HEALED in outside(publish, source, door).stderr
    assert deployed(group, tmp_path / "machine") == read_tree(source)
