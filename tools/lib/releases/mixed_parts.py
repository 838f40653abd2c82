"""Partial pulls and counts of files against a release that knows neither."""

from pathlib import Path

from local_files import write_tree
from streamdiff_tools import Server, keyspace, require, run, status


def check_old_server(work: Path, serving: Path) -> None:
    """The server ignores `Hello.paths`, so the client refuses it. Its count of entries is not called files."""
    source = write_tree(work / "source", {"part/file": b"new", "other": b"other"})
    dest = write_tree(work / "dest", {"part/file": b"old", "mine": b"mine"})
    with Server(work / "data", binary=serving) as server:
        run("push", source, server=server)
        for command in (["pull", dest], ["pull", dest, "--dry-run"], ["pull", work / "new"], ["verify", dest]):
            refused = run(*command, "--path", "part", server=server, codes=(5,))
            require("does not support --path" in refused.stderr, refused.stderr)
        require(sorted(path.name for path in dest.iterdir()) == ["mine", "part"], "a refused pull has changed DEST")
        require((dest / "part/file").read_bytes() == b"old", "a refused pull has written")
        require(not (work / "new").exists(), "a refused pull has created DEST")
        require(keyspace(server, read=status)["files"] is None, "an old server has counted files")
        require("5 records and pieces" in run("status", server=server).stdout, "the entries have another label")
