"""One server with TLS: handshakes, refusals and reloads."""

import contextlib
import resource
import signal
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from certificates import Authority, replace_file
from streamdiff_tools import BINARY, Server, run, run_json, wait_until

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path / "certs")


@pytest.fixture
def secured(tmp_path, authority):
    with Server(tmp_path / "secured", "--max-connections", "1024", *authority.node().flags) as running:
        running.client_flags = authority.client("alice").flags
        yield running


def refusal(address, *flags):
    return run("put", "k", "v", "--server", address, *flags, codes=(5,)).stderr


def first_bytes(server, context):
    """Connects with Python's TLS. Returns what the server sends first."""
    raw = socket.create_connection(("127.0.0.1", server.port), 30)
    with context.wrap_socket(raw, server_hostname="127.0.0.1") as connection:
        connection.sendall(PREFACE)
        return connection.recv(100)


def wait_for_log(server, words):
    wait_until(lambda: words in server.log_text(), 30, f"{words!r} in the log")


@contextlib.contextmanager
def open_stream(identity, server):
    with identity.channel(server.address) as channel:
        stream = channel.unary_stream("/grpc.health.v1.Health/Watch")(b"", timeout=60)
        next(stream)
        yield stream


@pytest.mark.quick
def test_each_refusal_names_its_cause(secured, authority, tmp_path):
    alice = authority["alice"]
    stranger = Authority(tmp_path / "other").client("alice")
    expired = authority.issue_by_openssl("old", "extendedKeyUsage=clientAuth", days=-1)
    assert "--tls-ca" in refusal(secured.address)
    assert "requires a client certificate" in refusal(secured.address, "--tls-ca", authority.ca)
    assert "does not trust the CA" in refusal(secured.address, *stranger.trusting(authority.ca).flags)
    assert "unknown CA" in refusal(secured.address, *alice.trusting(stranger.ca).flags)
    assert "expired" in refusal(secured.address, *expired.flags)
    assert "host name localhost" in refusal(f"localhost:{secured.port}", *alice.flags)

    old = alice.context()
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    for context, alert in [(old, "PROTOCOL_VERSION"), (expired.context(), "CERTIFICATE_UNKNOWN")]:
        with pytest.raises(ssl.SSLError, match=alert):
            first_bytes(secured, context)
    http1 = alice.context()
    http1.set_alpn_protocols(["http/1.1"])
    assert first_bytes(secured, http1) == b""
    assert first_bytes(secured, alice.context()) != b""
    for words in ("does not use TLS", "sent no certificate", "unknown CA", "expired at", "TLS 1.3", "ALPN h2"):
        wait_for_log(secured, words)
    run("get", "k", server=secured, codes=(1,))


@pytest.mark.parametrize("cause", ["expired", "TLS 1.3", "ALPN h2", "purpose", "no subjectAltName"])
def test_the_client_refuses_a_bad_server(authority, cause):
    extension = {"purpose": "extendedKeyUsage=clientAuth", "no subjectAltName": "extendedKeyUsage=serverAuth"}
    context = authority.issue_by_openssl(
        "127.0.0.1", extension.get(cause, "subjectAltName=IP:127.0.0.1"), days=-1 if cause == "expired" else 1
    ).context(server_side=True)
    if cause == "TLS 1.3":
        context.maximum_version = ssl.TLSVersion.TLSv1_2
    if cause == "ALPN h2":
        context.set_alpn_protocols(["http/1.1"])
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(30)
        message = pool.submit(refusal, f"127.0.0.1:{listener.getsockname()[1]}", *authority.client("alice").flags)
        with contextlib.suppress(OSError), context.wrap_socket(listener.accept()[0], server_side=True):
            message.result()
        assert cause in message.result()


def test_only_a_cleartext_answer_makes_optional_tls_fall_back(server, authority, tmp_path):
    alice = authority.client("alice")
    stranger = Authority(tmp_path / "other").client("alice")
    assert "does not use TLS" in refusal(server.address, *alice.flags)
    run("put", "k", "v", *alice.flags, "--tls=optional", server=server)
    with Server(tmp_path / "optional", *authority.node().flags, "--tls=optional") as optional:
        for identity in (stranger, stranger.trusting(authority.ca), authority.client("bob", "reader")):
            refusal(optional.address, *identity.flags, "--tls=optional")
        assert run_json("status", *alice.flags, server=optional)["counters"]["tls_cleartext_calls"] == 0
        assert "TLS is optional" in run_json("status", server=optional)["alarm"]


def test_beyond_loopback_only_required_tls_does_without_insecure(authority, tmp_path):
    # A private network namespace, so that nothing listens on the machine's interfaces.
    isolated = ["unshare", "--map-root-user", "--net", BINARY]
    serve = [*isolated, "serve", "--data-dir", tmp_path / "data", "--listen", "0.0.0.0:0", *authority.node().flags]
    status = [*isolated, "status", "--server", "192.0.2.1", *authority["node"].flags]
    for command in (serve, status):
        done = subprocess.run([*command, "--tls=optional"], capture_output=True, text=True, timeout=60)
        assert done.returncode == 5 and "--insecure" in done.stderr
    assert subprocess.run(status, timeout=60).returncode == 4
    with subprocess.Popen(serve, stdout=subprocess.PIPE, text=True) as process:
        line = process.stdout.readline()
        process.kill()
    assert line.startswith("ready")


def test_others_are_served_beside_unfinished_handshakes_which_time_out(secured, authority):
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    output = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        authority["alice"].context().wrap_bio(ssl.MemoryBIO(), output, server_hostname="127.0.0.1").do_handshake()
    hello = output.read()
    with contextlib.ExitStack() as stack:
        stream = stack.enter_context(open_stream(authority["alice"], secured))
        stalled = []
        for number in range(1200):
            stalled.append(stack.enter_context(socket.create_connection(("127.0.0.1", secured.port), 25)))
            stalled[-1].sendall(hello[: number % 10 * 20] if number % 10 < 9 else hello)
        run("put", "k", "v", server=secured)
        for connection in stalled:
            with contextlib.suppress(ConnectionResetError):
                while connection.recv(4096):
                    pass
        assert stream.is_active()
    assert secured.stop() == 0


def test_certificates_of_another_ca_get_roles_from_the_file_only(tmp_path):
    corporate = Authority(tmp_path / "corporate", by_openssl=True)
    # Both subjects imitate those that `streamdiff certs` writes.
    corporate.issue_by_openssl("issuing", "basicConstraints=critical,CA:TRUE", subject="/OU=streamdiff:ca/CN=issuing")
    job = corporate.issue_by_openssl(
        "job", "subjectAltName=URI:spiffe://corp/backup/7", subject="/OU=streamdiff:operator", issuer="issuing"
    )
    direct = corporate.issue_by_openssl("direct", "extendedKeyUsage=clientAuth", subject="/OU=streamdiff:operator")
    node = corporate.issue_by_openssl("db", "subjectAltName=DNS:localhost", key="rsa:2048", issuer="issuing")
    for path in (node.certificate, node.key, node.ca):
        path.write_bytes(b"\xef\xbb\xbf" + path.read_bytes().replace(b"\n", b"\r\n"))
    with Server(tmp_path / "data", *node.flags) as server:
        address = f"localhost:{server.port}"
        for identity in (job, direct):
            assert "no role" in refusal(address, *identity.flags)
        replace_file(corporate.roles, b"\xef\xbb\xbfwriter = spiffe://corp/backup/*\r\n")
        wait_for_log(server, "reloaded")
        run("put", "k", "v", "--server", address, *job.flags)


def test_broken_files_keep_the_working_ones_and_do_not_delay_a_lockout(secured, authority):
    bob = authority.client("bob")
    assert run_json("status", server=secured)["alarm"] is None
    replace_file(authority["node"].key, b"junk")
    replace_file(authority.roles, b"deny = bob")
    secured.process.send_signal(signal.SIGHUP)
    wait_for_log(secured, "reloaded")
    wait_for_log(secured, "node.key holds no")
    replace_file(authority.roles, b"deny bob")
    wait_for_log(secured, "roles.conf, line 1")
    assert "locked out" in refusal(secured.address, *bob.flags)
    assert "node.key holds no" in run("status", server=secured).stdout

    authority.roles.unlink()
    wait_until(lambda: "line 1" not in run("status", server=secured).stdout, 30, "the missing file", pause=0.2)
    assert "roles.conf" in run_json("status", server=secured)["alarm"]
    assert "locked out" in refusal(secured.address, *bob.flags)

    replace_file(authority.roles, b"")
    # Certificates start an hour in the past, so ten minutes are less than a fifth of the lifetime.
    authority["node"].install(authority.node("short", valid_for="10m"))
    wait_until(lambda: "reload failed" not in run("status", server=secured).stdout, 30, "the reload", pause=0.2)
    assert "node.crt expires at" in run_json("status", server=secured)["alarm"]
    carol = authority.client("carol", valid_for="10m")
    assert "carol.crt expires at" in run("status", "--server", secured.address, *carol.flags).stderr


@pytest.mark.parametrize("cause", ["locked out", "lost a role", "unknown CA", "expired"])
def test_open_streams_end_when_their_caller_is_no_longer_accepted(authority, tmp_path, cause):
    other = Authority(tmp_path / "other")
    own = authority.ca.read_bytes()
    replace_file(authority.ca, own + other.ca.read_bytes())
    with (
        Server(tmp_path / "data", *authority.node().flags) as server,
        open_stream(authority.client("alice", "reader"), server) as kept,
    ):
        bob = other.client("bob", valid_for="5s" if cause == "expired" else "1d").trusting(authority.ca)
        with open_stream(bob, server) as ended:
            if cause == "unknown CA":
                replace_file(authority.ca, own)
            rule = {"locked out": b"deny = bob", "lost a role": b"writer = bob"}.get(cause, b"")
            replace_file(authority.roles, b"operator = alice\n" + rule)
            assert ended.code() == grpc.StatusCode.UNAVAILABLE
        wait_for_log(server, cause)
        assert kept.is_active()
