"""The HTTP port: probes, access rules and bad clients. Also the log's format and level."""

import contextlib
import datetime
import json
import socket
import ssl
import subprocess

import pytest

from certificates import Authority, replace_file
from monitoring import HTTP_FLAGS, fetch, http_address, metrics, page_status
from replica_group import Group
from streamdiff_tools import BINARY, Server, run, status, wait_until
from test_health import NOT_SERVING, SERVING, health, held
from test_metrics import assert_lint_free


@pytest.fixture
def server(tmp_path):
    with Server(tmp_path / "data", *HTTP_FLAGS) as running:
        yield running


def connect(server):
    host, port = http_address(server).split(":")
    return socket.create_connection((host, int(port)), timeout=30)


def exchange(server, request):
    with connect(server) as connection:
        connection.sendall(request)
        connection.shutdown(socket.SHUT_WR)
        return connection.makefile("rb").read()


def test_readiness_needs_a_quorum_and_the_rest_does_not(tmp_path):
    first, second = Group(tmp_path, count=2, arguments=HTTP_FLAGS).replicas

    def assert_alone():
        wait_until(lambda: fetch(first, "/readyz").status == 503 and metrics(first)["has_leader"] == 0, 60, "no leader")
        assert health(first) == NOT_SERVING
        assert fetch(first, "/livez").status == 200
        assert page_status(first)["health"]["level"] == "critical"

    with first:
        assert_alone()
        with second:
            wait_until(lambda: fetch(first, "/readyz").status == 200 and health(first) == SERVING, 60, "readiness")
        assert_alone()


def test_full_disk_is_an_alarm_and_not_a_failed_probe(tmp_path):
    with Server(tmp_path / "data", *HTTP_FLAGS, "--disk-floor", "900000GiB") as server:
        assert fetch(server, "/livez").status == 200
        assert metrics(server)["read_only"] == 1
        assert "Add disk space" in page_status(server)["alarms"][0]["remedy"]


def test_hung_disk_does_not_hang_the_port(tmp_path):
    group = Group(tmp_path, count=2, arguments=HTTP_FLAGS)
    for replica in group.replicas:
        replica.environment |= held(tmp_path, "fdatasync", "/wal/", tmp_path / "hold")
    with group:
        run("put", "k", "v", server=group)
        leader = group.leader()
        (tmp_path / "hold").touch()
        with subprocess.Popen([BINARY, "put", "k", "w", "--server", group.address]) as put:
            try:
                wait_until(lambda: "does not respond" in page_status(leader)["health"]["summary"], 60, "the alarm")
            finally:
                put.kill()
        assert [fetch(leader, path).status for path in ("/livez", "/readyz", "/metrics")] == [200, 503, 200]


@pytest.mark.quick
def test_api_is_the_status_command(server):
    run("put", "k", "v", server=server)
    wait_until(lambda: page_status(server)["keyspaces"], 60, "the keyspaces")

    def between_two_measurements():
        """The server measures its directory in the background."""
        before, printed, served = page_status(server), status(server), page_status(server)
        return before["space"] == served["space"] and (printed, served)

    printed, served = wait_until(between_two_measurements, 60, "a steady size of the directory")
    for volatile in ("counters", "snapshots"):
        assert printed.pop(volatile).keys() - {"last_scrub_seconds_ago"} <= served.pop(volatile).keys()
    assert printed == served
    assert served["health"]["level"] == "ok"


def test_bad_requests_get_errors(server):
    assert fetch(server, "/livez?verbose").status == 200
    assert fetch(server, "/missing").status == 404
    assert fetch(server, "/", "POST").headers["Allow"] == "GET, HEAD"
    assert exchange(server, b"not http\r\n\r\n").startswith(b"HTTP/1.1 400")
    assert exchange(server, b"HEAD / HTTP/1.1\r\n\r\n").endswith(b"\r\n\r\n")
    assert exchange(server, b"GET /livez HTTP/1.0\r\n\r\n").endswith(b"\r\n\r\nok\n")
    assert exchange(server, b"GET /livez HTTP/1.1\r\n\r\n" * 3).count(b"200 OK") == 1
    with contextlib.suppress(OSError):
        assert b"200 OK" not in exchange(server, b"GET / HTTP/1.1\r\n" + b"A: b\r\n" * 100_000 + b"\r\n")
    assert fetch(server, "/api/status", Host="localhost:1").status == 200
    assert fetch(server, "/api/status", Host="rebound.example").status == 403
    assert fetch(server, "/livez", Host="rebound.example").status == 200


def test_idle_connections_block_neither_probes_nor_the_stop(server):
    with contextlib.ExitStack() as stack:
        # At the full timeout of 10 s for each 32, the probe would give up first.
        for _ in range(140):
            stack.enter_context(connect(server))
        assert fetch(server, "/livez").status == 200
        assert server.stop() == 0


def test_bad_addresses_are_refused(server, tmp_path):
    def serve(address, code):
        flags = ["--data-dir", tmp_path / "other", "--listen", "127.0.0.1:0", "--http", address]
        return run("serve", *flags, codes=(code,), timeout=60).stderr

    assert "a host and a port" in serve("7480", 64)
    assert "--insecure" in serve("0.0.0.0:0", 5)
    assert not (tmp_path / "other").exists()
    assert f"--http {http_address(server)}: Address already in use" in serve(http_address(server), 1)


def test_tls_admits_readers_and_probes(tmp_path):
    authority = Authority(tmp_path / "pki")
    reader = authority.client("prometheus", "reader")
    tenant = authority.issue_by_openssl("tenant", "extendedKeyUsage=clientAuth")
    stranger = Authority(tmp_path / "other").client("prometheus", "reader")
    authority.roles.write_text("reader photos = tenant\n")

    def get(path, identity):
        context = ssl.create_default_context(cafile=authority.ca)
        if identity:
            context.load_cert_chain(identity.certificate, identity.key)
        return fetch(server, path, tls=context)

    def statuses(identity):
        return [get(path, identity).status for path in ("/livez", "/readyz", "/", "/api/status", "/metrics")]

    with Server(tmp_path / "data", *HTTP_FLAGS, *authority.node().flags) as server:
        server.client_flags = authority.client("admin").flags
        for keyspace in ("photos", "payroll"):
            run("put", "k", "v", "--keyspace", keyspace, server=server)
        assert statuses(None) == [200, 200, 403, 403, 403]
        assert statuses(tenant) == [200, 200, 200, 200, 403]
        assert statuses(reader) == [200] * 5
        wait_until(lambda: "payroll" in get("/api/status", reader).text, 60, "the keyspaces")
        assert [each["name"] for each in json.loads(get("/api/status", tenant).text)["keyspaces"]] == ["photos"]
        assert_lint_free(get("/metrics", reader).text)
        assert metrics(server)["tls_certificate_seconds_left"] == pytest.approx(365 * 86400, rel=0.01)
        with pytest.raises(OSError):
            get("/metrics", stranger)
        replace_file(authority.roles, b"deny = prometheus\n")
        wait_until(lambda: get("/metrics", reader).status == 403, 60, "the lockout")


@pytest.mark.parametrize(("flags", "expected"), [((), "403"), (("--insecure",), "200")])
def test_cleartext_beyond_loopback_needs_insecure(tmp_path, flags, expected):
    if subprocess.run(["unshare", "--net", "true"]).returncode:
        pytest.skip("needs the right to create a network namespace")
    isolated = ["unshare", "--net", "--fork", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    tls = Authority(tmp_path / "pki").node().flags
    with Server(tmp_path / "data", "--http", "0.0.0.0:7480", *tls, *flags, prefix=isolated) as server:
        curl = f"nsenter --net -t {server.pid} curl -s --noproxy * -o /dev/null -w %{{http_code}}".split()
        for path, code in (("metrics", expected), ("livez", "200")):
            assert subprocess.check_output([*curl, f"http://127.0.0.1:7480/{path}"], text=True) == code


def test_json_log_has_one_object_per_line(tmp_path):
    with Server(tmp_path / 'a "b"\nc', "--log", "json", "--disk-floor", "900000GiB") as server:
        second = run("serve", "--data-dir", server.data_dir, "--listen", "127.0.0.1:0", "--log", "json", codes=None)
        server.stop()
    assert json.loads(second.stderr)["level"] == "error"
    lines = [json.loads(line) for line in server.log_text().splitlines()]
    assert any(line["level"] == "warning" and str(server.data_dir) in line["message"] for line in lines)
    age = datetime.datetime.now(datetime.UTC) - datetime.datetime.fromisoformat(lines[0]["time"])
    assert abs(age.total_seconds()) < 600


def test_log_level_hides_less_severe_lines(tmp_path):
    flags = ["--log", "json", "--log-level", "warning", "--disk-floor", "900000GiB", *HTTP_FLAGS]
    with Server(tmp_path / "data", *flags) as server:
        assert {json.loads(line)["level"] for line in server.log_text().splitlines()} == {"warning"}
    assert "choose one of" in run("serve", "--data-dir", tmp_path, "--log-level", "loud", codes=(64,)).stderr
