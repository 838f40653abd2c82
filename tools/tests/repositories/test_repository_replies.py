"""What counts as stored, missing or damaged: firewalls, Object Lock, the tags of Ceph, archives and caps."""

import dataclasses
import itertools
import json
import random

import pytest

from faulty_proxy import (
    ARCHIVED,
    B2_DOWNLOAD_CAP,
    B2_STORAGE_CAP,
    FaultyProxy,
    Reply,
    like_ceph,
    like_object_lock,
    s3_error,
    web_page,
)
from file_trees import read_tree
from local_files import write_tree
from published_repository import PublishedRepository, release
from streamdiff_tools import run, run_json

DENIED = s3_error(403, "AccessDenied")
GARBAGE = f"objects/0-{'0' * 64}"


@pytest.fixture(autouse=True)
def own_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))


@pytest.fixture
def repo(s3, s3_proxy, tmp_path):
    """Has release 1, behind the proxy."""
    repo = PublishedRepository(tmp_path, s3.url)
    repo.push(release(1))
    return repo


def check_release(repo, number, *flags):
    dest = repo.work / f"copy-{len(list(repo.work.iterdir()))}"
    repo.forget_indexes()
    repo.pull(dest, *flags)
    assert read_tree(dest) == release(number)


def versions(repo):
    return [each["version"] for each in run_json("repo", "log", repo.url, *repo.writing)["versions"]]


def failed_push(repo, number, code):
    source = write_tree(repo.work / "refused", release(number))
    return run("push", source, "--repo", repo.url, *repo.writing, codes=(code,)).stderr


def on(method, part, reply):
    return lambda request: reply if request.method == method and part in request.path else None


def largest_object(s3):
    return max(s3.names(), key=lambda name: len(s3.read(name)))


def manifests(s3):
    found = [name for name in s3.names() if s3.read(name).startswith(b"SDRM")]
    return sorted(found, key=lambda name: int(name.split("/")[1].split("-")[0]))


def test_a_page_is_no_stored_object(repo, s3_proxy):
    for part, reply, code in [("/objects/", web_page(), 1), ("/objects/", Reply(200), 1), ("/head", web_page(), 4)]:
        s3_proxy.arm(on("PUT", part, reply))
        assert "firewall" in failed_push(repo, 2, code)
        assert s3_proxy.faults and versions(repo) == [1]
    check_release(repo, 1)

    # One page in place of each reply: the objects are sent again, and the head is found to be written.
    seen = set()

    def replace_once(request, reply):
        if request.method != "PUT" or request.path in seen:
            return reply
        seen.add(request.path)
        return web_page()

    s3_proxy.arm(rewrite=replace_once)
    repo.push(release(2))
    assert any(path.endswith("/head") for path in seen) and versions(repo) == [2, 1]
    check_release(repo, 2)


def test_a_page_is_no_deletion_listing_absence_or_damage(repo, s3, s3_proxy):
    s3.write(GARBAGE, b"unreferenced")
    stored = {name: s3.read(name) for name in s3.names()}
    cases = [
        ("prune", "DELETE", "/objects/", web_page()),
        ("prune", "DELETE", "/objects/", web_page(404)),
        ("prune", "DELETE", "/objects/", Reply(200)),
        ("prune", "GET", "list-type", web_page()),
        ("verify", "GET", largest_object(s3), web_page()),
        ("verify", "GET", largest_object(s3), web_page(404)),
        ("rebuild", "GET", "/head", web_page()),
        ("init", "GET", "/head", web_page(404)),
    ]
    for command, *fault in cases:
        s3_proxy.arm(on(*fault))
        done = run("repo", command, repo.url, *repo.writing, codes=(1,))
        assert s3_proxy.faults and "firewall" in done.stderr and "damaged" not in done.stdout + done.stderr
    assert {name: s3.read(name) for name in s3.names()} == stored


def test_a_page_in_place_of_a_web_server_is_no_damage(tmp_path, nginx):
    repo = PublishedRepository(tmp_path, str(nginx.root / "repo"))
    repo.push(release(1))
    with FaultyProxy(nginx.port) as proxy:
        verify = ("repo", "verify", f"{proxy.url}/repo", "--trust", repo.public_key)
        for page in (web_page(), web_page(404)):
            proxy.arm(lambda request, page=page: page if request.number > 1 else None)
            assert "firewall" in run(*verify, codes=(1,)).stderr
        proxy.arm(
            rewrite=lambda _, reply: Reply(reply.status, reply.body, {**reply.headers, "Content-Type": "text/html"})
        )
        run(*verify, "--quick")
        repo.reading[1] = f"{proxy.url}/repo"
        check_release(repo, 1)


def test_object_lock_and_tags_that_are_no_md5(s3, s3_proxy, tmp_path):
    rng = random.Random(1)

    def like_kms_without_request_ids(request, reply):
        headers = {name: value for name, value in reply.headers.items() if not name.startswith("X-Amz-")}
        if "/objects/" in request.path and "Etag" in headers:
            headers["Etag"] = f'"{rng.randbytes(16).hex()}"'
        return dataclasses.replace(reply, headers=headers)

    s3_proxy.arm(like_object_lock, like_kms_without_request_ids)
    repo = PublishedRepository(tmp_path, s3.url)
    repo.push(release(1))
    s3.write(GARBAGE, b"unreferenced")
    run("repo", "prune", repo.url, *repo.writing)
    assert GARBAGE not in s3.names() and not s3_proxy.faults
    check_release(repo, 1)


def test_ceph_takes_new_and_existing_repositories_and_excludes_other_writers(repo, s3, s3_proxy, tmp_path):
    s3_proxy.arm(like_ceph)
    new = PublishedRepository(tmp_path / "new", s3.url + "-new")
    assert s3_proxy.faults and new.push(release(1))["version"] == 1

    s3_proxy.arm(like_ceph)
    repo.push(release(2))
    uploads = [each.path for each in s3_proxy.requests if each.method == "PUT" and "/objects/" in each.path]
    assert s3_proxy.faults and len(uploads) == len(set(uploads))

    other = write_tree(tmp_path / "other", release(3))
    swaps = itertools.count()

    def overtake(request):
        is_swap = request.is_conditional_put and request.path.endswith("/head") and not like_ceph(request)
        if is_swap and next(swaps) == 0:
            run("push", other, "--repo", repo.url, *repo.writing)
        return like_ceph(request)

    s3_proxy.arm(overtake)
    repo.push(release(4))
    for number in (2, 3, 4):
        check_release(repo, number, "--at", number)


@pytest.mark.parametrize(
    "without_quotes",
    [s3_error(412, "PreconditionFailed"), Reply(200, headers={"ETag": '"1"'})],
    ids=["fails", "ignored"],
)
def test_a_server_that_refuses_true_conditions_is_named(repo, s3, s3_proxy, without_quotes):
    s3_proxy.arm(lambda request: like_ceph(request) or (without_quotes if "If-Match" in request.headers else None))
    assert "--single-writer" in run("repo", "init", s3.url + "-new", codes=(5,)).stderr
    message = failed_push(repo, 2, 5)
    assert "although its condition holds" in message and "another writer" not in message
    assert len([each for each in s3_proxy.faults if each.path.endswith("/head")]) == 1
    check_release(repo, 1)


def test_a_withheld_object_is_unavailable_and_stays(repo, s3, s3_proxy):
    pack = largest_object(s3)
    repo.push(release(2))
    stored, first = s3.names(), manifests(s3)[0]
    for denial, remedy in [(ARCHIVED, "restore it"), (B2_DOWNLOAD_CAP, "raise the"), (DENIED, "check the rights")]:
        s3_proxy.arm(on("GET", f"/{pack}", denial))
        report = run_json("repo", "verify", repo.url, *repo.writing, codes=(5,))
        assert report["damages"] == [] and report["unavailable_versions"] == [1, 2]
        assert [(each["object"], remedy in each["reason"]) for each in report["unavailable"]] == [(pack, True)]
    text = run("repo", "verify", repo.url, *repo.writing, codes=(5,)).stdout
    text += repo.refusal(repo.work / "dest", code=5)
    assert "no damage found" in text and not any(word in text for word in ("delete", "--forget", "damaged"))

    s3_proxy.arm(on("GET", f"/{first}", DENIED))
    assert "(unavailable)" in run("repo", "log", repo.url, *repo.writing, codes=(5,)).stdout
    assert "--forget" not in run("repo", "prune", repo.url, "--keep-last=2", *repo.writing, codes=(5,)).stderr
    s3.delete("head")
    run("repo", "rebuild", repo.url, *repo.writing, codes=(5,))
    assert s3.names() == [name for name in stored if name != "head"]
    s3_proxy.arm()
    run("repo", "rebuild", repo.url, *repo.writing)
    check_release(repo, 1, "--at", 1)


def test_a_rebuild_leaves_out_no_version_whose_table_is_withheld(repo, s3, s3_proxy):
    earlier = s3.names()
    repo.push(release(2))
    s3.delete("head")
    withheld = set(s3.names()) - set(earlier) - set(manifests(s3))
    # The rebuild's search for manifests, which reads ranges, still passes.
    s3_proxy.arm(lambda r: ARCHIVED if r.path.endswith(tuple(withheld)) and "Range" not in r.headers else None)
    assert "archived" in run("repo", "rebuild", repo.url, *repo.writing, codes=(5,)).stderr
    assert "head" not in s3.names()


def test_only_a_listing_makes_a_denied_object_a_lost_one(repo, s3, s3_proxy):
    pack = largest_object(s3)
    s3.delete(pack)
    s3_proxy.arm(on("GET", f"/{pack}", DENIED))
    assert run_json("repo", "verify", repo.url, *repo.writing, codes=(3,))["damaged_versions"] == [1]
    s3_proxy.arm(lambda request: DENIED if pack in request.path or "list-type" in request.path else None)
    text = run("repo", "verify", repo.url, *repo.writing, codes=(3,)).stdout
    assert "is missing or may not be read" in text and "--forget" not in text


def test_a_pull_does_without_an_archived_patch(repo, s3, s3_proxy):
    dest = repo.work / "dest"
    repo.pull(dest)
    repo.push(release(2))
    s3_proxy.fail(3, ARCHIVED)  # after the head and the manifest
    done = run("pull", dest, *repo.reading, "--json")
    assert "archived" in done.stderr and json.loads(done.stdout)["version"] == 2
    assert read_tree(dest) == release(2)


def test_a_full_backup_needs_no_archived_object(server, s3, s3_proxy, tmp_path):
    repo = PublishedRepository(tmp_path, s3.url)
    run("put", "key", "one", server=server)
    repo.backup(server)
    archived = tuple(name for name in s3.names() if name.startswith("objects/"))
    s3_proxy.arm(lambda request: ARCHIVED if request.path.endswith(archived) else None)
    run("put", "key", "two", server=server)
    assert "archived" in run("repo", "backup", repo.url, "--all", *repo.writing, server=server, codes=(5,)).stderr
    repo.backup(server, "--full", "--after-restore")
    repo.pull(tmp_path / "keys.ndjson")
    assert json.loads((tmp_path / "keys.ndjson").read_text()) == {"key": "key", "value": "two"}


def test_a_full_quota_names_space(repo, s3_proxy):
    s3_proxy.arm(on("PUT", "/", B2_STORAGE_CAP))
    message = failed_push(repo, 2, 1)
    assert "no space left" in message and "s3:PutObject" not in message
    assert len(s3_proxy.faults) == len({each.path for each in s3_proxy.faults})
    check_release(repo, 1)


def test_a_full_disk_names_space(small_disk, tmp_path):
    repo = PublishedRepository(tmp_path, str(small_disk(1) / "repo"))
    repo.push(release(1))
    write_tree(tmp_path / "refused", {"more": random.Random(2).randbytes(1 << 20)})
    assert "the storage has no space left" in failed_push(repo, 2, 1)
    check_release(repo, 1)
