"""What the commands on versions tell a user who meets a draft, an unfinished push or a refusal."""

from atomic_pushes import abandon_push, history, pulled, release, tree
from mirrors import mirror_command
from streamdiff_tools import Server, run, run_json, status, wait_until


def test_log_and_revert_warn_of_an_adopted_unfinished_push(server, tmp_path):
    source = tmp_path / "source"
    run("push", tree(source, release("old")), server=server)
    abandon_push(server, tree(source, release("new")))
    run("push", source, "--atomic", server=server)
    assert [each["unfinished_push"] for each in history(server)] == [True, False]
    assert "v1 holds an unfinished push" in run("version", "log", server=server).stdout
    assert "v3 holds an unfinished push" in run("version", "revert", "v1", server=server).stderr
    assert run("version", "revert", "v2", server=server).stderr == ""


def test_discard_and_revert_wait_for_the_release_of_a_killed_push(server, tmp_path):
    source = tmp_path / "source"
    for content in (b"one", b"two"):
        run("push", tree(source, {"file": content}), "--atomic", server=server)
    tree(source, release("new") | {"file": b"three"})
    abandon_push(server, source)
    assert run_json("version", "discard", server=server)["discarded"]
    abandon_push(server, source)
    assert run_json("version", "revert", "v1", server=server)["version"] == 3
    assert pulled(server, tmp_path) == {"file": b"one"}


def test_a_mirror_that_has_exited_is_not_the_writer_of_its_draft(server, tmp_path):
    with Server(tmp_path / "target") as target:
        run("push", tree(tmp_path / "source", release("old")), server=server)
        run(*mirror_command(server, target, "--atomic"))
        abandon_push(server, tree(tmp_path / "source", release("new")))
        run(*mirror_command(server, target), codes=(1,))

        def has_no_writer():
            return run_json("version", "log", server=target)["draft"]["writer"] is None

        # Any writer times out after 30 s.
        wait_until(has_no_writer, 15, "the mirror to leave")


def test_a_dry_run_predicts_the_refusals_of_tags_and_messages(server, tmp_path):
    source = tree(tmp_path / "source", {"file": b"one"})

    def assert_same_refusal(words, *flags):
        for dry_run in (["--dry-run"], []):
            assert words in run("push", source, *flags, *dry_run, server=server, codes=(5,)).stderr

    assert_same_refusal("need --atomic", "--tag", "first")
    run("push", source, server=server)
    assert_same_refusal("need --atomic", "--message", "text")
    run("push", source, "--atomic", "--tag", "first", "--dry-run", server=server)
    assert status(server)["versions"] == []
    assert "is now versioned" in run("push", source, "--atomic", "--tag", "first", server=server).stdout
    run("push", source, "--tag", "first", "--dry-run", server=server)
    tree(source, {"file": b"two"})
    assert_same_refusal("already names v1", "--tag", "first")
    run("push", source, "--tag", "second", "--dry-run", server=server)


def test_snapshot_commands_point_to_versions(server, tmp_path):
    run("push", tree(tmp_path / "source", {"file": b"one"}), "--atomic", server=server)
    index = run_json("snapshot", "create", server=server)["index"]
    run("push", tree(tmp_path / "source", {"file": b"two"}), server=server)
    assert "published v3" in run("snapshot", "rollback", index, server=server).stdout
    assert "--at v1" in run("get", "file", "--at", "1", server=server, codes=(1,)).stderr
    assert "--at v" not in run("get", "file", "--at", "999", server=server, codes=(1,)).stderr
