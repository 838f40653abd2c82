"""What the ledger of a repository decides: withdrawn content, the default version, restores and retention.

Running this file records the fixture.
"""

import json
import shlex
import tarfile
from pathlib import Path

import pytest

from file_trees import extract_tar, read_tree
from local_files import write_tree
from published_repository import PublishedRepository
from repository_fleet import RepositoryFleet
from streamdiff_tools import ROOT, Server, run, run_json, scratch

FIXTURE = ROOT / "Tests/Fixtures/repository-ledger/data.tar.xz"


@pytest.fixture
def fleet(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with RepositoryFleet(tmp_path, tmp_path / "releases") as made:
        yield made


def withdraw(fleet):
    fleet.publish("good")
    fleet.publish("bad")
    fleet.verb("rollback", "app")


def maintain(fleet, command, *flags, code=0):
    return run("repo", command, fleet.url, *flags, "--sign-key", fleet.key, codes=(code,))


def pulled(fleet, *flags):
    run("pull", fleet.work / "copy", "--repo", fleet.url, *flags)
    return (fleet.work / "copy/page").read_text()


def refusal_of_pull(fleet, *flags):
    return run("pull", fleet.work / "copy", "--repo", fleet.url, *flags, codes=(5,)).stderr


@pytest.mark.quick
def test_withdrawn_content_stays_refused_after_its_version_is_gone(fleet):
    withdraw(fleet)
    fleet.publish("fix")
    maintain(fleet, "prune", "--forget=v2")
    before = read_tree(Path(fleet.url))
    assert "--allow withdrawn" in fleet.publish("bad", code=5).stderr
    assert read_tree(Path(fleet.url)) == before
    fleet.publish("bad", to="app:canary")
    assert "withdrawn" in fleet.verb("promote", "app", code=5).stderr
    fleet.publish("bad", "--allow=withdrawn")
    fleet.publish("next")
    fleet.publish("bad")


def test_the_review_refuses_before_the_head_changes(fleet):
    write_tree(fleet.build, {"index.html": b"home", "notes.txt": b"internal"})
    fleet.publish("one", "--exclude=notes.txt")
    head = Path(fleet.url, "head").read_bytes()
    assert "notes.txt" in fleet.publish("two", code=5).stderr
    write_tree(fleet.build, {".env": b"PASSWORD=1"})
    assert ".env" in fleet.publish("two", "--exclude=notes.txt", code=5).stderr
    (fleet.build / "index.html").unlink()
    assert "index.html" in fleet.publish("two", "--exclude=notes.txt", "--exclude=.env", code=5).stderr
    assert Path(fleet.url, "head").read_bytes() == head

    # A release that changes nothing records its patterns too.
    write_tree(fleet.build, {"index.html": b"home", "draft": b"later"})
    (fleet.build / ".env").unlink()
    assert "Undo" not in fleet.publish("one", "--exclude=notes.txt", "--exclude=draft").stdout
    assert "draft" in fleet.publish("two", "--exclude=notes.txt", code=5).stderr


def test_a_reader_that_names_no_version_gets_stable_or_nothing(fleet):
    withdraw(fleet)
    assert (pulled(fleet), pulled(fleet, "--at=@newest")) == ("good", "bad")
    run("deploy", "app", fleet.work / "web", "--once", "--or-newest", "--from", fleet.url)
    assert fleet.live("web") == "good"
    assert "--yes" in maintain(fleet, "untag", "stable", code=5).stderr
    maintain(fleet, "untag", "stable", "--yes")
    assert "--at @newest" in refusal_of_pull(fleet)
    assert pulled(fleet, "--at=v1") == "good"


def test_a_follower_changes_to_stable_and_waits_when_it_is_gone(fleet):
    fleet.publish("preview", to="app:canary")
    machine = fleet.start("deploy", "app", fleet.work / "web", "--or-newest", "--interval=50ms", "--from", fleet.url)
    machine.wait_until(lambda: fleet.live("web") == "preview", "the newest version")
    fleet.publish("good")
    fleet.publish("bad")
    machine.wait_until(lambda: fleet.live("web") == "bad", "the release")
    fleet.verb("rollback", "app")
    machine.wait_until(lambda: fleet.live("web") == "good", "the rollback")
    maintain(fleet, "untag", "stable", "--yes")
    machine.wait_until(lambda: "has no tag stable" in machine.stderr.read_text(), "the wait")
    assert fleet.live("web") == "good"


def test_a_pull_keeps_foreign_files_and_reads_an_older_head_only_if_asked(fleet):
    fleet.publish("one")
    head = Path(fleet.url, "head")
    restored = head.read_bytes()
    write_tree(fleet.build, {"added": b"later"})
    fleet.publish("two")
    assert pulled(fleet) == "two"
    write_tree(fleet.work / "copy", {"upload": b"mine"})
    head.write_bytes(restored)
    assert "--accept-loss" in run("pull", fleet.work / "copy", "--repo", fleet.url, codes=(3,)).stderr
    assert pulled(fleet, "--accept-loss") == "one"
    assert sorted(read_tree(fleet.work / "copy")) == ["page", "style.css", "upload"]


def require_restored_channels(work, *repository):
    run("repo", "restore", *repository, "--data-dir", work / "restored")
    with Server(work / "restored") as restored:
        assert run("get", "page", "--in", "app", server=restored).stdout == "good"
        assert run("get", "page", "--in", "app:canary", server=restored).stdout == "trial"
        source = write_tree(work / "again", {"page": b"bad", "style.css": b"css"})
        assert "withdrawn" in run("publish", source, "app", server=restored, codes=(5,)).stderr


def test_published_channels_are_restored_with_their_withdrawals(fleet):
    withdraw(fleet)
    write_tree(fleet.build, {"only on canary": b"new"})
    fleet.publish("trial", to="app:canary")
    require_restored_channels(fleet.work, fleet.url)
    bare = run_json("repo", "restore", fleet.url, "--no-versions", "--data-dir", fleet.work / "bare")
    assert bare["version"] == 1


def test_a_backup_holds_stable_and_the_withdrawals(server, tmp_path):
    repo = PublishedRepository(tmp_path, is_encrypted=True)
    for page, target in (("good", "app"), ("bad", "app"), ("trial", "app:canary")):
        source = write_tree(tmp_path / "build", {"page": page.encode(), "style.css": b"css"})
        run("publish", source, target, server=server)
    run("rollback", "app", server=server)
    repo.backup(server)
    assert repo.backup(server)["version"] == 1
    require_restored_channels(tmp_path, *repo.reading[1:])

    run("version", "untag", "app", "stable", "--yes", server=server)
    repo.backup(server)
    assert "--at v2:@newest" in repo.refusal(tmp_path / "copy", code=5)
    for at, page in (("v2:@newest", "trial"), ("v1", "good")):
        repo.pull(tmp_path / "copy", "--at", at)
        assert (tmp_path / "copy/page").read_text() == page


def test_a_first_preview_passes_the_deletion_guard_only_without_stable(fleet):
    many = {f"docs/{number}": b"%d" % number for number in range(30)}
    fleet.verb("publish", write_tree(fleet.work / "docs", many), "app:pr-1")
    fleet.publish("small", to="app:pr-2")
    # The first stable takes over the readers of the newest version, who would lose files.
    fleet.verb("publish", fleet.work / "docs", "app", code=5)
    fleet.verb("publish", fleet.work / "docs", "app", "--delete-anyway")
    assert "--delete-anyway" in fleet.publish("smaller", to="app:pr-3", code=5).stderr


def test_previews_give_way_before_the_releases(fleet):
    for number in range(1, 4):
        fleet.publish(f"release {number}")
    for number in range(4):
        fleet.publish(f"preview {number}", to="app:pr-1")
    assert json.loads(maintain(fleet, "prune", "--keep-last=4", "--json").stdout)["removed"] == [4, 5]
    fleet.verb("rollback", "app", "--to=v1")


def test_a_rebuild_protects_the_versions_and_prints_the_tags(fleet):
    withdraw(fleet)
    Path(fleet.url, "head").unlink()
    (command,) = (line for line in maintain(fleet, "rebuild").stdout.splitlines() if "repo tag" in line)
    assert "lost tag stable" in maintain(fleet, "prune", "--keep-last=1", "--grace=0s").stdout
    assert "stable" in refusal_of_pull(fleet)
    run(*shlex.split(command)[1:])
    assert pulled(fleet) == "good"
    fleet.publish("bad", code=5)


def test_damage_stops_a_release_but_no_rollback_or_machine(fleet):
    fleet.publish("good")
    fleet.publish("bad")
    ledger = Path(fleet.url, "ledger")
    ledger.write_bytes(ledger.read_bytes()[:-1])
    assert f"delete {ledger}" in fleet.publish("fix", code=3).stderr
    maintain(fleet, "verify", code=3)
    assert "only the head records" in fleet.verb("rollback", "app").stderr
    fleet.deploy_once("web")
    assert fleet.live("web") == "good"
    ledger.unlink()
    fleet.publish("fix")
    fleet.publish("bad", code=5)


def test_the_recorded_ledger_keeps_its_meaning(fleet):
    extract_tar(FIXTURE, fleet.work)
    assert "withdrawn" in fleet.publish("bad", code=5).stderr
    write_tree(fleet.build, {"notes": b"internal"})
    assert "notes" in fleet.publish("next", code=5).stderr
    back = ("--trust", f"{fleet.key}.pub", "--sign-key", fleet.work / "former.key")
    assert "signed" in run("repo", "rekey", fleet.url, *back, codes=(5,)).stderr


def record(work):
    with RepositoryFleet(work, work / "releases") as fleet:
        withdraw(fleet)
        write_tree(fleet.build, {"notes": b"internal"})
        fleet.publish("fix", "--exclude=notes")
        fleet.key.rename(work / "former.key")
        Path(f"{fleet.key}.pub").rename(work / "former.key.pub")
        run("repo", "keygen", fleet.key)
        maintain(fleet, "rekey", "--trust", work / "former.key.pub")
    FIXTURE.parent.mkdir(exist_ok=True)
    with tarfile.open(FIXTURE, "w:xz") as archive:
        for name in ("releases", "sign.key", "sign.key.pub", "former.key"):
            archive.add(work / name, name)


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
