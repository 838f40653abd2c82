"""`--if-value` on `delete` and `expire`, and the manual's lock recipe."""

import json
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from background_command import BackgroundCommand
from expiring_keys import HOUR_MS, deadlines, now_ms, put_key
from proxy_faults import Hold
from streamdiff_tools import BINARY, ROOT, run, run_json, wait_until
from tcp_proxy import Proxy

SESSION = b"0123456789abcdef"


@pytest.mark.quick
def test_only_the_holder_refreshes_or_releases_a_lock(server, tmp_path):
    held = put_key(server, "lock", "1h")
    with BackgroundCommand(tmp_path, "watch", "--progress", server=server) as watch:
        watch.wait_until(watch.lines, "the start")
        for command in (["expire", "lock", "2h"], ["delete", "lock"], ["expire", "none", "2h"], ["delete", "none"]):
            done = run(*command, "--if-value", "other", "--json", server=server, codes=(5,))
            assert json.loads(done.stdout) == {"outcome": "conflict"} and "holds another value" in done.stderr
        assert deadlines(server) == {"lock": held}

        refreshed = run_json("expire", "lock", "2h", "--if-value", "value", server=server)["deadline_ms"]
        assert deadlines(server) == {"lock": refreshed} and refreshed >= held + HOUR_MS
        run("delete", "lock", "--if-value", "value", server=server)
        watch.wait_until(lambda: any("key" in line for line in watch.lines()), "an event")
        assert [line.get("deleted") for line in watch.lines() if "key" in line] == [True]

    run("put", "empty", "", server=server)
    assert run_json("expire", "empty", "1h", "--if-value", "", server=server)["deadline_ms"] > now_ms()
    run("expire", "empty", "never", "--if-value", "", server=server)
    assert deadlines(server) == {"empty": None}


def test_a_follower_forwards_the_condition(group, modules):
    messages, service = modules
    put_key(group, "lock", "1h")
    group.agreed()
    with grpc.insecure_channel(group.followers()[0].address) as channel:
        stub = service.KeyValueStub(channel)
        digest = stub.Get(messages.GetRequest(key=b"lock", with_digest=True), timeout=60).digest
        expire = messages.ExpireRequest(key=b"lock", ttl_ms=2 * HOUR_MS)
        codes = [
            stub.ExpireIf.future(messages.ExpireIfRequest(expire=expire, expected=expected), timeout=60).code()
            for expected in (bytes(32), b"", digest)
        ]
    assert codes == [grpc.StatusCode.ABORTED, grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.OK]
    assert deadlines(group)["lock"] > now_ms() + HOUR_MS


def test_a_retry_is_told_its_own_deadline_after_the_lock_has_passed_on(server):
    start_of_response = b"\0\0\0\0\x09\x08"
    hold = Hold(at=start_of_response, replies=True)
    with ThreadPoolExecutor() as pool, Proxy(server.address, hold) as proxy:
        put = pool.submit(run_json, "put", "lock", "first", "--if-absent", "--ttl=1ms", server=proxy)
        hold.wait()
        lost = now_ms()
        wait_until(lambda: not deadlines(server), 60, "the expiry")
        second = run_json("put", "lock", "second", "--if-absent", "--ttl=1h", server=server)
        hold.cut()
        assert put.result()["deadline_ms"] <= lost + 1 and put.result()["index"] < second["index"]


def test_a_repeated_refresh_keeps_its_answer_through_a_restart(server, modules):
    messages, service = modules

    def call(method, request):
        with grpc.insecure_channel(server.address) as channel:
            return getattr(service.KeyValueStub(channel), method)(request, timeout=60, wait_for_ready=True)

    put_key(server, "lock", "1h")
    digest = call("Get", messages.GetRequest(key=b"lock", with_digest=True)).digest
    expire = messages.ExpireRequest(key=b"lock", ttl_ms=2 * HOUR_MS, session=SESSION, ordinal=1)
    refresh = messages.ExpireIfRequest(expire=expire, expected=digest)
    first = call("ExpireIf", refresh)
    other = run_json("put", "lock", "other", "--ttl", "7d", server=server)["deadline_ms"]
    server.stop()
    server.arguments = ["--watch-history", "0"]
    server.start()
    assert call("ExpireIf", refresh) == first and first.deadline_ms
    assert deadlines(server) == {"lock": other}


def test_the_recipe_of_the_manual_excludes_others_and_gives_rising_tokens(server, tmp_path):
    page = (ROOT / "Sources/Documentation/Keys.md").read_text()
    (recipe,) = re.findall(r"## Hold a lock\n.*?```sh\n(.*?)```", page, re.DOTALL)
    step = '#!/bin/sh\nmkdir inside || echo overlap >> steps\necho "$@" >> steps\nrmdir inside\n'
    for name in ("first-step", "second-step"):
        (tmp_path / name).write_text(step)
        (tmp_path / name).chmod(0o755)
    environment = os.environ | {"PATH": f"{BINARY.parent}:{os.environ['PATH']}", "STREAMDIFF_SERVER": server.address}
    clients = [subprocess.Popen(["sh", "-c", recipe], cwd=tmp_path, env=environment) for _ in range(3)]
    assert [client.wait(120) for client in clients] == [0, 0, 0]
    tokens = [int(line.removeprefix("--token ")) for line in (tmp_path / "steps").read_text().splitlines()]
    assert tokens == sorted(tokens) and [tokens.count(token) for token in set(tokens)] == [2, 2, 2]
    assert not deadlines(server)
