"""In data format 10 a replaced piece stays in its pack, and only the operator raises a directory to that format.

Running this file records the fixture of that format.
"""

import tarfile
from pathlib import Path

import pytest

from atomic_pushes import data_format
from file_trees import extract_tar, read_tree
from local_files import write_tree
from replica_group import Group
from retries import eventually
from rotten_bits import flip_in, rot
from snapshots import WHOLE_CHUNKS, create
from streamdiff_tools import ROOT, Server, run, run_json, scratch, status, wait_until
from test_disk_space import MIB, tree
from test_healing import content, heal, publish, release
from test_pack_space import space
from test_packs import pack_bytes, packs, pulled, written_bytes
from test_tagged_backups import Export, Repository
from versions import repair

FIXTURE = ROOT / "Tests/Fixtures/format-10/data.tar.xz"


def database_bytes(server):
    return sum(path.stat().st_size for kind in ("sst", "blob") for path in server.data_dir.glob(f"state*/*.{kind}"))


def test_a_directory_keeps_format_9_until_the_flag_and_then_keeps_format_10(tmp_path):
    data, trees = tmp_path / "data", []
    starts = [(["--packs"], 9), ([], 9), (["--data-format=10"], 10), (["--data-format=9"], 10), (["--packs"], 10)]
    for position, (flags, number) in enumerate(starts):
        with Server(data, *flags) as server:
            earlier = database_bytes(server)
            trees.append(tree(tmp_path / f"tree-{position}", 1))
            publish(trees[-1], server)
            for version, source in enumerate(trees, 1):
                assert pulled(server, tmp_path / f"{position}-{version}", "--at", f"v{version}") == read_tree(source)
            server.stop()
            assert data_format(server) == number
            assert (database_bytes(server) - earlier > MIB / 2) == (position == 1)
    assert server.log_text().count("to data format 10") == server.log_text().count("has no effect") == 1
    run("check", "--data-dir", data)


def test_the_flag_refuses_other_formats_and_a_contradiction(tmp_path):
    serve = ("serve", "--data-dir", tmp_path / "data")
    assert "'10'" in run(*serve, "--data-format=8", codes=(64,)).stderr
    assert "--no-packs" in run(*serve, "--data-format=10", "--no-packs", codes=(64,)).stderr
    assert not (tmp_path / "data").exists()


def test_a_push_writes_only_its_new_pieces_and_a_revert_writes_none(server, tmp_path):
    old, new = tree(tmp_path / "old", 4), tree(tmp_path / "new", 4)
    publish(old, server)
    start = written_bytes(server)
    publish(new, server)
    create(server)  # flushes the database
    pushed = written_bytes(server)
    run("version", "revert", "v1", server=server)
    create(server)
    assert data_format(server) == 10 and pushed - start < 5 * MIB and written_bytes(server) - pushed < MIB
    counted, surveyed = space(server), run_json("compact", server=server)["replicas"][0]["space"]
    for found in (counted, surveyed):
        assert found["content_bytes"] == pytest.approx(4 * MIB, rel=0.1)
        assert found["history_bytes"] == pytest.approx(4 * MIB, rel=0.2)
    server.kill()
    server.start()
    for version, source in (("v1", old), ("v2", new), ("v3", old)):
        assert pulled(server, tmp_path / version, "--at", version) == read_tree(source)
    run("version", "keep", "1", server=server)
    wait_until(lambda: run("compact", server=server) and pack_bytes(server) < 5 * MIB, 60, "the collection")
    assert pulled(server, tmp_path / "head") == read_tree(old)
    run("verify", "--deep", server=server)


def test_the_scrub_names_the_file_of_a_rotten_old_piece_and_one_push_heals_all_its_versions(server, tmp_path):
    old, new = release(tmp_path, "old", kept="a", model="b"), release(tmp_path, "new", kept="a", model="c")
    publish(old, server)
    publish(new, server)
    run("version", "revert", "v1", server=server)
    publish(new, server)
    rot(server, content("b"))
    found = run("verify", "--deep", server=server, codes=(3,))
    assert "model" in found.stdout + found.stderr
    [alarm] = status(server)["alarms"]
    assert '"model"' in alarm["problem"]
    server.stop()
    assert "model" in run("check", "--data-dir", server.data_dir, codes=(3,)).stdout
    server.start()
    assert heal(old, server)["remaining"] == 0 and status(server)["alarms"] == []
    for version in ("v1", "v3"):
        assert pulled(server, tmp_path / version, "--at", version) == read_tree(old)
    run("verify", "--deep", server=server)


def test_members_of_three_formats_agree_and_a_repair_keeps_the_format(tmp_path):
    old, new = tree(tmp_path / "old", 2), tree(tmp_path / "new", 2)
    group = Group(tmp_path, arguments=WHOLE_CHUNKS)
    for member, flags in zip(group.replicas, [(), ("--data-format=9",), ("--no-packs",)], strict=True):
        member.arguments = (*member.arguments, *flags)
    with group:
        for source in (old, new):
            eventually("push", source, "--atomic", "--delete-anyway", *WHOLE_CHUNKS, server=group)
        eventually("version", "revert", "v1", server=group)
        repair(group, group.replicas[0], lambda each: flip_in(each.data_dir, (new / "000").read_bytes()))
        repair(group, group.replicas[1], lambda each: packs(each)[-1].unlink())
        assert [data_format(member) for member in group.replicas] == [10, 9, 6]
        member = group.replicas[0]
        member.stop()
        assert database_bytes(member) < MIB
        run("check", "--data-dir", member.data_dir)


@pytest.mark.main_rows("Export")
@pytest.mark.parametrize("kind", [Export, Repository])
def test_a_restore_has_the_format_that_it_is_given(kind, server, tmp_path):
    backup, old = kind(tmp_path), tree(tmp_path / "old", 1)
    publish(old, server, "--tag", "old")
    publish(tree(tmp_path / "new", 1), server)
    run(*backup.backup, server=server)
    for flags, number in [((), 10), (("--data-format=9",), 9)]:
        run(*backup.restore, "--data-dir", tmp_path / f"data-{number}", "--versions", *flags)
        with Server(tmp_path / f"data-{number}") as restored:
            assert data_format(restored) == number and (database_bytes(restored) < MIB / 2) == (number == 10)
            run("version", "revert", "old", server=restored)
            assert pulled(restored, tmp_path / f"copy-{number}") == read_tree(old)


def recorded_files(name):
    """Just enough for a pack."""
    return {"text": b"".join(b"%s, line %d\n" % (name.encode(), number) for number in range(10_000))}


def test_recorded_format_10_opens(tmp_path):
    extract_tar(FIXTURE, tmp_path)
    data = tmp_path / "data"
    assert (data / "format").read_text() == "streamdiff data 10\n"
    report = run_json("check", "--data-dir", data)
    assert report["state"]["applied"] < report["log"]["last"]
    with Server(data) as server:
        for version, name in enumerate(("first", "second", "first", "logged"), 1):
            assert pulled(server, tmp_path / f"v{version}", "--at", f"v{version}") == recorded_files(name)
        run("verify", "--deep", server=server)


def record(work):
    """The state has an old piece in a pack, and a place that two records share. The log replaces that piece."""
    with Server(work / "data") as server:
        for name in ("first", "second"):
            publish(write_tree(work / name, recorded_files(name)), server)
        run("version", "revert", "v1", server=server)
        server.stop()
        server.start()
        publish(write_tree(work / "logged", recorded_files("logged")), server)
        server.kill()
    FIXTURE.parent.mkdir(exist_ok=True)
    with tarfile.open(FIXTURE, "w:xz") as archive:
        logs = (f"wal/{log.name}" for pattern in ("log-*", "*.pack") for log in work.glob(f"data/wal/{pattern}"))
        for name in ("format", "mode", "layout", "identity", "state", *logs):
            if (work / "data" / name).exists():
                archive.add(work / "data" / name, f"data/{name}")


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
