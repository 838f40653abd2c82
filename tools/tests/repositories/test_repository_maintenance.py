"""`repo init`, `keygen`, `log`, `verify`, `prune` and `rebuild`."""

import hashlib
import itertools
import os
import stat

import pytest

from file_trees import read_tree
from streamdiff_tools import run, run_json

KEEP_ONE = ("--keep-last", "1", "--grace", "0s")
PRUNE_FAULTS = ["kill", "lost reply", "writer"]
# Each fault meets every PUT, and every third other request. With 1, it meets all requests.
REQUEST_STEP = int(os.environ.get("STREAMDIFF_REQUEST_STEP", len(PRUNE_FAULTS)))


@pytest.fixture(autouse=True)
def machine(tmp_path, monkeypatch):
    """Returns a function after which commands know no earlier head and have an empty cache."""
    numbers = itertools.count()

    def replace():
        home = tmp_path / f"machine-{next(numbers)}"
        monkeypatch.setenv("XDG_STATE_HOME", str(home / "state"))
        monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(home / "cache"))

    replace()
    return replace


class Site:
    """A signed repository whose versions each hold one file, and what each version must contain."""

    def __init__(self, work, url):
        self.work, self.url = work, url
        self.keys = ("--sign-key", work / "sign.key")
        self.trust = ("--trust", work / "sign.key.pub")
        self.expected = {}
        run("repo", "keygen", work / "sign.key")
        run("repo", "init", url, *self.keys)

    def publish(self):
        number = len(self.expected) + 1
        # The content shrinks so much that the third version gets a new base, and a prune has layers to delete.
        content = hashlib.shake_128(bytes([number])).digest(max(100, 40_000 >> 2 * number))
        source = self.work / "source"
        source.mkdir(exist_ok=True)
        (source / "page").write_bytes(content)
        run("push", source, "--repo", self.url, "--message", f"release {number}", *self.keys)
        self.expected[number] = content

    def repo(self, command, *flags, code=0):
        return run_json("repo", command, self.url, *self.keys, *flags, codes=(code,))

    def pulled(self, *flags):
        page = self.work / "copy/page"
        page.unlink(missing_ok=True)
        run("pull", page.parent, "--repo", self.url, *self.trust, *flags)
        return page.read_bytes()

    def restorable(self):
        """Pulls every listed version, and returns their numbers."""
        numbers = sorted(each["version"] for each in self.repo("log")["versions"])
        for number in numbers:
            assert self.pulled("--at", f"v{number}") == self.expected[number]
        return numbers


def published(work, url, versions):
    site = Site(work, url)
    for _ in range(versions):
        site.publish()
    return site


@pytest.fixture
def site(tmp_path):
    return published(tmp_path, tmp_path / "repo", 3)


def manifests(site):
    """In the order of their versions."""
    found = [path for path in (site.url / "objects").iterdir() if path.read_bytes().startswith(b"SDRM")]
    return sorted(found, key=lambda path: int(path.name.split("-")[0]))


def flip(path):
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.chmod(0o644)
    path.write_bytes(content)


def test_keygen_keeps_keys_private_and_overwrites_nothing(tmp_path):
    key = tmp_path / "sign.key"
    made = run_json("repo", "keygen", key)
    assert stat.S_IMODE(key.stat().st_mode) == 0o600
    run("repo", "init", tmp_path / "repo", "--sign-key", key)
    for trusted in (made["public_key"], made["public_key_file"]):
        assert run_json("repo", "log", tmp_path / "repo", "--trust", trusted)["signer"] == made["public_key"]
    (tmp_path / "other.pub").write_text("mine")
    before = read_tree(tmp_path)
    for arguments in ([key], [key, "--encryption"], [tmp_path / "other"]):
        refused = run("repo", "keygen", *arguments, codes=None)
        assert refused.returncode != 0 and "exists" in refused.stderr
    assert read_tree(tmp_path) == before


def test_init_overwrites_neither_a_repository_nor_its_remains(site):
    for advice in ("already has a repository", "repo rebuild"):
        before = read_tree(site.url)
        assert advice in run("repo", "init", site.url, *site.keys, codes=(5,)).stderr
        assert read_tree(site.url) == before
        (site.url / "head").unlink(missing_ok=True)


def test_log_and_verify_read_through_a_web_server_only_with_a_key(tmp_path, nginx):
    site = published(tmp_path, nginx.root / "site", 2)
    url = f"{nginx.url}/site"
    for command in ("log", "verify"):
        assert "--trust" in run("repo", command, url, codes=(5,)).stderr
    listed = run_json("repo", "log", url, *site.trust)["versions"]
    assert [(each["version"], each["message"]) for each in listed] == [(2, "release 2"), (1, "release 1")]
    newest = run("repo", "log", url, *site.trust, "--limit", 1).stdout
    assert "release 2" in newest and "release 1" not in newest
    for flags in ([], ["--quick"]):
        assert run_json("repo", "verify", url, *site.trust, *flags)["objects"] == len(read_tree(site.url / "objects"))


def test_verify_names_each_damage_and_its_versions_despite_the_cache(site):
    assert site.restorable() == [1, 2, 3]
    assert "no damage found" in run("repo", "verify", site.url, *site.trust).stdout
    largest = max((site.url / "objects").glob("1-*"), key=lambda path: path.stat().st_size)
    flip(largest)
    said = run("repo", "verify", site.url, *site.trust, codes=(3,)).stdout
    assert largest.name in said and "affects v1" in said and "v3" in said.split("unaffected:")[1]

    lost = manifests(site)[2]
    lost.unlink()
    for flags, objects in (([], [largest, lost]), (["--quick"], [lost])):
        result = site.repo("verify", *flags, code=3)
        assert [each["object"] for each in result["damages"]] == [f"objects/{each.name}" for each in objects]
        assert result["damages"][-1]["versions"] == [3]
    assert "(damaged)" in run("repo", "log", site.url, codes=(3,)).stdout


def test_prune_keeps_the_newest_version_and_foreign_files(site):
    foreign = {"README": b"mine", "objects/notes.txt": b"mine", "tmp/notes.txt": b"mine"}
    for name, content in foreign.items():
        (site.url / name).parent.mkdir(exist_ok=True)
        (site.url / name).write_bytes(content)
    before = read_tree(site.url)
    assert "keep nothing" in run("repo", "prune", site.url, *site.keys, "--keep-last", 0, codes=(64,)).stderr
    assert "never removed" in run("repo", "prune", site.url, *site.keys, "--forget", "v3", codes=(5,)).stderr
    assert "--sign-key" in run("repo", "prune", site.url, *KEEP_ONE, codes=(5,)).stderr
    assert site.repo("prune")["removed"] == []
    planned = site.repo("prune", *KEEP_ONE, "--dry-run")
    assert read_tree(site.url) == before

    waiting = site.repo("prune", "--keep-last", 1)
    assert (waiting["removed"], waiting["in_grace"], waiting["objects_deleted"]) == ([1, 2], [1, 2], 0)
    deleted = site.repo("prune", *KEEP_ONE)["objects_deleted"]
    after = read_tree(site.url)
    assert deleted == planned["objects_deleted"] == len(before) - len(after) > 2
    assert foreign.items() <= after.items()
    assert site.restorable() == [3]


def test_prune_keeps_the_last_backup_of_a_dropped_keyspace(tmp_path, server):
    url = tmp_path / "repo"
    run("repo", "init", url)
    run("put", "k", "v", "--keyspace", "users", server=server)
    for command in (["put", "k", "1"], ["drop", "users", "--yes"], ["put", "k", "2"]):
        run(*command, server=server)
        run("repo", "backup", url, "--all", server=server)
    assert "v1 stays as the last version with keyspace users" in run("repo", "prune", url, *KEEP_ONE).stdout
    assert [each["version"] for each in run_json("repo", "log", url)["versions"]] == [3, 1]
    assert run_json("repo", "prune", url, *KEEP_ONE, "--forget-keyspace", "users")["removed"] == [1]


def test_an_unreadable_manifest_stops_a_prune_until_its_version_is_given_up(site):
    flip(manifests(site)[1])
    before = read_tree(site.url)
    assert "--forget 2" in run("repo", "prune", site.url, *site.keys, *KEEP_ONE, codes=(3,)).stderr
    assert read_tree(site.url) == before
    assert site.repo("prune", "--forget", "2")["removed"] == [2]
    assert site.restorable() == [1, 3]


@pytest.mark.main_rows("removed")
@pytest.mark.parametrize("signature", ["wrong", "removed"])
def test_a_head_without_the_right_signature_prunes_nothing(tmp_path, site, machine, signature):
    run("repo", "keygen", tmp_path / "other.key")
    run("repo", "init", tmp_path / "other", *(["--sign-key", tmp_path / "other.key"] if signature == "wrong" else []))
    (tmp_path / "other/head").replace(site.url / "head")
    machine()
    before = read_tree(site.url)
    for command in (["prune", *KEEP_ONE], ["rebuild"]):
        assert "is not signed" in run("repo", *command, site.url, *site.keys, codes=(3,)).stderr
    assert read_tree(site.url) == before


def test_rebuild_replaces_only_a_lost_or_damaged_head(site):
    assert "is intact" in run("repo", "rebuild", site.url, *site.keys, codes=(5,)).stderr
    flip(site.url / "head")
    assert "repo rebuild" in run("repo", "log", site.url, *site.keys, codes=(3,)).stderr
    before = read_tree(site.url)
    assert site.repo("rebuild", "--dry-run")["versions"] == [1, 2, 3] and read_tree(site.url) == before
    site.repo("rebuild")
    site.publish()
    assert site.restorable() == [1, 2, 3, 4]


@pytest.mark.main_rows("kill")
@pytest.mark.parametrize("fault", PRUNE_FAULTS)
def test_a_fault_at_each_request_of_a_prune_leaves_every_version_intact(tmp_path, s3, s3_proxy, machine, fault):
    """A kill before a request equals one after the request before it. The Swift tests have both."""
    site = published(tmp_path, s3.url, 3)
    original, clean = dict(site.expected), s3.copy("clean")
    # A cached table would save a request.
    machine()
    s3_proxy.arm()
    run("repo", "prune", clean.url, *site.keys, *KEEP_ONE)
    methods = [request.method for request in s3_proxy.requests]
    assert "PUT" in methods and methods.count("DELETE") > 2, "the prune must delete more than manifests"

    def publish_first(request):
        if request.number == number:
            site.publish()

    for number, method in enumerate(methods, 1):
        if method != "PUT" and (number + PRUNE_FAULTS.index(fault)) % REQUEST_STEP:
            continue
        bucket = s3.copy(f"at-{number}")
        site.url, site.expected = bucket.url, dict(original)
        prune = ("repo", "prune", site.url, *site.keys, *KEEP_ONE)
        machine()
        if fault == "kill":
            assert s3_proxy.run_killed(number, *prune, after=True)
        elif fault == "lost reply":
            s3_proxy.fail(number, "lose reply")
            run(*prune)
            assert s3_proxy.faults and bucket.names() == clean.names()
        else:
            s3_proxy.arm(publish_first)
            run(*prune)
            assert len(site.expected) == 4
        s3_proxy.arm()
        assert site.repo("verify")["damages"] == []
        assert site.pulled() == site.expected[len(site.expected)]
