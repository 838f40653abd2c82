"""The verbs with a bucket, and machines that read it through a cache."""

import json
import random
import threading

import pytest

from faulty_proxy import FaultyProxy, Reply
from local_files import write_tree
from object_stores import Bucket, CachingNginx
from repository_fleet import RepositoryFleet
from streamdiff_tools import run, wait_until


@pytest.fixture
def bucket(s3):
    made = Bucket(s3.server, s3.name, "app")
    made.make_public()
    return made


@pytest.fixture
def edge(bucket, tmp_path):
    """Stands between the machines and a caching nginx."""
    with CachingNginx(tmp_path / "cdn", bucket.server.url) as cdn, FaultyProxy(cdn.port) as proxy:
        yield proxy


@pytest.fixture
def fleet(bucket, edge, tmp_path):
    with RepositoryFleet(tmp_path, f"s3://{bucket.name}", f"{edge.url}/{bucket.name}") as made:
        yield made


def is_head(request, method):
    return request.method == method and request.path.endswith("/app/head")


def race(fleet, proxy, *pages):
    """Publishes each page in a job of its own. The jobs' first writes of the head reach the bucket together."""
    barrier = threading.Barrier(len(pages))
    met = threading.Event()
    statuses = []

    def meet(request):
        if is_head(request, "PUT") and not met.is_set():
            barrier.wait(120)
            met.set()

    def note(request, reply):
        if is_head(request, "PUT"):
            statuses.append(reply.status)
        return reply

    proxy.arm(meet, note)
    sources = [write_tree(fleet.work / page, {"page": page.encode(), "style.css": b"css"}) for page in pages]
    jobs = [fleet.start("publish", source, "app", *fleet.writing, "--json") for source in sources]
    for job in jobs:
        assert job.process.wait(300) == 0, job.stderr.read_text()
    assert set(statuses) != {200}, "no job has lost the race"
    proxy.arm()
    return {page: job.lines()[0] for page, job in zip(pages, jobs, strict=True)}


def test_machines_follow_a_failure_a_rollback_and_a_race_but_no_stale_cache(fleet, bucket, edge, s3_proxy):
    fleet.publish("one")
    careful = fleet.follow("careful")
    plain = fleet.start("deploy", "app", fleet.work / "plain", *fleet.reading, "--interval=1s")

    def wait_for(page):
        plain.wait_until(lambda: fleet.live("careful") == fleet.live("plain") == page, page)

    wait_for("one")
    fleet.publish("bad")
    bad_head = bucket.read("head")
    plain.wait_until(lambda: fleet.live("plain") == "bad", "the bad version")
    careful.wait_until(lambda: "--exec" in careful.stderr.read_text() and fleet.live("careful") == "one", "its failure")
    fleet.verb("rollback", "app")
    wait_for("one")

    edge.arm(lambda request: Reply(200, bad_head) if is_head(request, "GET") else None)
    plain.wait_until(lambda: len(edge.faults) >= 6, "stale answers")
    plain.process.terminate()
    plain.process.wait()
    plain = fleet.start("deploy", "app", fleet.work / "plain", *fleet.reading, "--interval=1s")
    plain.wait_until(lambda: "has already seen" in plain.stderr.read_text(), "the refusal after a restart")
    assert fleet.live("plain") == "one"
    edge.arm()

    results = race(fleet, s3_proxy, "left", "right")
    pages = {result["version"]: page for page, result in results.items()}
    assert sorted(pages) == [3, 4] and fleet.channels() == {"stable": 4}
    wait_for(pages[4])


def test_a_machine_that_has_missed_a_version_never_takes_it_from_a_stale_cache(fleet, bucket, edge):
    def serve(head):
        edge.arm(lambda request: Reply(200, head) if is_head(request, "GET") else None)

    fleet.publish("one")
    serve(bucket.read("head"))
    machine = fleet.start("deploy", "app", fleet.work / "web", *fleet.reading, "--interval=1s", "--json")
    machine.wait_until(machine.lines, "the first round")
    fleet.publish("withdrawn")
    missed = bucket.read("head")
    fleet.verb("rollback", "app")
    serve(bucket.read("head"))
    machine.wait_until(lambda: len(machine.lines()) > 1, "a round for the rollback")
    machine.process.kill()
    machine.process.wait()
    serve(missed)
    fleet.deploy_once("web", code=5)
    assert edge.faults and fleet.live("web") == "one"


def test_two_first_publishers_share_one_repository(fleet, s3_proxy):
    results = race(fleet, s3_proxy, "left", "right").values()
    assert sorted(result["created"] for result in results) == [False, True]
    assert fleet.channels() == {"stable": 2}


def test_a_rollback_passes_a_large_upload_and_wins(fleet, s3_proxy):
    fleet.publish("one")
    fleet.publish("two")
    held, released = threading.Event(), threading.Event()

    def hold(request):
        if request.size > 1_000_000:
            held.set()
            released.wait(300)

    s3_proxy.arm(hold)
    write_tree(fleet.build, {"program": random.Random(3).randbytes(1_500_000)})
    job = fleet.start("publish", fleet.build, "app", *fleet.writing)
    job.wait_until(held.is_set, "the upload")
    assert any(each.method == "PUT" and each.path.endswith("/turn") for each in s3_proxy.requests)
    fleet.verb("rollback", "app")
    released.set()
    assert job.process.wait(300) == 5 and "rolled back" in job.stderr.read_text()
    assert fleet.channels() == {"stable": 1}


@pytest.mark.parametrize(("fault", "version"), [("lose request", 1), ("lose reply", 2)])
def test_a_publish_that_is_killed_at_its_write_can_be_repeated(fleet, s3_proxy, fault, version):
    fleet.publish("one")

    def kill(request):
        if not is_head(request, "PUT"):
            return None
        job.process.kill()
        return fault

    s3_proxy.arm(kill)
    (fleet.build / "page").write_text("two")
    job = fleet.start("publish", fleet.build, "app", *fleet.writing)
    assert job.process.wait(300) == -9
    s3_proxy.arm()
    wait_until(lambda: fleet.channels() == {"stable": version}, 60, "the outcome of the write")
    assert "on no channel" not in fleet.verb("status", "app").stdout
    result = json.loads(fleet.publish("two", "--json").stdout)
    assert (result["version"], result["moved"]) == (2, version == 1)


def test_only_polls_accept_a_cached_head(fleet, bucket, edge, s3_proxy):
    def asked(proxy):
        return {each.headers["Cache-Control"] for each in proxy.requests if is_head(each, "GET")}

    def stored():
        return bucket.headers("head")["Cache-Control"]

    fleet.publish("one")
    assert (stored(), asked(s3_proxy)) == ("max-age=5", {"no-cache"})
    fleet.deploy_once("once")
    assert asked(edge) == {"no-cache"}
    edge.arm()
    machine = fleet.start("deploy", "app", fleet.work / "web", *fleet.reading)
    machine.wait_until(lambda: fleet.live("web"), "the first version")
    assert asked(edge) == {"max-age=5"}

    for flags, header in (((), "no-cache"), (("--head-max-age=30s",), "max-age=30")):
        (fleet.build / "page").write_text(header)
        done = run("push", fleet.build, "--keyspace=app", "--repo", fleet.url, "--sign-key", fleet.key, *flags)
        assert stored() == header
        assert ("every poll will reach the bucket" in done.stderr) == (header == "no-cache")
    run("repo", "prune", fleet.url, "--sign-key", fleet.key, "--keep-last=1", "--head-max-age=5s")
    assert stored() == "max-age=5"


def test_a_follower_notices_a_head_whose_etag_has_not_changed(fleet, bucket):
    fleet.publish("one")
    with FaultyProxy(bucket.server.port) as web:
        web.arm(lambda request: Reply(304) if "If-None-Match" in request.headers else None)
        source = ("--from", f"{web.url}/{bucket.name}/app", f"--trust={fleet.key}.pub")
        machine = fleet.start("deploy", "app", fleet.work / "web", "--interval=50ms", *source)
        machine.wait_until(lambda: web.faults and fleet.live("web") == "one", "a conditional poll")
        fleet.publish("two")
        machine.wait_until(lambda: fleet.live("web") == "two", "the next version")
