"""What a machine remembers of a repository, what it signs and prints, and responses that never end."""

import contextlib
import shutil
import socket
import threading

import pytest

from faulty_proxy import FaultyProxy, s3_error
from local_files import write_tree
from streamdiff_tools import run, run_json


@pytest.fixture(autouse=True)
def own_state(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


@pytest.fixture
def key(tmp_path):
    run("repo", "keygen", tmp_path / "sign.key")
    return tmp_path / "sign.key"


def push(tmp_path, repo, text, *keys):
    return run_json("push", write_tree(tmp_path / "source", {"file": text}), "--repo", repo, *keys)


def manifests(repo):
    """Those of a directory, the oldest first."""
    found = [path for path in (repo / "objects").iterdir() if path.read_bytes().startswith(b"SDRM")]
    return sorted(found, key=lambda path: int(path.name.split("-")[0]))


def test_the_text_of_a_secret_key_is_never_printed(tmp_path, key):
    run("repo", "keygen", tmp_path / "data.key", "--encryption")
    pem, encryption = key.read_text(), (tmp_path / "data.key").read_text().split(":")[1].strip()
    for flags in (
        ["--sign-key", pem],
        ["--trust", pem],
        ["--sign-key", f"\n{pem}"],
        [f"--sign-key={pem}"],
        ["--encrypt-key", encryption],
    ):
        errors = run("repo", "init", tmp_path / "repo", *flags, codes=(5,)).stderr
        assert "name of its file" in errors
        assert pem.splitlines()[1] not in errors and encryption not in errors


def test_a_rebuild_names_a_withheld_version_and_keeps_its_number(tmp_path, key):
    repo, keys = tmp_path / "repo", ["--sign-key", key]
    run("repo", "init", repo, *keys)
    for text in (b"one", b"two"):
        push(tmp_path, repo, text, *keys)
    manifests(repo)[-1].unlink()
    (repo / "head").unlink()
    assert "left out v2" in run("repo", "rebuild", repo, *keys, codes=(2,)).stderr
    assert push(tmp_path, repo, b"three", *keys)["version"] == 3


def test_a_rebuild_signs_no_head_for_another_repository(tmp_path, key):
    repo, other, keys = tmp_path / "repo", tmp_path / "other", ["--sign-key", key]
    for each in (repo, other):
        run("repo", "init", each, *keys)
    push(tmp_path, other, b"other", *keys)
    shutil.copytree(other / "objects", repo / "objects", dirs_exist_ok=True)
    (repo / "head").unlink()
    assert "was replaced" in run("repo", "rebuild", repo, *keys, codes=(3,)).stderr
    assert not (repo / "head").exists()


def test_a_head_seen_with_both_keys_counts_for_the_encryption_key_alone(tmp_path, key):
    run("repo", "keygen", tmp_path / "data.key", "--encryption")
    repo, encryption = tmp_path / "repo", ["--encrypt-key", tmp_path / "data.key"]
    run("repo", "init", repo, "--sign-key", key, *encryption)
    older = (repo / "head").read_bytes()
    push(tmp_path, repo, b"one", "--sign-key", key, *encryption)
    (repo / "head").write_bytes(older)
    assert "rolled back" in run("repo", "log", repo, *encryption, codes=(3,)).stderr


def test_a_root_is_found_behind_a_missing_manifest(tmp_path):
    repo = tmp_path / "repo"
    run("repo", "init", repo)
    roots = [push(tmp_path, repo, text)["root"] for text in (b"one", b"two")]
    manifests(repo)[-1].unlink()
    assert "is missing" in run("pull", tmp_path / "copy", "--repo", repo, "--root", roots[1], codes=(3,)).stderr
    run("pull", tmp_path / "copy", "--repo", repo, "--root", roots[0])
    assert (tmp_path / "copy/file").read_bytes() == b"one"


def test_the_endpoint_counts_whether_a_profile_or_a_variable_names_it(s3, tmp_path, monkeypatch):
    run("repo", "init", s3.url)
    older = s3.read("head")
    push(tmp_path, s3.url, b"one")
    s3.write("head", older)
    (tmp_path / "config").write_text(f"[default]\nendpoint_url = {s3.server.url}/\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.delenv("AWS_ENDPOINT_URL")
    assert "rolled back" in run("repo", "log", s3.url, codes=(3,)).stderr


def test_credentials_for_another_endpoint_are_not_sent(s3, tmp_path, monkeypatch):
    def save(endpoint, name):
        keys = f"aws_access_key_id = {name}\naws_secret_access_key = secret"
        (tmp_path / "config").write_text(f"[default]\nendpoint_url = {endpoint}\n{keys}")

    def switch_profile(_):
        save(s3.server.url, "second")
        return s3_error(400, "ExpiredToken")

    with FaultyProxy(s3.server.port) as proxy:
        save(proxy.url, "first")
        monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
        for name in ("AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
            monkeypatch.delenv(name)
        proxy.arm(switch_profile)
        run("repo", "log", s3.url, codes=(5,))
        assert ["Credential=first/" in each.headers["Authorization"] for each in proxy.requests] == [True]


@pytest.mark.parametrize(
    ("start", "repeated"),
    [
        (b"302 Found\r\nLocation: /next\r\nTransfer-Encoding: chunked\r\n\r\n", b"400\r\n" + b"x" * 0x400 + b"\r\n"),
        (b"200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n", b"name: " + b"x" * 1000 + b"\r\n"),
        (b"200 OK\r\n", b"name: " + b"x" * 1000 + b"\r\n"),
    ],
    ids=["redirect", "trailers", "headers"],
)
def test_a_response_without_an_end_fails(key, start, repeated):
    def respond(listener):
        with contextlib.suppress(OSError), listener.accept()[0] as client:
            client.recv(1 << 16)
            client.sendall(b"HTTP/1.1 " + start)
            while True:
                client.sendall(repeated)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=respond, args=(listener,), daemon=True).start()
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/repo"
        assert "in its headers or in a redirect" in run("repo", "log", url, "--trust", f"{key}.pub", codes=(1,)).stderr
