"""What a release without versions or packs does with the data directories and exports of this one."""

from pathlib import Path

from held_drafts import edition
from snapshots import WHOLE_CHUNKS, roots, write_entries, write_tree
from streamdiff_tools import Server, require, run, run_json, status


def check_downgrade(work: Path, old: Path) -> None:
    """It opens a directory until the first atomic push, refuses it afterwards, and restores its export."""
    data, source = work / "data", write_entries(work / "source.ndjson", edition(1))
    with Server(data, "--no-packs") as server:
        root = run_json("push", source, server=server)["root"]
        server.stop()
    with Server(data, binary=old) as server:
        require(roots(status(server)) == {"default": root}, "the old release shows other content")
        server.stop()
    with Server(data) as server:
        root = run_json("push", write_entries(source, edition(2)), "--atomic", server=server)["root"]
        run("snapshot", "export", work / "export", server=server)
        server.stop()
    for command in (["serve", "--listen", "127.0.0.1:0"], ["check"]):
        done = run(*command, "--data-dir", data, binary=old, codes=None, timeout=60)
        require(done.returncode != 0 and "data format 6 is newer" in done.stderr, f"an unclear refusal: {done.stderr}")
    run("check", "--data-dir", data)
    run("snapshot", "restore", work / "export", "--data-dir", work / "restored", binary=old)
    with Server(work / "restored", binary=old) as server:
        require(roots(status(server)) == {"default": root}, "the old release restored other content")


def check_packs(work: Path, old: Path) -> None:
    """It refuses a directory with packs, and serves an export of it that was restored with --no-packs."""
    data, source = work / "data", write_tree(work / "source", 4, 300_000)
    with Server(data) as server:
        run("push", source, *WHOLE_CHUNKS, server=server)
        run("snapshot", "export", work / "export", server=server)
        server.stop()
    for command in (["serve", "--listen", "127.0.0.1:0"], ["check"]):
        done = run(*command, "--data-dir", data, binary=old, codes=None, timeout=60)
        require(done.returncode != 0 and "data format 9 is newer" in done.stderr, f"an unclear refusal: {done.stderr}")
    run("check", "--data-dir", data)
    run("snapshot", "restore", work / "export", "--data-dir", work / "restored", "--no-packs")
    with Server(work / "restored", binary=old) as server:
        run("verify", source, server=server, binary=old)
