"""A directory that a release has pulled, with the record of its files, and its server after a push that died."""

import os
import shutil
import signal
from unittest import mock

from file_trees import read_tree
from local_files import write_tree
from recordings import pack, without_reports
from streamdiff_tools import Server, run, run_json
from unfinished_pushes import held_push, is_marked

ARCHIVE = "pull.tar.xz"
PAGES = {f"pages/{number}": b"page %d" % number for number in range(8)}
PULLED = PAGES | {"old": b"old", "edited": b"original"}
OWN = {"own": b"not from a pull"}
# They repeat, so that the archive is small.
UNFINISHED = PULLED | {f"large/{number:02}": b"%02d." % number * 21_000 for number in range(24)}


def own_state(work):
    return mock.patch.dict(os.environ, XDG_STATE_HOME=str(work / "state"))


def record_file(work):
    (path,) = work.glob("state/streamdiff/pulls/*.files")
    return path


def record(folder, work):
    with own_state(work), Server(work / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server:
        for name in ("default", "pages"):
            run("push", write_tree(work / "source", PULLED), "--keyspace", name, server=server)
        run("pull", work / "dest", "--keyspace=pages", server=server)
        write_tree(work / "dest", OWN)
        shutil.copy(record_file(work), work / "record")
        flags = ("--codec=none", "--delta=never", "--chunk-max=16KiB")
        with held_push(write_tree(work / "source", UNFINISHED), server, *flags) as (push, _):
            push.send_signal(signal.SIGKILL)
        assert is_marked(server) and server.stop() == 0
    pack(folder / ARCHIVE, work, *without_reports(work, "data"), "dest", "record")


def record_of_a_pull(work):
    pull = ("pull", work / "dest", "--keyspace=pages")
    with own_state(work), Server(work / "data") as server:
        # The name of a record depends on the directory's inode, so a pull has to show it.
        run(*pull, "--replace", server=server)
        shutil.copy(work / "record", record_file(work))
        edit = {"edited": b"my edit"}
        write_tree(work / "dest", edit)
        run("push", write_tree(work / "source", PAGES), "--keyspace=pages", server=server)
        result = run_json(*pull, server=server)
    assert (result["entries_deleted"], result["entries_kept"]) == (1, 2)
    assert read_tree(work / "dest") == PAGES | OWN | edit


def remains_of_a_dead_push(work):
    with Server(work / "data") as server:
        assert is_marked(server)
        assert "--accept-loss" in run("pull", work / "copy", "--wait=0s", server=server, codes=(5,)).stderr
        pushed = run_json("push", write_tree(work / "source", UNFINISHED), "--codec=none", server=server)
        assert pushed["bytes_sent"] < sum(map(len, UNFINISHED.values())) * 0.9, "what had arrived was sent again"
        assert not is_marked(server)
        run("pull", work / "copy", server=server)
        run("verify", "--deep", server=server)
    assert read_tree(work / "copy") == UNFINISHED


PARTS = [record_of_a_pull, remains_of_a_dead_push]
