"""`status NAME[:CHANNEL]` and `version log NAME`."""

import json
import re
import shlex
import time
from datetime import datetime

import grpc
import pytest

from background_command import BackgroundCommand
from initialized_server import InitializedServer, command
from local_files import write_tree
from stock_files import module
from streamdiff_tools import wait_until


@pytest.fixture
def publish(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)

    def run(message, to="site"):
        source = write_tree(tmp_path / "site", {"index.html": message.encode()})
        command("publish", source, to, "--no-wait", "--message", message)

    return run


def status(name):
    return json.loads(command("status", name, "--json").stdout)


@pytest.mark.quick
def test_a_failed_release_is_shown_with_the_command_that_undoes_it(publish, tmp_path):
    check = '! grep -q bad "$STREAMDIFF_TREE/index.html"'
    deploy = ["deploy", "site", tmp_path / "web", "--once", "--name=web-1", "--check", check]
    publish("First")
    command(*deploy)
    publish("A bad one\n\nIts body")
    assert command(*deploy, code=None).returncode != 0
    publish("\x1b[2J\u202eNext", to="site:canary")
    command("version", "tag", "v1", "release-1", "--keyspace=site")

    text = command("status", "site").stdout
    assert text.startswith("site: 1 machine (1 failed)\n")
    assert re.search(r"^stable +v2 .* ago +1 on v1 +A bad one\ncanary +v3 .*Next\n\n", text, re.M)
    assert "check of v2" in text and "v1 -> v2 (failing on 1 machine)" in text
    assert text.replace("\n", "").isprintable()

    command(*shlex.split(re.search(r"To go back to v1: streamdiff (.*)", text)[1]))
    after = status("site:stable")
    assert [(each["channel"], each["version"]) for each in after["channels"]] == [("stable", 1)]
    moves = [(each["to"], each["rollback"], each["failed"]) for each in after["moves"]]
    assert moves == [(1, True, False), (2, False, True), (1, False, False)]


def test_a_large_fleet_is_counted_and_not_listed(publish, server, all_stubs):
    publish("First")
    with grpc.insecure_channel(server.address) as channel:
        stub = module("rollout_pb2_grpc").RolloutStub(channel)
        for number in range(1100):
            report = {"name": f"web-{number}", "channel": f"region-{number % 50}"}
            stub.Report(module("rollout_pb2").ReportRequest(keyspace="site", report=report), timeout=60)
    text = command("status", "site").stdout
    assert "1100 behind" in text and "and 1090 more" in text and "and 31 more" in text
    assert len(text.splitlines()) < 60


def test_a_watch_sees_a_new_channel(publish, tmp_path):
    publish("First")
    with BackgroundCommand(tmp_path, "status", "site", "--watch", "--json") as watch:
        watch.wait_until(watch.lines, "the first status")
        publish("Second", to="site:canary")
        watch.wait_until(lambda: '"channel":"canary"' in watch.stdout.read_text(), "the new channel")


def test_any_keyspace_shows_its_size_and_its_last_change(publish, server, tmp_path):
    def changed(name):
        return datetime.fromisoformat(status(name)["changed"]).timestamp()

    start = int(time.time())
    publish("First")
    command("push", write_tree(tmp_path / "home", {"a": bytes(range(256)) * 20, "b": b"b"}), "home")
    command("put", "key", "value", "--keyspace=plain")
    for name, size in ("home", r"2 files, 5\.\d kB"), ("plain", "1 entry, 8 B"), ("site", r"\d+ B"):
        assert re.search(rf"^{size}, last changed .* ago, at ", command("status", name).stdout, re.M)
        assert start <= changed(name) <= time.time()
    assert status("plain")["bytes"] == 8

    # A server that was killed replays its log, which is no new change.
    before = changed("home"), changed("plain")
    saved = server.data_dir / "changes"
    wait_until(
        lambda: time.time() > max(before) + 1 and saved.exists() and b"plain" in saved.read_bytes(), 60, "the file"
    )
    server.kill()
    server.start()
    command("put", "key", "other", "--keyspace=plain")
    assert changed("home") == before[0] and changed("plain") > before[1]

    assert server.stop() == 0
    saved.write_bytes(saved.read_bytes().replace(b" ", b" 1", 1))
    server.start()
    assert "last changed at an unknown time" in command("status", "home").stdout and status("home")["changed"] is None


def test_mistakes_get_an_answer(publish):
    publish("First")
    command("put", "key", "value", "--keyspace=plain")
    for words, code, answer in [
        ("status sight", 1, "available: site"),
        ("status site:stabel", 1, "no channel stabel; `streamdiff version log site`"),
        ("status plain:stable", 5, "no versions; `streamdiff publish SOURCE plain`"),
        ("status site --sessions", 64, "leave out NAME"),
        ("status localhost:7400", 64, "--server"),
        ("version log site --keyspace site", 64, "either NAME or --keyspace"),
        ("version log site:stable", 64, "leave out the channel"),
    ]:
        assert answer in command(*words.split(), code=code).stderr


def test_the_token_of_a_machine_is_found_and_suffices(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    with InitializedServer(tmp_path) as host:
        host.operate("publish", write_tree(tmp_path / "site", {"index.html": b"one"}), "site")
        token = host.invite("site")["token"]
        for flags in ([], ["--token-file=-"]):
            assert "stable" in command("status", "site", *flags, stdin=token).stdout
        command("login", stdin=token)
        assert status("site")["channels"][0]["version"] == 1
        assert command("version", "log", "site").stdout == host.operate("version", "log", "--keyspace=site").stdout
