"""A release's server and repository, whose ledgers alone know of a withdrawn version and of an excluded file."""

import shutil

from atomic_pushes import data_format
from local_files import write_tree
from recordings import pack, without_reports
from streamdiff_tools import Server, run, run_json

ARCHIVE = "ledger.tar.xz"


def publish(work, place, page, *flags, code=0):
    shutil.rmtree(work / "source", ignore_errors=True)
    source = write_tree(work / "source", {"page": page.encode(), "notes.txt": b"not for the machines"})
    return run("publish", source, "site", *flags, *place, codes=(code,)).stderr


def withdraw_and_fix(work, place):
    for page in ("good", "bad"):
        publish(work, place, page, "--exclude=notes.txt")
    run("rollback", "site", "--message=Checkout fails", *place)
    for page in ("fix", "later"):
        publish(work, place, page, "--exclude=notes.txt")


def assert_refusals(work, place):
    assert "withdrawn" in publish(work, place, "bad", "--exclude=notes.txt", code=5)
    assert "kept-back" in publish(work, place, "next", code=5)
    publish(work, place, "bad", "--exclude=notes.txt", "--allow=withdrawn")


def repository(work):
    return ("--repo", work / "bucket", "--sign-key", work / "sign.key")


def record(folder, work):
    """Both have forgotten the withdrawn version. The server is killed, so its last ledger is only in its log."""
    with Server(work / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server:
        withdraw_and_fix(work, ("--no-wait", "--server", server.address))
        run("version", "keep", "site", 1, server=server)
        server.stop()
        publish(work, ("--no-wait", "--server", server.start().address), "last", "--exclude=notes.txt")
        assert data_format(server) == 12
    run("repo", "keygen", work / "sign.key")
    withdraw_and_fix(work, repository(work))
    run("repo", "prune", work / "bucket/site", "--sign-key", work / "sign.key", "--keep-last=1", "--grace=0s")
    pack(folder / ARCHIVE, work, *without_reports(work, "data"), "bucket", "sign.key", "sign.key.pub")


def ledger_of_a_server(work):
    with Server(work / "data") as server:
        assert 2 not in [each["version"] for each in run_json("version", "log", "site", server=server)["versions"]]
        place = ("--no-wait", "--server", server.address)
        assert "Checkout fails" in publish(work, place, "bad", "--exclude=notes.txt", code=5)
        assert_refusals(work, place)
        run("verify", "--deep", server=server)


def ledger_of_a_repository(work):
    assert_refusals(work, repository(work))
    run("repo", "verify", work / "bucket/site", "--trust", work / "sign.key.pub")


PARTS = [ledger_of_a_server, ledger_of_a_repository]
