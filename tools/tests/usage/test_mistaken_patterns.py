"""A command refuses a pattern that protects nothing by mistake, before it changes anything."""

import os
import re

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from shared_server import own_keyspace
from streamdiff_tools import run, wait_until

server = own_keyspace

PAGES = {f"page-{number}.html": b"page" for number in range(5)}
UPLOAD = {"uploads/photo.jpg": b"the only copy"}


@pytest.fixture(autouse=True)
def site(tmp_path, server, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return write_tree(tmp_path / "site", PAGES)


def correction(*command, server):
    """Runs a command that must be refused, and returns the pattern that it recommends."""
    return re.search(r"Write '(.*)'", run(*command, server=server, codes=(5,)).stderr)[1]


@pytest.mark.parametrize("pattern", ["www/uploads", "{directory}/www/uploads/", "cache, uploads", "- uploads/"])
def test_a_pull_keeps_what_the_pattern_was_meant_for(tmp_path, server, pattern):
    run("push", "site", server=server)
    www = write_tree(tmp_path / "www", PAGES | UPLOAD)
    before = read_tree(www)
    meant = correction("pull", "www", f"--exclude={pattern.format(directory=tmp_path)}", server=server)
    run("pull", "www", "--delete", "--exclude", meant, server=server)
    assert read_tree(www) == before


@pytest.mark.parametrize("pattern", ["www/uploads", "www/current/uploads", "current/uploads"])
def test_a_deployment_keeps_its_tree(tmp_path, server, site, pattern):
    run("push", "site", "--atomic", server=server)
    deploy = ("deploy", os.environ["STREAMDIFF_KEYSPACE"], "www", "--once", "--or-newest", "--exclude", pattern)
    run(*deploy, server=server)
    write_tree(tmp_path / "www/current", UPLOAD)
    write_tree(site, {"new.html": b"new"})
    run("push", "site", server=server)
    assert correction(*deploy, server=server) == "/uploads"
    assert not (tmp_path / "www/current/new.html").exists()


def test_no_command_guesses_at_a_file_of_patterns(tmp_path, server):
    (tmp_path / "list").write_text("*.html,cover\n")
    listed = "--exclude-from=list"
    deploy = ("deploy", os.environ["STREAMDIFF_KEYSPACE"], "web", "--once", "--or-newest")
    for content in (b"1", b"2"):
        write_tree(tmp_path / "site", {"page-0.html": content})
        for command in (("push", "site", "--atomic"), ("pull", "www"), ("verify", "www"), deploy):
            run(*command, listed, server=server)
    assert read_tree(tmp_path / "www") == read_tree(tmp_path / "web/current") == read_tree(tmp_path / "site")
    assert correction("push", "site", listed, "--exclude=site/page-0.html", server=server) == "/page-0.html"


def test_a_follower_checks_again_when_the_files_appear(tmp_path, server):
    run("push", "site", server=server)
    with BackgroundCommand(tmp_path, "pull", "www", "--follow", "--exclude=www/uploads", server=server) as follower:
        follower.wait_until(follower.stdout.read_text, "the first round")
        write_tree(tmp_path / "staged", UPLOAD)
        (tmp_path / "staged/uploads").rename(tmp_path / "www/uploads")
        wait_until(lambda: "Write '/uploads'" in follower.stderr.read_text(), 60, "the refusal")
    assert (tmp_path / "www/uploads/photo.jpg").exists()


def test_a_push_sends_nothing_and_a_comparison_is_refused(server, site):
    run("push", "site", server=server)
    write_tree(site, UPLOAD)
    assert correction("push", "./site/", "--exclude", site / "uploads", server=server) == "/uploads"
    assert "uploads" not in run("ls", server=server).stdout
    assert correction("verify", "site", "--exclude=site/uploads", server=server) == "/uploads"


@pytest.mark.parametrize(
    ("pattern", "remedy"),
    [('"uploads"', "quotes"), ("uploads\r", "U+000D"), ("uploads # of users", "remove the comment")],
)
def test_a_flag_follows_the_rules_of_a_file_of_patterns(server, pattern, remedy):
    for command in ("push", "pull"):
        assert remedy in run(command, "site", "--exclude", pattern, server=server, codes=(64,)).stderr


def test_a_pattern_matches_the_other_unicode_form_on_both_sides(tmp_path, server, site):
    write_tree(site, {"cafe\u0301/shipped": b"shipped"})
    run("push", "site", server=server)
    www = write_tree(tmp_path / "www", PAGES | {"cafe\u0301/local": b"the only copy"})
    before = read_tree(www)
    run("pull", "www", "--delete", "--exclude=caf\u00e9", server=server)
    assert read_tree(www) == before
