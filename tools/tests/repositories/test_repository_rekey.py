"""`repo rekey` replaces the signing key, and readers advance through the keys of `--trust`."""

import shutil
from pathlib import Path

import pytest

from object_stores import Bucket, CachingNginx
from repository_fleet import RepositoryFleet
from streamdiff_tools import ROOT, run, run_json


class Keys:
    """The key of a fleet, and a spare one. The fleet's machines trust both."""

    def __init__(self, fleet):
        self.fleet, self.old, self.new = fleet, fleet.key, fleet.work / "spare.key"
        self.public = run_json("repo", "keygen", self.new)["public_key"]
        self.both = fleet.work / "trusted.pub"
        self.both.write_text(Path(f"{self.old}.pub").read_text() + Path(f"{self.new}.pub").read_text())
        fleet.reading[-1] = self.both
        self.command = ["repo", "rekey", fleet.url, "--trust", f"{self.old}.pub", "--sign-key", self.new]

    def replace(self, *flags, code=0):
        done = run(*self.command, *flags, codes=(code,))
        if code == 0:
            self.fleet.writing[-1] = self.new
        return done

    def signer(self):
        return run_json("repo", "log", self.fleet.url, "--trust", self.both)["signer"]


@pytest.fixture
def fleet(tmp_path):
    with RepositoryFleet(tmp_path, tmp_path / "releases") as made:
        yield made


@pytest.fixture
def keys(fleet):
    return Keys(fleet)


def test_a_machine_behind_a_cache_follows_a_replacement_that_was_killed(s3, s3_proxy, tmp_path):
    bucket = Bucket(s3.server, s3.name, "app")
    bucket.make_public()
    with (
        CachingNginx(tmp_path / "cdn", bucket.server.url, head_lifetime=1) as cdn,
        RepositoryFleet(tmp_path, f"s3://{bucket.name}", f"{cdn.url}/{bucket.name}") as fleet,
    ):
        keys = Keys(fleet)
        fleet.publish("one")
        fleet.publish("two")
        machine = fleet.follow("web")
        machine.wait_until(lambda: fleet.live("web") == "two", "the release")
        head, objects = bucket.read("head"), set(bucket.names())

        def kill_at_the_swap(request):
            if request.method != "PUT" or not request.path.endswith("/head"):
                return None
            job.process.kill()
            return "lose request"

        s3_proxy.arm(kill_at_the_swap)
        job = fleet.start(*keys.command)
        assert job.process.wait(90) == -9 and bucket.read("head") == head and set(bucket.names()) > objects
        s3_proxy.arm()

        cdn.take_requests()
        root = run_json("repo", "log", fleet.url, "--trust", keys.both)["versions"][0]["keyspaces"][0]["root"]
        assert root in keys.replace().stdout and bucket.headers("head")["Cache-Control"] == "max-age=5"
        state = tmp_path / "web/.streamdiff-atomic"
        machine.wait_until(lambda: any(keys.public.encode() in each for each in records(state)), "the saved place")
        fetched = {each.path.partition("/app/")[2] for each in cdn.take_requests()}
        assert fetched & objects == {"head"}

        assert "nothing changed" in keys.replace().stdout
        run("repo", "prune", fleet.url, "--sign-key", keys.new)
        run("repo", "verify", fleet.url, "--trust", f"{keys.new}.pub")
        fleet.verb("rollback", "app")
        machine.wait_until(lambda: fleet.live("web") == "one", "the rollback")


def records(directory):
    """A file may be replaced while it is listed."""
    for path in directory.iterdir():
        try:
            yield path.read_bytes()
        except OSError:
            continue


def test_a_reader_leaves_a_thief_for_the_next_key_and_never_returns(fleet, keys, tmp_path):
    fleet.publish("one")
    stolen = shutil.copytree(tmp_path / "releases", tmp_path / "stolen")
    thief = ["--repo", stolen, "--sign-key", keys.old]
    for page in ("bad", "worse", "worst"):
        (fleet.build / "page").write_text(page)
        run("publish", fleet.build, "app", *thief)
    keys.replace()

    served = tmp_path / "served"
    fleet.reading[1] = served
    pull = ["pull", tmp_path / "copy", "--repo", served / "app", "--at=stable", "--trust", keys.both]
    for repository, page, codes in (
        (stolen, "worst", (0, 0)),
        (tmp_path / "releases", "one", (0, 0)),
        (stolen, "one", (5, 3)),
    ):
        served.unlink(missing_ok=True)
        served.symlink_to(repository)
        messages = [fleet.deploy_once("web", code=codes[0]).stderr, run(*pull, codes=codes[1:]).stderr]
        assert fleet.live("web") == (tmp_path / "copy/page").read_text() == page
    assert all(f"has already seen {keys.public} replace" in message for message in messages)
    assert "--accept-loss" not in fleet.deploy_once("web", "--accept-loss", code=5).stderr
    assert fleet.live("web") == "one"


def test_a_channel_leaves_a_thief_who_has_published_twice(fleet, keys):
    for page in ("one", "two", "bad", "worse"):
        fleet.publish(page)
    fleet.publish("worst", to="app:extra")
    fleet.deploy_once("web")
    warnings = keys.replace("--forget=v3-v5").stderr
    assert "stable loses its last two versions" in warnings and "machines keep v5 until you publish" in warnings
    fleet.deploy_once("web")
    assert fleet.live("web") == "two" and fleet.channels() == {"stable": 2}


def test_a_stored_record_keeps_its_place_among_the_keys(tmp_path):
    fixture = ROOT / "Tests/Fixtures/rekeyed-1"
    deploy = ("deploy", "app", tmp_path / "web", "--once", "--trust", fixture / "trusted.pub", "--repo")
    run(*deploy, fixture / "before")
    shutil.copyfile(fixture / "record", tmp_path / "web/.streamdiff-atomic/record")
    assert "replace that key" in run(*deploy, fixture / "before", codes=(5,)).stderr
    run(*deploy, fixture / "after")


def test_a_damaged_or_unwanted_version_is_not_signed(fleet, keys, tmp_path):
    fleet.publish("one")
    objects = tmp_path / "releases/app/objects"
    before = set(objects.iterdir())
    fleet.publish("bad" * 1000)
    for path in set(objects.iterdir()) - before:
        if not path.read_bytes().startswith(b"SDRM"):
            path.write_bytes(path.read_bytes()[::-1])
    assert "--forget v2" in keys.replace(code=3).stderr
    planned = run_json(*keys.command, "--forget=v2", "--dry-run")
    assert planned["versions"] == [1] and keys.signer() == planned["previous_signer"] != keys.public
    keys.replace("--forget=v2")
    assert fleet.channels() == {"stable": 1} and keys.signer() == keys.public
    assert "v3" in fleet.publish("three").stdout

    assert "whether the key was replaced" in run("rollback", "app", *fleet.writing[:-1], keys.old, codes=(3,)).stderr
    back = ["repo", "rekey", fleet.url, "--trust", keys.both, "--sign-key", keys.old]
    assert "never go back" in run(*back, codes=(5,)).stderr
    back[4] = f"{keys.new}.pub"
    assert "never go back" in run(*back, codes=(5,)).stderr


def test_an_encrypted_repository_keeps_its_versions_in_grace(tmp_path):
    with RepositoryFleet(tmp_path, tmp_path / "releases") as fleet:
        keys = Keys(fleet)
        run("repo", "keygen", tmp_path / "data.key", "--encryption")
        secret = ["--encrypt-key", tmp_path / "data.key"]
        for page in ("one", "two", "three"):
            fleet.publish(page, *secret)
        run("repo", "prune", fleet.url, "--keep-last=1", "--sign-key", keys.old, *secret)
        keys.replace(*secret)
        run("repo", "prune", fleet.url, "--sign-key", keys.new, *secret)
        run("pull", tmp_path / "copy", "--repo", fleet.url, "--at=v1", "--trust", f"{keys.new}.pub", *secret)
        assert (tmp_path / "copy/page").read_text() == "one"


def test_no_key_is_dropped_in_silence(fleet, keys):
    fleet.publish("one")
    keys.replace()
    old = Path(f"{keys.old}.pub").read_text()

    def status(text, code=0):
        keys.both.write_bytes(text.encode())
        return run("status", "app", *fleet.reading, codes=(code,)).stderr

    status(f"\ufeff# in CI\n{old}\ufeff{keys.public}  # in the safe\n".replace("\n", "\r\n"))
    assert "key 2 of --trust is not a complete" in status(old + keys.public[:-4], code=5)
    assert "key 2 of --trust is a private key" in status(old + keys.new.read_text(), code=5)
    repeated = run("status", "app", *fleet.reading[:2], "--trust", keys.public, f"--trust={keys.old}.pub", codes=(3,))
    assert "only the last --trust counts" in repeated.stderr


def test_a_promotion_refuses_a_version_that_an_earlier_rollback_has_withdrawn(fleet):
    fleet.publish("one")
    assert "created the channel canary" in fleet.publish("bad", to="app:canary").stderr
    assert "warning" not in fleet.verb("promote", "app").stderr
    fleet.verb("rollback", "app")
    assert "created" not in fleet.publish("worse").stderr
    fleet.verb("rollback", "app")
    assert "withdrawn" in fleet.verb("promote", "app", code=5).stderr
