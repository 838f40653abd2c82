"""Repositories behind a proxy with a password. `ProxyRoutesTests` has the table of the settings."""

import base64

import pytest

from certificates import Authority
from faulty_proxy import FaultyProxy, s3_error
from object_stores import Nginx
from published_repository import PublishedRepository
from streamdiff_tools import free_port, run
from tcp_proxy import Fault, Proxy

LOGIN = "ci:hunter2@#/?%"
AUTHORIZATION = "Basic " + base64.b64encode(LOGIN.encode()).decode()


class Tunnel(Fault):
    """Answers CONNECT, and requires the login."""

    refusals = 0

    def filter(self, stream, data):
        if stream.is_reply or not data.startswith(b"CONNECT "):
            return data
        is_known = f"Proxy-Authorization: {AUTHORIZATION}\r\n".encode() in data
        self.refusals += not is_known
        stream.connection.client.sendall(b"HTTP/1.1 %d -\r\n\r\n" % (200 if is_known else 407))
        return b""


@pytest.fixture(autouse=True)
def no_exceptions(monkeypatch):
    monkeypatch.setenv("no_proxy", "none.test")


def test_https_takes_a_raw_password_and_an_exception_with_a_port(tmp_path, monkeypatch):
    repo = PublishedRepository(tmp_path, str(tmp_path / "www/repo"))
    identity = Authority(tmp_path / "ca").node()
    monkeypatch.setenv("CURL_CA_BUNDLE", str(identity.ca))
    tunnel = Tunnel()
    with Nginx(tmp_path / "nginx", tmp_path / "www", identity) as site, Proxy(site.port, tunnel) as proxy:
        log = ("repo", "log", f"{site.url}/repo", "--trust", repo.public_key)
        monkeypatch.setenv("https_proxy", f"http://{LOGIN}@{proxy.address}/")
        run(*log)
        assert proxy.connections and not tunnel.refusals

        monkeypatch.setenv("https_proxy", f"http://{LOGIN}wrong@{proxy.address}/")
        said = run(*log, codes=(4,)).stderr
        assert tunnel.refusals and "407" in said and "hunter2" not in said

        monkeypatch.setenv("no_proxy", f"127.0.0.1:{site.port}")
        run(*log)


def test_s3_takes_a_raw_password(monkeypatch):
    with FaultyProxy(free_port()) as proxy:
        proxy.arm(lambda _: s3_error(404, "NoSuchBucket"))
        monkeypatch.setenv("http_proxy", proxy.url.replace("://", f"://{LOGIN}@"))
        assert "create the bucket" in run("repo", "log", "s3://bucket/repo", codes=(5,)).stderr
        assert {each.headers["Proxy-Authorization"] for each in proxy.requests} == {AUTHORIZATION}


@pytest.mark.parametrize("url", ["http://ci:hunter2", f"ftp://ci:{'hunter2' * 50}@127.0.0.1:1"], ids=["host", "scheme"])
def test_a_malformed_proxy_is_not_printed(url, monkeypatch):
    monkeypatch.setenv("http_proxy", url)
    said = run("repo", "log", "s3://bucket/repo", codes=(1,)).stderr
    assert "must have the form" in said and "hunter2" not in said
