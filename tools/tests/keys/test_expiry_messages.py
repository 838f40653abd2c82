"""Common mistakes with deadlines and Redis get a message that names the remedy."""

import pytest
import redis

from stores import Redis
from streamdiff_tools import run, run_json


@pytest.fixture
def store(tmp_path_factory):
    with Redis(tmp_path_factory.mktemp("store")) as running:
        yield running


def test_scanned_deadlines_cannot_be_pushed(server, tmp_path):
    run("put", "m", "v", "--ttl", "1h", server=server)
    for plain_key in ["z", "a"]:  # The deadline is on the first line, then on the second.
        run("put", plain_key, "v", server=server)
        (tmp_path / "lines").write_text(run("scan", "--deadlines", server=server).stdout)
        done = run("push", tmp_path / "lines", "--keyspace", "copy", server=server, codes=None)
        assert done.returncode != 0 and "--key FIELD" not in done.stderr
        assert "NDJSON carries no deadlines" in done.stderr and "snapshot export" in done.stderr


def test_an_empty_source_is_explained(store, server):
    redis.Redis("127.0.0.1", store.ports[0], db=2, protocol=2).set("app:a", "v")
    hint = run("push", store.url, "--ttl", server=server).stderr
    assert "db2:keys=1" in hint and "redis://HOST:PORT/N" in hint
    assert "--prefix is literal" in run("push", f"{store.url}/2", "--prefix", "app:*", server=server).stderr
    assert "has no keys" not in run("push", f"{store.url}/2", server=server).stderr
    assert "db2:keys=1" in run("push", store.url, server=server, codes=(5,)).stderr
    assert "has no keys" not in run("pull", store.url, server=server).stderr


def test_advice_follows_a_long_list(store, server):
    for number in range(30):
        store.clients[0].set(f"s{number}", "v", ex=3600)
    assert "pass --ttl" in run("push", store.url, server=server, codes=(2,)).stderr.splitlines()[-1]


def test_exclusions_are_path_patterns(store, server):
    store.clients[0].set("page:/rl:help", "v")
    for pattern, count in [("rl:*", 0), ("page:*help", 1)]:
        assert run_json("push", store.url, "--exclude", pattern, server=server)["entries_changed"] == count


def test_usage_hints(store, server, tmp_path):
    for arguments, hint in [
        (["expire", "k", "--ttl", "1h"], "expire KEY 1h"),
        (["get", "k", "--ttl"], "get KEY --deadline"),
        (["scan", "--ttl"], "scan --deadlines"),
        (["ttl", "k"], "get KEY --deadline"),
        (["push", f"{store.url}?db=2"], "redis://HOST:PORT/2"),
        (["push", tmp_path / "export", "--ttl"], "carries its deadlines without --ttl"),
    ]:
        message = run(*arguments, server=server, codes=(64,)).stderr
        assert hint in message and "'--tls'" not in message, arguments
