"""RocksDB reports unsorted properties of a table as damage of the MANIFEST."""

from streamdiff_tools import run


def test_the_table_is_named_and_the_state_is_rebuilt_from_the_log(server):
    run("put", "k", "v", server=server)
    server.stop()
    table = max(server.data_dir.glob("state/*.sst"))
    table.write_bytes(table.read_bytes().replace(b"merge.operands", b"aerge.operands"))
    assert table.name in run("check", "--data-dir", server.data_dir, codes=(3,)).stdout
    assert run("get", "k", server=server.start()).stdout == "v"
