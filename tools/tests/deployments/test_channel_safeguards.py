"""No command bypasses the review of `publish`, the choice of `rollback`, or a withdrawal."""

import re
import shlex

import pytest

from file_trees import read_tree
from initialized_server import command
from local_files import write_tree
from snapshots import write_entries
from verb_fleet import Fleet, stable


class Files:
    """The keyspace `site` on the server in STREAMDIFF_SERVER."""

    def __init__(self, work):
        self.work = work
        self.writing, self.reading, self.pushing = [], [], ["--atomic"]

    def source(self, page):
        return write_tree(self.work / page, {"index.html": page.encode(), "style.css": b"css"})

    def verb(self, *words, code=0):
        return command(*words, *self.writing, code=code)

    def push(self, source, *flags, code=0):
        return command("push", source, "site", *self.pushing, *flags, code=code)

    def tag(self, version, channel, *flags, code=0):
        return command("version", "tag", version, channel, "--move", "--in=site", *flags, code=code)

    def release(self, page):
        self.verb("publish", self.source(page), "site")

    def live(self):
        command("deploy", "site", self.work / "machine", "--once", *self.reading)
        return (self.work / "machine/current/index.html").read_text()


class Repository(Files):
    def __init__(self, work):
        super().__init__(work)
        self.key, self.url = work / "sign.key", work / "releases/site"
        command("repo", "keygen", self.key)
        self.writing = ["--repo", self.url.parent, "--sign-key", self.key]
        self.reading = ["--repo", self.url.parent, "--trust", f"{self.key}.pub"]
        self.pushing = ["--repo", self.url, "--sign-key", self.key]

    def tag(self, version, channel, *flags, code=0):
        return command("repo", "tag", self.url, version, channel, "--move", "--sign-key", self.key, *flags, code=code)


class Keys(Files):
    def source(self, page):
        return write_entries(self.work / f"{page}.ndjson", {"page": page, "style": "css"})

    def release(self, page):
        self.push(self.source(page))
        self.tag("@newest", "stable")

    def live(self):
        return command("get", "page", "--keyspace=site").stdout


@pytest.fixture(params=[Files, Repository, Keys])
def site(request, tmp_path, monkeypatch):
    if request.param is not Repository:
        monkeypatch.setenv("STREAMDIFF_SERVER", request.getfixturevalue("server").address)
    made = request.param(tmp_path)
    made.release("good")
    return made


def only(*kinds):
    return pytest.mark.parametrize("site", kinds, indirect=True)


@only(Files, Repository)
def test_no_push_ships_what_publish_refuses(site):
    source = write_tree(site.source("careless"), {".env": b"KEY=1", ".git/config": b"secret", "index.html": b""})
    assert "streamdiff publish SOURCE NAME" in site.push(source, "--tag=stable", "--move", code=64).stderr
    said = site.verb("publish", source, "site", code=5).stderr
    assert ".env" in said and "index.html" in said
    # A push to a repository refuses .git too, which would hide that the tag is taken.
    assert "already names v1" in site.push(source, "--exclude=.git", "--tag=stable", code=5).stderr
    assert site.live() == "good"
    assert read_tree(site.work / "machine/current") == read_tree(site.source("good"))


def test_a_rollback_after_two_broken_releases_leads_to_the_good_one(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with Fleet(tmp_path) as fleet:
        fleet.publish("good")
        fleet.deploy("web")
        for page in ("bad", "bad again"):
            fleet.publish(page, code=1)
        said = command("version", "rollback", "stable", "--keyspace=site", code=64).stderr
        assert "`streamdiff rollback`" in said and stable() == 3
        assert "from v3 to v1" in command("rollback", "site").stdout
        assert (stable(), fleet.live("web")) == (1, "good")


@only(Files, Keys)
def test_a_revert_names_the_rollback_that_reaches_the_readers(site):
    site.release("bad")
    said = command("version", "revert", "v1", "--keyspace=site", code=5).stderr
    assert site.live() == "bad" and "v3" not in command("version", "log", "site").stdout
    command(*shlex.split(re.search(r"`streamdiff (rollback site --to v1[^`]*)`", said)[1]))
    assert site.live() == "good"


@pytest.mark.quick
def test_withdrawn_content_returns_only_with_its_flag(site):
    site.release("bad")
    site.verb("rollback", "site")
    site.release("fix")
    # The withdrawn content also gets the number v4.
    site.push(site.source("bad"))
    site.tag("v4", "canary")
    refusals = [
        site.tag("v2", "stable", code=5),
        site.tag("v4", "stable", "--if-version=v3", code=5),
        site.verb("promote", "site", code=5),
        site.verb("promote", "site", "--if-version=v4", code=5),
    ]
    assert all("was withdrawn" in each.stderr and "--allow withdrawn" in each.stderr for each in refusals)
    assert site.live() == "fix"
    site.tag("v4", "stable", "--allow=withdrawn")
    assert site.live() == "bad"


def test_a_rollback_may_name_withdrawn_content(site):
    site.release("bad")
    site.verb("rollback", "site")
    assert site.live() == "good"
    site.verb("rollback", "site", "--to=v2")
    assert site.live() == "bad"


@only(Repository)
def test_promote_takes_the_same_flag(site):
    """On a server it also needs a canary, which test_releases.py has."""
    site.release("bad")
    site.verb("rollback", "site")
    site.tag("v2", "canary")
    site.verb("promote", "site", "--allow=withdrawn")
    assert site.live() == "bad"
