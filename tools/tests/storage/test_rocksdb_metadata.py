"""Damage that RocksDB itself overlooks, or reports for the wrong file."""

from streamdiff_tools import run


def test_the_table_is_named_and_the_state_is_rebuilt_from_the_log(server):
    run("put", "k", "v", server=server)
    server.stop()
    table = max(server.data_dir.glob("state/*.sst"))
    table.write_bytes(table.read_bytes().replace(b"merge.operands", b"aerge.operands"))
    assert table.name in run("check", "--data-dir", server.data_dir, codes=(3,)).stdout
    assert run("get", "k", server=server.start()).stdout == "v"


def test_a_wrong_length_in_the_manifest_is_not_taken_for_a_torn_write(server):
    run("put", "k", "v", server=server)
    server.stop()
    manifest = max(server.data_dir.glob("state/MANIFEST-*"))
    original = manifest.read_bytes()
    record = 0
    while record < len(original):
        damaged = bytearray(original)
        damaged[record + 5] ^= 0x40
        manifest.write_bytes(damaged)
        assert "the length of a record is wrong" in run("check", "--data-dir", server.data_dir, codes=(3,)).stdout
        record += 7 + int.from_bytes(original[record + 4 : record + 6], "little")
