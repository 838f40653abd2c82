"""Commands that replace one file neither guess which data may go, nor change who may read it."""

import json
import os
import stat
import struct

import pytest

from local_files import run_unprivileged, write_tree
from shared_server import own_keyspace, own_status
from streamdiff_tools import Server, run, run_json

# In the first 40 messages `thread` equals `id`, so either could be the key.
OPENERS = [{"thread": 1000 + n, "id": 1000 + n} for n in range(40)]
REPLIES = [{"thread": 1000 + n, "id": 2000 + n} for n in range(20)]
ACL_NAME = "system.posix_acl_access"
# The owner and user 7 may read and write, and the owning group has no access. The mode shows the mask: 0660.
ACL_ENTRIES = [(1, 6, -1), (2, 6, 7), (4, 0, -1), (16, 6, -1), (32, 0, -1)]
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in ACL_ENTRIES)

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs files of another user")

server = own_keyspace


def lines(records):
    return "".join(json.dumps(record) + "\n" for record in records)


def push_records(server, records):
    run("push", "-", "--key", "id", "--delete-anyway", stdin=lines(records), server=server)


def push_values(server, values, *flags):
    entries = lines({"key": str(n), "value": value} for n, value in enumerate(values))
    run("push", "-", "--delete", *flags, stdin=entries, server=server)


def assert_refused(server, dest, *flags, words):
    """The dry run and the pull both refuse, and DEST stays as it is."""
    before = dest.read_bytes()
    for mode in (["--dry-run"], []):
        assert words in run("pull", dest, "--values", *flags, *mode, server=server, codes=(5,)).stderr
    assert dest.read_bytes() == before


def test_later_entries_decide_the_key_field(server, tmp_path):
    dest = tmp_path / "copy"
    dest.write_text(lines(OPENERS + REPLIES))
    new = {"thread": 1001, "id": 3000}
    push_records(server, OPENERS + REPLIES[:10] + [new])
    assert run_json("pull", dest, "--values", "--no-delete", server=server)["entries_changed"] == 1
    assert dest.read_text() == lines(OPENERS + REPLIES + [new])
    assert run_json("pull", dest, "--values", server=server)["entries_changed"] == 10
    assert dest.read_text() == lines(OPENERS + REPLIES[:10] + [new])


def test_a_key_field_that_stays_ambiguous_must_be_named(server, tmp_path):
    dest = tmp_path / "copy"
    dest.write_text(lines(OPENERS[1:] + REPLIES))
    push_records(server, OPENERS)
    for flags in (["--no-delete"], ["--exclude", "2*"]):
        assert_refused(server, dest, *flags, words="may be id or thread")
    assert "several fields fit" in run("pull", dest, "--values", "--dry-run", server=server).stderr
    assert_refused(server, dest, "--no-delete", "--key", "thread", words="the same thread")
    assert_refused(server, dest, "--key", "author", words="author is not the key")
    run("pull", dest, "--key", "id", server=server, codes=(64,))
    run("pull", dest, "--values", "--exclude", "2*", "--key", "id", server=server)
    assert dest.read_text() == lines(OPENERS + REPLIES)


def test_an_entry_beyond_the_sample_cannot_displace_a_kept_line(server, tmp_path):
    records = [{"id": 100 + n} for n in range(40)]
    dest = tmp_path / "copy"
    dest.write_text(lines(records + [{"id": 900, "only": "here"}]))
    push_records(server, records)
    run("put", "900", "no record", server=server)
    assert_refused(server, dest, "--no-delete", words="the value of 900")


def test_lines_with_a_repeated_key_count_as_deleted(server, tmp_path):
    dest = tmp_path / "log"
    dest.write_text(lines({"id": 1, "version": n} for n in range(5)))
    push_records(server, [{"id": 1, "version": 5}])
    assert_refused(server, dest, words="delete 4 of the 5 lines")
    assert "4 lines" in run("pull", dest, "--values", "--delete-anyway", server=server).stderr
    assert dest.read_text() == lines([{"id": 1, "version": 5}])


def test_unrelated_files_are_not_overwritten_by_records(server, tmp_path):
    orders = [{"id": n, "total": 10 + n} for n in range(5)]
    push_records(server, orders)
    dest = tmp_path / "other"
    dest.write_text("second line first\nmy notes\n")
    assert_refused(server, dest, "--no-delete", words="no field id")
    dest.write_text(lines({"id": n, "name": "customer"} for n in range(5)))
    for flags in ([], ["--no-delete"]):
        assert_refused(server, dest, *flags, words="other fields")
    dest.write_text(lines({"id": n, "total": -1} for n in range(5)))
    assert_refused(server, dest, words="would lose 5 of its 5 records")
    dest.write_text(lines(orders[:4] + [{"id": 4, "total": -1}]))
    run("pull", dest, "--values", server=server)
    assert dest.read_text() == lines(orders)
    # The file of an earlier pull may lose all its records.
    refunds = [{"id": n, "total": 0} for n in range(5)]
    push_records(server, refunds)
    run("pull", dest, "--values", server=server)
    assert dest.read_text() == lines(refunds)


def test_an_unrelated_file_is_found_although_its_first_keys_are_not_shared(server, tmp_path):
    push_records(server, [{"id": n, "total": -n, "sku": "x"} for n in range(200, 1500)])
    dest = tmp_path / "users"
    dest.write_text(lines({"id": n, "name": "a", "mail": "b"} for n in range(1, 1001)))
    for flags in ([], ["--no-delete"]):
        assert_refused(server, dest, *flags, words="other fields")


def test_values_without_keys_replace_only_their_own_file(server, tmp_path):
    dest = tmp_path / "out"
    push_values(server, ["a", "b", "c"])
    push_values(server, ["x", "y", "z"], "--keyspace", "other")
    dest.write_text("my\nown\nnotes\n")
    assert_refused(server, dest, words="delete 3 of the 3 lines")
    dest.write_text("a\r\nb\r\nolder\r\n")
    run("pull", dest, "--values", server=server)
    assert_refused(server, dest, "--keyspace", "other", words="--delete-anyway")
    push_values(server, ["d", "e", "f"])
    run("pull", dest, "--values", server=server)
    assert dest.read_text() == "d\ne\nf\n"
    dest.write_text("1\n2\n3\n")
    assert_refused(server, dest, words="delete 3 of the 3 lines")


@pytest.mark.parametrize("other", ["a", "z", "disk/inside", "empty/"])
def test_a_push_of_one_file_deletes_no_other_path(server, tmp_path, other):
    tree = write_tree(tmp_path / "tree", {"disk.img": b"old"})
    if other.endswith("/"):
        (tree / other).mkdir()
    else:
        write_tree(tree, {other: b"second"})
    root = run_json("push", tree, server=server)["root"]
    (tree / "disk.img").write_bytes(b"new")
    for mode in (["--dry-run"], []):
        message = run("push", tree / "disk.img", "--file", *mode, server=server, codes=(5,)).stderr
        assert f"also holds {other.split('/')[0]}" in message and "--no-delete" in message
    assert own_status(server)["root"] == root
    run("push", tree / "disk.img", "--file", "--no-delete", server=server)
    run("verify", tree, server=server)
    run("push", tree / "disk.img", "--file", "--delete-anyway", server=server)
    assert run("scan", server=server).stdout == "disk.img\n"


def permissions(path):
    status = path.stat()
    attributes = {name: os.getxattr(path, name) for name in os.listxattr(path) if name != "user.streamdiff.values"}
    return status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode), attributes


def push_version(server, tmp_path, flags, version):
    """Pushes content for a pull with these flags, and returns what that pull writes."""
    record = {"key": "k", "value": version}
    content = json.dumps(record, separators=(",", ":")) + "\n"
    source = write_tree(tmp_path, {"source": content.encode()}) / "source"
    source.chmod(0o644)
    run("push", source, *(["--key", "key"] if flags == ["--values"] else flags), server=server)
    return content


@pytest.mark.main_rows("flags0")
@as_root
@pytest.mark.parametrize("flags", [[], ["--values"], ["--file"]])
def test_a_replaced_file_keeps_its_permissions(server, tmp_path, flags):
    folder = tmp_path / "out"
    folder.mkdir()
    shared, private = folder / "shared", folder / "private"
    push_version(server, tmp_path, flags, "old")
    for dest in (shared, private):
        run("pull", dest, *flags, server=server)
        os.chown(dest, 1234, 5678)
        os.setxattr(dest, "user.origin", b"kept")
    os.setxattr(shared, ACL_NAME, ACL)
    private.chmod(0o640)
    os.setxattr(folder, "system.posix_acl_default", ACL)
    content = push_version(server, tmp_path, flags, "new")
    for dest in (shared, private):
        before = permissions(dest)
        if flags == ["--file"]:
            (tmp_path / "source").chmod(before[2])
            run("push", tmp_path / "source", "--file", server=server)
        assert run("pull", dest, *flags, server=server).stderr == ""
        assert dest.read_text() == content
        assert permissions(dest) == before


@pytest.mark.main_rows("flags0-5", "flags2-2")
@as_root
@pytest.mark.parametrize(("flags", "code"), [([], 5), (["--values"], 5), (["--file"], 2)])
def test_a_file_whose_owner_cannot_be_kept_stays(server, tmp_path, flags, code):
    dest = tmp_path / "out" / "copy"
    dest.parent.mkdir()
    content = push_version(server, tmp_path, flags, "old")
    run("pull", dest, *flags, server=server)
    os.chown(dest, 1234, 5678)
    dest.chmod(0o666)
    push_version(server, tmp_path, flags, "new")
    assert "owner 1234" in run_unprivileged("pull", dest, *flags, server=server, code=code).stderr
    assert (dest.read_text(), permissions(dest)) == (content, (1234, 5678, 0o666, {}))
    assert os.listdir(dest.parent) == ["copy"]


def test_one_file_takes_the_keyspaces_mode_with_a_warning(server, tmp_path):
    content = push_version(server, tmp_path, ["--file"], "new")
    dest = tmp_path / "copy"
    dest.touch()
    # The first pull replaces the file, and the second only changes its mode.
    for mode in (0o600, 0o755):
        dest.chmod(mode)
        run("verify", dest, "--file", server=server, codes=(3,))
        assert run_json("pull", dest, "--file", "--dry-run", server=server)["entries_changed"] == 1
        assert f"changed from {mode:o} to 644" in run("pull", dest, "--file", server=server).stderr
        assert (dest.read_text(), permissions(dest)[2]) == (content, 0o644)
        run("verify", dest, "--file", server=server)
    assert run("pull", dest, "--file", server=server).stderr == ""


def test_a_new_mode_gives_the_group_nothing_that_the_acl_denies(server, tmp_path):
    push_version(server, tmp_path, ["--file"], "new")
    dest = write_tree(tmp_path, {"copy": b"old"}) / "copy"
    os.setxattr(dest, ACL_NAME, ACL)
    assert "changed from 660 to 644" in run("pull", dest, "--file", server=server).stderr
    entries = list(struct.iter_unpack("<HHi", os.getxattr(dest, ACL_NAME)[4:]))
    assert entries == [(1, 6, -1), (2, 6, 7), (4, 0, -1), (16, 4, -1), (32, 4, -1)]
    run("verify", dest, "--file", server=server)


def test_persisted_tunables_keep_their_acl(tmp_path):
    settings = write_tree(tmp_path / "data", {"tunables.conf": b"growth = 2\n"}) / "tunables.conf"
    os.setxattr(settings, ACL_NAME, ACL)
    before = permissions(settings)
    with Server(settings.parent) as server:
        run("tune", "growth=2.5", "--persist", server=server)
    assert (settings.read_text(), permissions(settings)) == ("growth = 2.5\n", before)
