"""`publish` keeps its token and the key of its CA from the server, and commands warn of unsuitable tokens."""

import json
import random
import shlex
import subprocess
import textwrap
import time

import pytest

from initialized_server import InitializedServer, command
from local_files import wait_until_cacheable
from recordings import certificate_date
from streamdiff_tools import BINARY, wait_until

MIB = 1 << 20


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    with InitializedServer(tmp_path_factory.mktemp("secrets")) as server:
        yield server


@pytest.fixture
def source(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))
    (tmp_path / "source").mkdir()
    (tmp_path / "source/index.html").write_text("hello")
    return tmp_path / "source"


def openssl(*arguments):
    return subprocess.run(["openssl", *map(str, arguments)], capture_output=True, check=True).stdout


def is_stored(host, content):
    return any(content in path.read_bytes() for path in (host.setup / "data").rglob("*") if path.is_file())


def test_no_cache_hides_a_token(host, source, tmp_path):
    token = host.invite("site", "--publish")["token"]
    escaped = json.dumps("\n".join(textwrap.wrap(token, 60))).replace("/", "\\/")
    (source / "bundle.js").write_text("var a;" * 9000 + escaped)
    wait_until_cacheable()
    host.operate("push", source, "--keyspace", "backup")
    host.operate("publish", source, "site", "--dry-run")
    assert len(list((tmp_path / "cache").glob("*.scan"))) == 2, "a push and another token have cached the file"
    for arguments in (
        [source, "site", "--dry-run"],
        [source, "site"],
        [source, "site"],
        [source / "bundle.js", "site"],
    ):
        said = command("publish", *arguments, code=5, STREAMDIFF_TOKEN=token).stderr
        assert "bundle.js contains a StreamDiff token" in said
        assert ("--exclude '/bundle.js'" in said) == (arguments[0] == source)
    assert "site" not in host.operate("ls", "--keyspaces").stdout
    command("publish", source, "site", "--exclude", "/bundle.js", STREAMDIFF_TOKEN=token)


def test_a_token_of_others_is_found_in_any_small_file(host, source):
    token = host.invite("other")["token"]
    (source / "notes.md").write_text("text\n" * 2000 + json.dumps({"token": token}).replace("/", "\\/"))
    said = host.operate("publish", source, "notes", "--allow=secrets", code=5).stderr
    assert "notes.md contains a StreamDiff token" in said
    host.operate("publish", source, "notes", *shlex.split(said[said.index("--exclude") :]))
    assert not is_stored(host, token[-200:-150].encode())


def test_a_status_that_meets_tls_suggests_the_saved_login(host, tmp_path):
    status, home = ("status", "--server", host.address), {"XDG_CONFIG_HOME": tmp_path}
    assert "--tls-cert" in command(*status, code=5, **home).stderr
    command("login", stdin=host.operator, **home)
    assert "(pass --login to use your saved token)" in command(*status, code=5, **home).stderr
    command(*status, "--login", **home)


def test_a_base_is_not_taken_for_searched(host, source, tmp_path):
    old = tmp_path / "old"
    old.mkdir()
    (old / "bundle.js").write_text("var a;" * 9000 + host.operator)
    host.operate("publish", source, "based")
    (source / "index.html").write_text("changed")
    wait_until_cacheable()
    host.operate("publish", source, "based", "--base", old)
    assert "contains a StreamDiff token" in host.operate("publish", old, "based", code=5).stderr


def test_the_key_of_the_ca_is_refused_and_its_certificate_is_not(host, source):
    key = host.setup / "ca.key"
    (source / "ca.crt").write_bytes((host.setup / "ca.crt").read_bytes())
    (source / "other.pem").write_bytes(openssl("ecparam", "-genkey", "-name", "prime256v1"))
    host.operate("publish", source, "keys", "--allow=secrets")
    for content in (key.read_bytes(), openssl("ec", "-in", key), openssl("pkey", "-in", key, "-outform", "DER")):
        (source / "notes").write_bytes(bytes(40_000) + content)
        said = host.operate("publish", source, "keys", "--allow=secrets", code=5).stderr
        assert "notes contains the private key of the CA" in said


def test_an_upload_beside_the_scan_stops_before_a_key_that_spans_two_reads(host, source):
    """Zeros have the largest pieces, so a piece ends with the read: between the key's secret and its public part."""
    key = openssl("ec", "-in", host.setup / "ca.key", "-outform", "DER")
    secret = key[7:39]
    harmless = random.Random(1).randbytes(24 * MIB)
    (source / "a").write_bytes(harmless)
    (source / "b").write_bytes(bytes(MIB - 40) + key + bytes(MIB))

    def uploads_before_the_refusal():
        assert "b contains the private key of the CA" in host.operate("publish", source, "large", code=5).stderr
        return is_stored(host, harmless[100:132])

    wait_until(uploads_before_the_refusal, 120, "an upload that begins during the scan")
    uploads_before_the_refusal()
    assert not is_stored(host, secret)
    (source / "b").unlink()
    host.operate("publish", source, "large")
    host.operate("verify", source, "--keyspace", "large")


def test_a_push_refuses_copies_of_its_own_token_and_keys_but_no_other_secret(host, source):
    push = ("push", source, "--keyspace=copies")
    (source / "other.pem").write_bytes(openssl("ecparam", "-genkey", "-name", "prime256v1"))
    (source / "machine.token").write_text(host.invite("copies")["token"])
    assert host.operate(*push).stderr == ""
    (source / "bundle.js").write_text("var a;" * 9000 + host.operator)
    assert "bundle.js contains a StreamDiff token" in host.operate(*push, code=5).stderr
    assert "bundle.js" not in host.operate("ls", "--keyspace=copies").stdout
    (source / ".env").write_text(f"STREAMDIFF_TOKEN={host.operator}")
    (source / "old.key").write_bytes((host.setup / "ca.key").read_bytes())
    assert host.operate(*push, code=5).stderr.endswith("--exclude '/.env' --exclude '/old.key'\n")
    host.operate(*push, "--allow=credentials")


def test_deploy_warns_of_a_token_that_can_write(host, source, tmp_path):
    host.operate("publish", source, "shop")
    for flags, can_write in (([], False), (["--publish"], True)):
        token = host.invite("shop", *flags)["token"]
        denials = host.log_text().count("denied a call")
        said = command("deploy", "shop", tmp_path / "dest", "--once", STREAMDIFF_TOKEN=token).stderr
        assert said.count("can write") == can_write and "expires" not in said
        assert host.log_text().count("denied a call") == denials


def test_a_follower_warns_before_the_first_version(host, tmp_path):
    (tmp_path / "token").write_text(host.operator)
    log = tmp_path / "log"
    words = [BINARY, "deploy", "unpublished", tmp_path / "dest", "--token-file", tmp_path / "token"]
    with log.open("w") as errors, subprocess.Popen(words, stderr=errors) as follower:
        try:
            wait_until(lambda: "can write" in log.read_text(), 60, "the warning")
        finally:
            follower.terminate()


def test_a_command_warns_once_of_a_token_near_its_end(host, tmp_path):
    for days, warnings in ((300, 0), (350, 1)):
        date = certificate_date(tmp_path, 2000) | {"FIXED_DATE": int(time.time()) + days * 86_400}
        done = command("status", "--json", STREAMDIFF_TOKEN=host.operator, **date)
        assert done.stderr.count("the token from STREAMDIFF_TOKEN expires at") == warnings
        assert json.loads(done.stdout)
