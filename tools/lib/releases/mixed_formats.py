"""What a release without versions, packs or history in packs does with the data directories and exports of this one."""

from pathlib import Path

from atomic_pushes import data_format, pulled, release, tree
from held_drafts import edition
from snapshots import WHOLE_CHUNKS, roots, write_entries, write_tree
from streamdiff_tools import BINARY, Server, require, require_data, run, run_json, status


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
        require(done.returncode != 0 and "data format 10 is newer" in done.stderr, f"an unclear refusal: {done.stderr}")
    run("check", "--data-dir", data)
    run("snapshot", "restore", work / "export", "--data-dir", work / "restored", "--no-packs")
    with Server(work / "restored", binary=old) as server:
        run("verify", source, server=server, binary=old)


def check_history_in_packs(work: Path, old: Path) -> None:
    """It takes turns at a directory of format 9, refuses format 10, and serves an export restored with format 9."""
    data, releases = work / "data", [release(name, 8) for name in "abcd"]

    def publish(number: int, server: Server) -> None:
        source = tree(work / "source", releases[number])
        run("push", source, "--atomic", "--tag", f"round-{number}", *WHOLE_CHUNKS, server=server)
        for earlier in range(number + 1):
            require_data(pulled(server, work, "--at", f"round-{earlier}") == releases[earlier], "a version differs")
        server.stop()

    for number, binary in enumerate((old, BINARY, old)):
        with Server(data, binary=binary) as server:
            publish(number, server)
            require(data_format(server) == 9, "a start without the flag has changed the format")
        run("check", "--data-dir", data, binary=old)
    with Server(data, "--data-format", "10") as server:
        publish(3, server)
        run("snapshot", "export", work / "export", server=server.start())
    for command in (["serve", "--listen", "127.0.0.1:0"], ["check"]):
        done = run(*command, "--data-dir", data, binary=old, codes=None, timeout=60)
        require(done.returncode != 0 and "data format 10 is newer" in done.stderr, f"an unclear refusal: {done.stderr}")
    run("check", "--data-dir", data)
    run("snapshot", "restore", work / "export", "--data-dir", work / "restored", "--versions", "--data-format", "9")
    with Server(work / "restored", binary=old) as server:
        for number, files in enumerate(releases):
            require_data(pulled(server, work, "--at", f"round-{number}") == files, "a restored version differs")
