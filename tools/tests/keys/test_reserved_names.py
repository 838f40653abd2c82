"""No keyspace is created or migrated under a name that the group uses for its own records."""

import pytest

from local_files import write_tree
from shared_server import own_keyspace
from streamdiff_tools import run, status

server = own_keyspace


@pytest.mark.main_rows(".epoch.1", ".held-expiry.0")
@pytest.mark.parametrize(
    "name",
    [".epoch.1", ".unfinished.1", ".mirror-history.0", ".cluster-nodes.1", ".restored-versions.0", ".held-expiry.0"],
)
def test_a_reserved_name_is_refused(tmp_path, server, name):
    source, lines = write_tree(tmp_path / "source", {"a": b"a"}), tmp_path / "lines"
    lines.write_text('{"key": "k", "value": "v"}\n')
    for command in (
        ["put", "k", "v"],
        ["put", "k", "v", "--ttl", "1h"],
        ["push", source],
        ["push", source, "--atomic"],
        ["push", lines],
        ["migrate", "start", "--from", f"redis://{server.address}"],
    ):
        assert "are reserved" in run(*command, "--keyspace", name, server=server, codes=(5,)).stderr
    assert name not in [each["name"] for each in status(server)["keyspaces"]]


def test_similar_names_are_free(server):
    for name in (".epoch", ".mirror-history", "a.unfinished.b"):
        run("put", "k", name, "--keyspace", name, server=server)
        assert run("get", "k", "--keyspace", name, server=server).stdout == name
