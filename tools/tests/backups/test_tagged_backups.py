"""Exports and repository backups hold the tagged versions, and a restore brings them back."""

import json
import random
import tarfile

import pytest

from atomic_pushes import history, pulled, release, tree
from background_command import BackgroundCommand
from mirrors import mirror_command
from proxy_faults import Hold
from published_repository import PublishedRepository
from streamdiff_tools import ROOT, Server, run, run_json
from tcp_proxy import Proxy

KEPT_FIELDS = ("version", "root", "tags", "message", "writer", "created")
PAGE = 4096


@pytest.fixture(autouse=True)
def own_state(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))


class Export:
    def __init__(self, work):
        self.file = work / "backup.sdx"
        self.backup = ("snapshot", "export", self.file)
        self.verify = ("snapshot", "verify", self.file)
        self.restore = ("snapshot", "restore", self.file)

    def size(self):
        return self.file.stat().st_size


class Repository:
    def __init__(self, work):
        self.repo = PublishedRepository(work, is_encrypted=True)
        self.backup = ("repo", "backup", self.repo.url, "--all", *self.repo.writing)
        self.verify = ("repo", "verify", *self.repo.reading[1:])
        self.restore = ("repo", "restore", *self.repo.reading[1:])

    def objects(self):
        return set((self.repo.directory / "objects").iterdir())

    def size(self):
        return sum(path.stat().st_size for path in self.objects())


each_kind = pytest.mark.parametrize("kind", [Export, Repository])


def site(name):
    """400 kB that all releases share, and 100 kB of its own."""
    return release("shared", 8, "shared") | release(name, 2) | {f"only-{name}": name.encode()}


def publish(server, work, files, *flags):
    source = tree(work / "source", files)
    return run_json("push", source, "--atomic", "--delete-anyway", *flags, server=server)["version"]


def described(server):
    return [{field: each[field] for field in KEPT_FIELDS} for each in history(server)]


@each_kind
def test_a_restore_has_the_tagged_versions_and_continues_their_history(server, tmp_path, kind):
    publish(server, tmp_path, site("a"), "--tag=stable", "--message=première")
    publish(server, tmp_path, site("b"))
    publish(server, tmp_path, site("c"), "--tag=beta")
    publish(server, tmp_path, site("d"), "--tag=canary")
    run("version", "tag", "v1", "lts", server=server)
    run("version", "keep", 7, server=server)
    run("put", "key", "value", "--keyspace=plain", server=server)
    kept = [each for each in described(server) if each["tags"]]
    backup = kind(tmp_path)
    assert run(*backup.backup, server=server).stderr == ""
    assert backup.size() < 850_000
    run(*backup.verify)
    lost = publish(server, tmp_path, site("e"))

    done = run(*backup.restore, "--data-dir", tmp_path / "newest", "--no-versions")
    assert "canary (v4), beta (v3), lts (v1), stable (v1)" in done.stderr
    result = run_json(*backup.restore, "--data-dir", tmp_path / "all")
    assert result["tags"] == {"default": {"stable": 1, "lts": 1, "beta": 3, "canary": 4}}
    *numbers, head = result["restored_versions"]["default"]
    assert numbers == [1, 3, 4] and head > 60_000
    with Server(tmp_path / "all") as restored:
        assert described(restored)[:-1] == kept
        log = run_json("version", "log", server=restored)
        assert (log["keep"], log["own_numbers"]) == (7, None)
        assert pulled(restored, tmp_path) == site("a")
        assert pulled(restored, tmp_path, "--at=@newest") == site("d")
        assert "no version" in run("pull", tmp_path / "no", f"--at=v{lost}", server=restored, codes=(1,)).stderr
        assert publish(restored, tmp_path, site("f")) == head + 1
        run("version", "untag", "beta", server=restored)
        run("version", "keep", 1, server=restored)
        for tag, name in (("stable", "a"), ("canary", "d")):
            assert pulled(restored, tmp_path, f"--at={tag}") == site(name)
        run("version", "untag", "stable", "--yes", server=restored)
        run("version", "revert", "lts", server=restored)
        assert pulled(restored, tmp_path, "--at=@newest") == site("a")
    run("check", "--data-dir", tmp_path / "all")


@pytest.mark.main_rows("Repository")
@each_kind
def test_long_keys_large_values_and_an_empty_newest_version(server, tmp_path, kind):
    numbers = random.Random(1)
    long = "k" * 8190
    contents = [
        {f"{long}a": "1", f"{long}b": "", **{f"large-{n}": numbers.randbytes(450_000).hex() for n in range(6)}},
        {f"{long}a": "2", **{f"small-{n}": str(n) for n in range(2500)}},
        {},
    ]
    source = tmp_path / "source.ndjson"
    for number, content in enumerate(contents):
        source.write_text("".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in content.items()))
        run("push", source, "--atomic", "--delete-anyway", f"--tag=r{number}", server=server)
    backup = kind(tmp_path)
    run(*backup.backup, server=server)
    run(*backup.verify)
    run(*backup.restore, "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored:
        for number, content in enumerate(contents):
            run("pull", tmp_path / f"r{number}.ndjson", f"--at=r{number}", server=restored)
            lines = (tmp_path / f"r{number}.ndjson").read_text().splitlines()
            assert {each["key"]: each["value"] for each in map(json.loads, lines)} == content


@pytest.mark.main_rows("Export")
@each_kind
def test_a_backup_has_the_tags_of_its_start(server, tmp_path, kind):
    old = release("old", 60)
    publish(server, tmp_path, old, "--tag=stable")
    publish(server, tmp_path, release("new", 200))
    backup = kind(tmp_path)
    hold = Hold(100_000, replies=True)
    with Proxy(server.address, hold) as proxy, BackgroundCommand(tmp_path, *backup.backup, server=proxy) as command:
        command.wait_until(lambda: hold.is_holding, "the proxy to hold the backup")
        run("version", "untag", "stable", "--yes", server=server)
        run("version", "tag", "v2", "stable", server=server)
        run("version", "keep", 1, server=server)
        assert [each["version"] for each in history(server)] == [2]
        hold.resume()
        assert command.process.wait(90) == 0, command.stderr.read_text()
    run(*backup.restore, "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored:
        assert pulled(restored, tmp_path, "--at=stable") == old


def test_a_piped_export_of_a_snapshot_has_its_tags_and_every_page_is_checked(server, tmp_path):
    publish(server, tmp_path, {"file": b"old"}, "--tag=stable")
    publish(server, tmp_path, {"file": b"new"})
    index = run_json("snapshot", "create", server=server)["index"]
    run("version", "untag", "stable", "--yes", server=server)
    intact = run("snapshot", "export", "-", "--at", index, server=server, text=False).stdout
    export = Export(tmp_path)
    export.file.write_bytes(intact)
    assert run_json(*export.verify)["tags"] == {"default": {"stable": 1}}
    # The header, the newest entries, the index, the older entries, the list, the seal and the footer.
    assert len(intact) == 7 * PAGE
    for page in range(2, 7):
        export.file.write_bytes(intact[: page * PAGE])
        run(*export.verify, codes=(3,))
        damaged = bytearray(intact)
        damaged[page * PAGE + 30] ^= 1
        export.file.write_bytes(damaged)
        run(*export.verify, codes=(3,))
        if page == 3:
            assert "--no-versions" in run(*export.restore, "--data-dir", tmp_path / "restored", codes=(3,)).stderr
            assert not (tmp_path / "restored").exists()
            run(*export.restore, "--data-dir", tmp_path / "restored", "--no-versions")


def test_later_backups_upload_only_what_has_changed_and_survive_a_prune(server, tmp_path):
    backup = Repository(tmp_path)
    repo = backup.repo
    files = release("new", 10)
    publish(server, tmp_path, release("old", 10) | {"shared": b"0"}, "--tag=stable")
    publish(server, tmp_path, files | {"shared": b"0"})
    assert repo.backup(server)["bytes_uploaded"] > 1_000_000
    for number in range(1, 5):
        publish(server, tmp_path, files | {"shared": b"%d" % number, f"extra-{number}": b"x"})
        assert repo.backup(server)["bytes_uploaded"] < 20_000
    assert not repo.backup(server)["new_version"]
    run("version", "tag", "v4", "beta", server=server)
    assert 0 < repo.backup(server)["bytes_uploaded"] < 20_000
    prune = ("repo", "prune", repo.url, *repo.writing, "--keep-last=1", "--grace=0s")
    run(*prune, "--repack")
    run(*backup.verify)
    run(*backup.restore, "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored:
        assert described(restored)[:2] == [each for each in described(server) if each["tags"]]
    run("version", "untag", "stable", "--yes", server=server)
    repo.backup(server)
    run(*prune)
    assert backup.size() < 600_000


def test_damaged_tagged_versions_are_reported_and_written_again(server, tmp_path):
    backup = Repository(tmp_path)
    publish(server, tmp_path, {"file": b"old"}, "--tag=stable")
    publish(server, tmp_path, {"file": b"new"})
    run(*backup.backup, server=server)
    affected = []
    for path in backup.objects():
        intact = path.read_bytes()
        path.write_bytes(intact[:-1] + bytes([intact[-1] ^ 1]))
        if "the tagged versions in" in run(*backup.verify, codes=(3,)).stdout:
            affected.append(path)
        path.write_bytes(intact)
    # The table, the index and the values.
    assert len(affected) == 3
    for path in affected:
        path.unlink()
    assert "--no-versions" in run(*backup.restore, "--data-dir", tmp_path / "restored", codes=(3,)).stderr
    run(*backup.restore, "--data-dir", tmp_path / "newest", "--no-versions")
    assert "is missing" in run(*backup.backup, server=server).stderr
    assert run_json(*backup.restore, "--data-dir", tmp_path / "restored")["tags"]["default"]


def unpacked(name, work):
    with tarfile.open(ROOT / "Tests/Fixtures" / name / "data.tar.xz") as archive:
        archive.extractall(work)
    return work


@pytest.mark.parametrize("restoring, backup", [("snapshot", "backup.sdx"), ("repo", "repository")])
def test_recorded_backups_keep_their_tags(tmp_path, restoring, backup):
    path = unpacked("tagged-versions", tmp_path) / backup
    run(restoring, "verify", path)
    run(restoring, "restore", path, "--data-dir", tmp_path / "data", "--versions")
    with Server(tmp_path / "data") as server:
        assert [(each["version"], each["tags"]) for each in history(server)[:-1]] == [(1, ["stable"]), (3, ["canary"])]
        assert pulled(server, tmp_path, "--at=stable") == {"file": b"1" * 2000, "only-1": b"1", "same": b"same"}


def test_tags_that_the_former_release_has_copied_into_its_backup_are_not_restored(tmp_path):
    """Release 0.3.0 wrote v3 of `continued` after `stable` was removed."""
    restore = ("repo", "restore", unpacked("tagged-versions", tmp_path) / "continued", "--data-dir")
    done = run(*restore, tmp_path / "data", "--json")
    assert "only its newest content" in done.stderr and "tags" not in json.loads(done.stdout)
    assert run_json(*restore, tmp_path / "earlier", "--at=v2")["tags"] == {"default": {"stable": 1, "canary": 3}}


def test_a_mirror_names_the_tags_that_it_does_not_carry(server, tmp_path):
    publish(server, tmp_path, {"file": b"old"})
    with Server(tmp_path / "target") as target:
        assert run(*mirror_command(server, target, "--atomic")).stderr == ""
        run("version", "tag", "v1", "launch", server=server)
        publish(server, tmp_path, {"file": b"new"}, "--tag=canary")
        warning = "does not carry the source's tags canary (v2), launch (v1)"
        assert warning in run(*mirror_command(server, target, "--atomic")).stderr
        with BackgroundCommand(tmp_path, *mirror_command(server, target, "--atomic", "--follow")) as mirror:
            mirror.wait_until(lambda: warning in mirror.stderr.read_text(), "the warning")
