"""A cache in front of a bucket misses no release, and machines add nothing to its trouble."""

import email.utils
import itertools
import random
import re
import time

import pytest

from faulty_proxy import FaultyProxy, Reply
from local_files import write_tree
from object_stores import Bucket, CachingNginx
from repository_fleet import RepositoryFleet
from streamdiff_tools import run

PROGRAM = random.Random(1).randbytes(2_000_000)


@pytest.fixture
def bucket(s3):
    made = Bucket(s3.server, s3.name, "app")
    made.make_public()
    return made


@pytest.fixture
def origin(bucket):
    """Stands between a caching nginx and the bucket."""
    with FaultyProxy(bucket.server.port) as proxy:
        yield proxy


@pytest.fixture
def edge(origin, tmp_path):
    """Stands between the machines and that nginx."""
    with CachingNginx(tmp_path / "cdn", origin.url) as cdn, FaultyProxy(cdn.port) as proxy:
        yield proxy


@pytest.fixture
def fleet(bucket, edge, tmp_path):
    with RepositoryFleet(tmp_path, f"s3://{bucket.name}", f"{edge.url}/{bucket.name}") as made:
        yield made


def test_each_head_has_a_later_date_and_a_release_writes_one(fleet, bucket, s3_proxy):
    dates = []

    def note(request, reply):
        if request.method == "PUT" and request.path.endswith("/head"):
            dates.append(email.utils.parsedate_to_datetime(bucket.headers("head")["Last-Modified"]))
        return reply

    s3_proxy.arm(rewrite=note)
    fleet.publish("one")
    created = len(dates)
    fleet.publish("two")
    assert len(dates) == created + 1 and fleet.channels() == {"stable": 2}
    fleet.verb("rollback", "app")
    for words in (("tag", fleet.url, "v2", "next"), ("untag", fleet.url, "next"), ("prune", fleet.url, "--repack")):
        run("repo", *words, "--sign-key", fleet.key)
        assert bucket.headers("head")["Cache-Control"] == "max-age=5"
    assert len(dates) >= created + 4
    assert all(earlier < later for earlier, later in itertools.pairwise(dates))


def refusing(edge, times, headers=lambda: {}):
    def refuse(_):
        times.append(time.monotonic())
        return Reply(503, b"", headers())

    edge.arm(refuse)


def test_an_overloaded_server_gets_one_request_for_each_interval(fleet, edge):
    fleet.publish("one")
    times = []
    refusing(edge, times)
    machine = fleet.follow("web")
    for page in ("one", "two"):
        machine.wait_until(lambda: len(times) >= 4, "refused polls")
        edge.arm()
        assert min(later - earlier for earlier, later in itertools.pairwise(times)) >= 0.75
        fleet.publish(page)
        machine.wait_until(lambda page=page: fleet.live("web") == page, page)
        machine.wait_until(lambda: sum("If-None-Match" in each.headers for each in edge.requests) > 1, "two polls")
        times.clear()
        refusing(edge, times)
    assert "503" in machine.stderr.read_text()


@pytest.mark.parametrize("form", ["seconds", "date"])
def test_a_machine_waits_as_long_as_the_server_asks(fleet, edge, form):
    # The server's clock is years behind.
    dated = {"Date": "Sun, 06 Nov 1994 08:49:37 GMT", "Retry-After": "Sun, 06 Nov 1994 08:49:41 GMT"}
    times = []
    refusing(edge, times, lambda: dated if form == "date" else {"Retry-After": "4"})
    fleet.follow("web").wait_until(lambda: len(times) >= 2, "the second poll")
    assert times[1] - times[0] >= 4


def test_a_download_continues_after_a_short_range(fleet, edge):
    shortened = []

    def shorten(request, reply):
        if "/objects/" not in request.path or len(reply.body) <= 100_000:
            return reply
        whole = f"bytes 0-{len(reply.body) - 1}/{len(reply.body)}"
        start, total = re.fullmatch(r"bytes (\d+)-\d+/(\d+)", reply.headers.get("Content-Range", whole)).groups()
        shortened.append(request)
        return Reply(206, reply.body[:100_000], {"Content-Range": f"bytes {start}-{int(start) + 99_999}/{total}"})

    write_tree(fleet.build, {"program": PROGRAM})
    fleet.publish("one")
    edge.arm(rewrite=shorten)
    fleet.deploy_once("web")
    assert len(shortened) > 10 and (fleet.work / "web/current/program").read_bytes() == PROGRAM


@pytest.mark.quick
def test_a_damaged_block_is_fetched_again_past_the_cache(fleet, edge, origin):
    damaged = []

    def flip(request, reply):
        if len(reply.body) < 1_000_000:
            return reply
        damaged.append(request.path)
        return Reply(reply.status, reply.body[:700_000] + b"rot" + reply.body[700_003:], reply.headers)

    def fetched():
        return edge.bytes_returned / len(PROGRAM)

    write_tree(fleet.build, {"program": PROGRAM})
    fleet.publish("one")
    origin.arm(rewrite=flip)
    message = fleet.deploy_once("web", code=3).stderr
    assert f"purge {edge.url}{damaged[0]} " in message and 1 <= fetched() < 1.3

    # The cache keeps the damage. It can have an intact copy only under a query that it has not seen.
    origin.arm()
    numbers = itertools.count()
    edge.arm(lambda request: vary(request, numbers))
    fleet.deploy_once("web")
    assert fetched() < 0.3, "the good blocks were not kept"
    edge.arm(lambda request: vary(request, numbers))
    message = fleet.deploy_once("other").stderr
    assert f"damaged copy of {edge.url}{damaged[0]}," in message and 1 <= fetched() < 1.3
    for name in ("web", "other"):
        assert (fleet.work / name / "current/program").read_bytes() == PROGRAM


def vary(request, numbers):
    """Changes the query of a request, as the next minute would."""
    if "?fresh=" in request.path:
        object.__setattr__(request, "path", f"{request.path}{next(numbers)}")
