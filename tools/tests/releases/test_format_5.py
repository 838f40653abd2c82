"""A recorded directory of data format 5 opens with its mirror, its migration and its blob file.

Running this file records the fixture.
"""

import tarfile
from pathlib import Path

from file_trees import extract_tar
from memory import text
from migration_workload import CUTOVER, migrate, status_when
from stores import Etcd
from streamdiff_tools import ROOT, Server, run, run_json, scratch

FIXTURE = ROOT / "Tests/Fixtures/format-5/data.tar.xz"
VALUE = text(1, 10_000).decode()


def test_recorded_format_5_opens(tmp_path):
    extract_tar(FIXTURE, tmp_path)
    data = tmp_path / "data"
    assert (data / "format").read_text() == "streamdiff data 5\n" and list(data.glob("state/*.blob"))
    assert run_json("check", "--data-dir", data)["sound"]
    with Server(data) as server:
        for name in ("flushed", "logged"):
            assert run("get", "key", "--keyspace", name, server=server).stdout == VALUE
            assert "mirror" in run("put", "key", "new", "--keyspace", name, server=server, codes=(5,)).stderr
        # A copy of a directory never resumes a migration.
        assert status_when(server, lambda status: status["phase"] == "suspended")["owner"] == "group"
        assert run("get", "/app/key", server=server).stdout == "migrated"


def record(work):
    """One mirror and the start of the migration are in the state. The other mirror and the cutover are in the log."""
    with Server(work / "data", "--no-packs") as server, Server(work / "source") as source, Etcd(work / "etcd") as etcd:

        def mirror(name):
            run("put", "key", VALUE, "--keyspace", name, server=source)
            run("mirror", "--from", source.address, "--to", server.address, "--keyspace", name)

        etcd.put(b"/app/key", b"migrated")
        migrate(server, "start", "--from", etcd.url, "--prefix", "/app/")
        mirror("flushed")
        server.stop()
        server.start()
        mirror("logged")
        migrate(server, *CUTOVER)
    FIXTURE.parent.mkdir(exist_ok=True)
    with tarfile.open(FIXTURE, "w:xz") as archive:
        for name in (
            "format",
            "mode",
            "identity",
            "state",
            *(f"wal/{log.name}" for log in work.glob("data/wal/log-*")),
        ):
            archive.add(work / "data" / name, f"data/{name}")


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
