"""A root that is rebuilt after the loss of a digest record omits the entry. Once that is known, backups fail."""

from altered_state import DIGESTS, Alteration, record
from streamdiff_tools import run, run_json, wait_until
from test_repository_backup import backup, pulled, refusal


def test_backups_fail_until_an_entry_has_its_digest_record_again(server, tmp_path):
    repo = tmp_path / "repo"
    run("repo", "init", repo)
    for key in "ab":
        run("put", key, "value", server=server)
    server.stop()
    Alteration(tmp_path).write(server, {record(DIGESTS, b"a"): b""})
    server.start()
    # The write makes the leaf dirty, even if it was refreshed before the stop.
    run("put", "b", "changed", server=server)
    assert run_json("snapshot", "create", server=server)["keyspaces"][0]["entries"] == 1
    run("snapshot", "export", tmp_path / "backup.sdx", server=server, codes=(3,))
    assert "digest record is missing" in run("verify", "--deep", server=server, codes=(3,)).stdout
    wait_until(lambda: "digest record is missing" in server.log_text(), 60, "the report of the scrub")

    assert "digest record is missing" in refusal(repo, server, code=3)
    run("snapshot", "create", server=server, codes=None)
    assert "digest record is missing" in run("snapshot", "list", "--json", server=server, codes=None).stdout

    run("put", "a", run("get", "a", server=server).stdout, server=server)
    backup(repo, server)
    assert pulled(repo) == {"a": "value", "b": "changed"}
