"""Repositories on real S3 and web servers: addresses, credentials, TLS, proxies and faults of the transport."""

import dataclasses
import os
import random
import signal
import stat
import threading
from urllib.parse import parse_qsl, urlsplit

import pytest

from background_command import BackgroundCommand
from certificates import Authority
from faulty_proxy import THROTTLE, FaultyProxy, Reply, s3_error
from file_trees import read_tree
from local_files import write_tree
from object_stores import ACCESS_KEY, SECRET_KEY, MinIO, Nginx, Rclone, program
from streamdiff_tools import run, run_json

FILES = {"index.html": b"<h1>one</h1>\n", "data/large.bin": random.Random(1).randbytes(1_500_000)}


@pytest.fixture
def source(tmp_path):
    return write_tree(tmp_path / "source", FILES)


@pytest.fixture
def minio(s3):
    if not isinstance(s3.server, MinIO):
        pytest.skip("moto checks neither signatures nor rights")
    return s3.server


def publish(source, url, *init_flags):
    """Creates a repository with one version, and returns the flags with which a reader trusts it."""
    run("repo", "init", url, *init_flags)
    return "--root", run_json("push", source, "--repo", url)["root"]


def check_pull(source, url, *flags):
    copy = source.with_name(f"copy-{len(list(source.parent.iterdir()))}")
    run("pull", copy, "--repo", url, *flags)
    assert read_tree(copy) == read_tree(source)


def check_ranges(source, url, proxy, *flags):
    """Pulls into a copy that lacks only a part in the middle of an object."""
    copy = write_tree(source.with_name("edited"), FILES)
    with (copy / "data/large.bin").open("r+b") as file:
        file.seek(1_000_000)
        file.write(b"edited")
    proxy.arm()
    run("pull", copy, "--delete", "--repo", url, *flags)
    assert read_tree(copy) == read_tree(source)
    assert any(not each.headers.get("Range", "bytes=0-").startswith("bytes=0-") for each in proxy.requests)


def set_variables(monkeypatch, variables):
    for name, value in variables.items():
        monkeypatch.setenv(name, str(value))


@pytest.mark.parametrize("prefix", ["", "a b+c/ü&=?#%41/(x)~*'<"])
def test_any_prefix_is_signed_and_listed(s3, source, prefix):
    bucket = dataclasses.replace(s3, prefix=prefix)
    publish(source, bucket.url)
    check_pull(source, bucket.url + "/")
    stored = bucket.names()
    assert bucket.headers("head")["Cache-Control"] == "no-cache"
    assert "immutable" in bucket.headers(next(name for name in stored if name.startswith("objects/")))["Cache-Control"]
    bucket.write(f"objects/0-{'0' * 64}", b"unreferenced")
    run("repo", "prune", bucket.url, "--keep-last", "1")
    assert bucket.names() == stored


def test_listing_continues_on_the_next_page(s3, s3_proxy, source):
    publish(source, s3.url)
    last = f"objects/0-{'0' * 64}"
    for name in ("objects/+1", "objects/+2", last):
        s3.write(name, b"x")

    def shorten_first_page(request):
        query = dict(parse_qsl(urlsplit(request.path).query))
        if "list-type" in query and "continuation-token" not in query:
            return Reply(200, s3.server.request("GET", f"/{s3.name}", query=query | {"max-keys": "2"})[0])

    s3_proxy.arm(shorten_first_page)
    run("repo", "prune", s3.url, "--keep-last", "1")
    assert any("continuation-token" in request.path for request in s3_proxy.requests)
    assert last not in s3.names()


@pytest.mark.main_rows("lose request", "lose reply")
@pytest.mark.parametrize("fault", [THROTTLE, s3_error(500, "InternalError"), "lose request", "lose reply"], ids=str)
def test_push_outlasts_one_fault_at_every_request(s3, s3_proxy, source, fault):
    run("repo", "init", s3.url)
    seen = set()

    def first_attempt(request):
        is_new = (request.method, request.path) not in seen
        seen.add((request.method, request.path))
        return fault if is_new else None

    s3_proxy.arm(first_attempt)
    run("push", source, "--repo", s3.url)
    assert any(request.is_conditional_put for request in s3_proxy.faults)
    if fault == "lose reply":
        swaps = [each for each in s3_proxy.requests if each.is_conditional_put and each.path.endswith("/head")]
        assert len(swaps) == 1
    s3_proxy.arm()
    check_pull(source, s3.url)


@pytest.mark.quick
def test_pull_reuses_connections_and_repeats_a_cut_response(s3, s3_proxy, source):
    publish(source, s3.url)
    s3_proxy.fail(2, "cut reply")
    check_pull(source, s3.url)
    assert s3_proxy.faults
    assert s3_proxy.requests[0].client_port == s3_proxy.requests[1].client_port
    check_ranges(source, s3.url, s3_proxy)


def test_interrupt_ends_a_request_that_gets_no_response(s3, s3_proxy, tmp_path):
    release = threading.Event()
    s3_proxy.arm(lambda _: release.wait() and None)
    try:
        with BackgroundCommand(tmp_path, "pull", tmp_path / "copy", "--repo", s3.url) as pull:
            pull.wait_until(lambda: s3_proxy.requests, "the first request")
            # Not SIGINT, which a test run in a shell's background inherits as ignored.
            pull.process.send_signal(signal.SIGTERM)
            assert pull.process.wait(60) in (143, -signal.SIGTERM)
    finally:
        release.set()


def test_session_without_the_right_to_delete_can_publish(s3, minio, source, monkeypatch):
    set_variables(monkeypatch, minio.temporary_credentials("s3:GetObject", "s3:PutObject", "s3:ListBucket"))
    publish(source, s3.url)
    s3.write(f"objects/0-{'0' * 64}", b"unreferenced")
    assert "s3:DeleteObject" in run("repo", "prune", s3.url, "--keep-last", "1", codes=(5,)).stderr
    set_variables(monkeypatch, minio.temporary_credentials("s3:GetObject"))
    check_pull(source, s3.url)
    (source / "new").write_text("new")
    assert "s3:PutObject" in run("push", source, "--repo", s3.url, codes=(5,)).stderr


def test_profile_is_read_again_when_its_credentials_expire(s3, s3_proxy, source, tmp_path, monkeypatch):
    publish(source, s3.url)
    folder = tmp_path / ".aws"
    folder.mkdir()

    def save(key):
        text = f"\ufeff[work]\r\naws_access_key_id = {key}\r\naws_secret_access_key = {SECRET_KEY}"
        (folder / "credentials").write_bytes(text.encode())

    def expire(request):
        if "Credential=expired/" in request.headers["Authorization"]:
            save(ACCESS_KEY)
            return s3_error(400, "ExpiredToken")

    save("expired")
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SHARED_CREDENTIALS_FILE"):
        monkeypatch.delenv(name)
    set_variables(monkeypatch, {"HOME": tmp_path, "AWS_PROFILE": "work"})
    s3_proxy.arm(expire)
    check_pull(source, s3.url)
    assert len(s3_proxy.faults) == 1


@pytest.mark.parametrize(
    ("variables", "advice"),
    [
        ({"AWS_SECRET_ACCESS_KEY": "hunter2"}, "AWS_SECRET_ACCESS_KEY"),
        ({"AWS_ACCESS_KEY_ID": "unknown"}, "AWS_ACCESS_KEY_ID"),
        ({"AWS_SESSION_TOKEN": "hunter2"}, "AWS_SESSION_TOKEN"),
        ({"AWS_REGION": "eu-west-1"}, "AWS_REGION"),
        ({"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}, "no credentials"),
    ],
)
def test_wrong_setting_gets_advice(s3, minio, monkeypatch, variables, advice):
    set_variables(monkeypatch, variables)
    errors = run("repo", "init", s3.url, codes=(5,)).stderr
    assert advice in errors
    assert "hunter2" not in errors and SECRET_KEY not in errors


def test_missing_bucket_is_named(s3):
    assert "create the bucket absent" in run("repo", "log", "s3://absent/repo", codes=(5,)).stderr


def test_closed_endpoint_is_unreachable():
    assert "127.0.0.1" in run("repo", "log", "s3://bucket/repo", codes=(4,)).stderr


def test_redirect_is_not_followed_with_credentials(s3, s3_proxy, nginx):
    s3_proxy.arm(lambda _: Reply(307, headers={"Location": f"{nginx.url}/head"}))
    assert "307" in run("repo", "log", s3.url, codes=(1,)).stderr
    assert nginx.take_requests() == []


def test_proxy_variable_is_used(s3, source, monkeypatch):
    with FaultyProxy(s3.server.port) as proxy:
        set_variables(monkeypatch, {"http_proxy": proxy.url, "no_proxy": "", "NO_PROXY": ""})
        publish(source, s3.url)
        assert proxy.requests and all(request.path.startswith(s3.server.url) for request in proxy.requests)


def test_s3_over_tls_needs_its_authority(s3, source, tmp_path, monkeypatch):
    identity = Authority(tmp_path / "ca").node()
    forward = "client_max_body_size 0; proxy_http_version 1.1; proxy_set_header Host $http_host;"
    forward += f"location / {{ proxy_pass {s3.server.url}; }}"
    with Nginx(tmp_path / "tls", tmp_path, identity, forward) as front:
        monkeypatch.setenv("AWS_ENDPOINT_URL_S3", front.url)
        assert "AWS_CA_BUNDLE" in run("repo", "init", s3.url, codes=(5,)).stderr
        monkeypatch.setenv("AWS_CA_BUNDLE", str(identity.ca))
        publish(source, s3.url)
        check_pull(source, s3.url)


def test_https_follows_redirects_except_to_cleartext(nginx, source, tmp_path, monkeypatch):
    trust = publish(source, nginx.root / "a repo")
    identity = Authority(tmp_path / "ca").node()
    redirects = f"rewrite ^/moved/(.*) /a%20repo/$1 redirect; rewrite ^/clear/(.*) {nginx.url}/a%20repo/$1 redirect;"
    with Nginx(tmp_path / "tls", nginx.root, identity, redirects) as secure:
        monkeypatch.delenv("CURL_CA_BUNDLE", raising=False)
        refused = run("pull", tmp_path / "none", "--repo", f"{secure.url}/a repo", *trust, codes=(5,))
        assert "SSL_CERT_FILE" in refused.stderr
        monkeypatch.setenv("SSL_CERT_FILE", str(identity.ca))
        check_pull(source, f"{secure.url}/a repo", *trust)
        check_pull(source, f"{secure.url}/moved", *trust)
        run("pull", tmp_path / "none", "--repo", f"{secure.url}/clear", *trust, codes=(1,))
        assert nginx.take_requests() == []


def test_web_server_without_ranges_serves_a_pull(source, tmp_path):
    trust = publish(source, tmp_path / "repo")
    with Nginx(tmp_path / "nginx", tmp_path / "repo", directives="max_ranges 0; etag off;") as plain:
        with FaultyProxy(plain.port) as proxy:
            check_ranges(source, proxy.url, proxy, *trust)
        assert {request.status for request in plain.take_requests()} == {200}


def test_directory_follows_the_umask(source, tmp_path):
    former = os.umask(0o027)
    try:
        publish(source, f"file://{tmp_path}/repo")
    finally:
        os.umask(former)
    modes = {(path.is_dir(), stat.S_IMODE(path.stat().st_mode)) for path in (tmp_path / "repo").rglob("*")}
    assert modes == {(True, 0o750), (False, 0o640)}


@pytest.mark.skipif(not program("rclone"), reason="tools/setup installs rclone only where micromamba exists")
def test_server_that_ignores_conditions_needs_single_writer(source, tmp_path, monkeypatch):
    with Rclone(tmp_path / "rclone") as rclone:
        set_variables(monkeypatch, rclone.environment)
        bucket = rclone.new_bucket()
        assert "--single-writer" in run("repo", "init", bucket.url, codes=(5,)).stderr
        assert "head" not in bucket.names()
        publish(source, bucket.url, "--single-writer")
        assert run_json("repo", "log", bucket.url)["single_writer"]
        with FaultyProxy(rclone.port) as proxy:
            monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
            check_ranges(source, bucket.url, proxy)
