"""`streamdiff certs`, and mistakes in TLS files and flags."""

import stat
import subprocess

import pytest

from certificates import Authority
from file_trees import read_tree
from streamdiff_tools import free_port, run, run_json


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path / "new" / "certs")


@pytest.mark.quick
def test_openssl_accepts_the_certificates_for_their_purposes_only(authority):
    run("certs", "node", authority.directory, "db1.test", "127.0.0.1", "::1")
    authority.client("alice")

    def verifies(name, *flags):
        command = ["openssl", "verify", "-x509_strict", "-CAfile", authority.ca, *flags, authority[name].certificate]
        return subprocess.run(command, capture_output=True).returncode == 0

    assert verifies("node-db1.test", "-purpose", "sslserver", "-verify_hostname", "db1.test", "-verify_ip", "::1")
    assert verifies("node-db1.test", "-purpose", "sslclient")
    assert verifies("alice", "-purpose", "sslclient")
    assert not verifies("alice", "-purpose", "sslserver")
    assert [stat.S_IMODE(key.stat().st_mode) for key in authority.directory.glob("*.key")] == [0o600] * 3


def test_no_file_is_overwritten_and_no_half_pair_is_left(authority, tmp_path):
    authority.client("alice")
    authority["bob"].certificate.symlink_to(tmp_path / "elsewhere")
    before = read_tree(tmp_path)
    for command, *rest in (["init"], ["client", "alice", "--role=reader"], ["client", "bob", "--role=reader"]):
        assert "already exists" in run("certs", command, authority.directory, *rest, codes=(5,)).stderr
    assert read_tree(tmp_path) == before
    renewed = run_json("certs", "client", authority.directory, "alice", "--role=reader", "--out", tmp_path / "out")
    assert renewed["certificate"] == str(tmp_path / "out/alice.crt")


def test_bad_arguments_create_nothing(authority, tmp_path):
    before = read_tree(tmp_path)
    for host in ("db1:7400", "a,URI:spiffe://x", "0.0.0.0", "10.0.0.256", "a..b", ""):
        run("certs", "node", authority.directory, host, codes=(64,))
    for name in ("../alice", "ca", "a\nb", "x" * 65):
        run("certs", "client", authority.directory, name, "--role=reader", codes=(64,))
    for flags in (["--role=node"], ["--role=reader", "--valid-for=0s"], []):
        run("certs", "client", authority.directory, "alice", *flags, codes=(64,))
    assert "certs init" in run("certs", "node", tmp_path, "db1", codes=(5,)).stderr
    assert read_tree(tmp_path) == before


def test_show_lists_roles_expiry_and_problems(authority):
    authority.node(valid_for="9000d")
    authority.client("alice", valid_for="2d")
    authority.issue_by_openssl("old", "extendedKeyUsage=clientAuth", days=-1)
    authority["junk"].certificate.write_text("junk")
    authority.roles.write_text("writer docs = alice\n")
    shown = {each["file"]: each for each in run_json("certs", "show", authority.directory)["certificates"]}
    assert [shown["alice.crt"][field] for field in ("role", "rights", "problem")] == [
        "operator",
        "writer in docs",
        None,
    ]
    assert 86400 < shown["alice.crt"]["seconds_left"] <= 2 * 86400
    assert shown["node.crt"]["hosts"] == ["127.0.0.1"]
    assert shown["node.crt"]["seconds_left"] < 3651 * 86400
    assert "expired" in shown["old.crt"]["problem"]
    assert "no certificate" in shown["junk.crt"]["problem"]


def test_show_applies_pasted_rules_and_names_those_without_a_certificate(authority):
    authority.client("bob")
    authority.roles.write_text("deny =\u00a0bob\ndeny = bob.crt\n")
    shown = run("certs", "show", authority.directory)
    assert "locked out" in shown.stdout
    assert shown.stderr.count("matches no certificate") == 1 and "line 2: 'bob.crt'" in shown.stderr


def test_a_pasted_certificate_is_read_or_refused_but_never_skipped(authority, tmp_path):
    first, second = authority.ca.read_text(), Authority(tmp_path / "other").ca.read_text()
    for pasted in (second.replace(" ", "\u00a0"), second.replace("\n", "\r"), "  " + second.replace("\n", "\n  ")):
        authority.ca.write_text(first + pasted)
        assert len(run_json("certs", "show", authority.directory)["certificates"]) == 2
    for damaged in (second.replace("-----", "\u2014\u2013"), second.split("\n", 1)[1]):
        authority.ca.write_text(first + damaged)
        assert "certificate 2 is damaged" in run("certs", "show", authority.directory, codes=(5,)).stderr
    authority.ca.write_text(first, encoding="utf-16")
    assert "UTF-16" in run("certs", "show", authority.directory, codes=(5,)).stderr


def test_a_server_with_wrong_files_says_why_and_creates_nothing(authority, tmp_path):
    node = authority.node()
    alice = authority.client("alice")
    (tmp_path / "cut.crt").write_bytes((authority.ca.read_bytes() * 2)[:-100])
    (tmp_path / "roles").write_text("reader = bob\nadmin = alice\n")
    for flags, words in [
        (["--tls-key", alice.key], "does not belong"),
        (["--tls-key", node.certificate], "no unencrypted private key"),
        (["--tls-cert", node.key], "no certificate"),
        (["--tls-ca", tmp_path / "cut.crt"], "certificate 2 is damaged"),
        (["--tls-ca", node.certificate], "no root CA"),
        (["--tls-ca", tmp_path], "not a regular file"),
        (alice.flags, "not a server certificate"),
        (["--roles", tmp_path / "absent"], "No such file"),
        (["--roles", tmp_path / "roles"], "line 2"),
    ]:
        serve = ["serve", "--data-dir", tmp_path / "data", "--listen", "127.0.0.1:0", *node.flags]
        assert words in run(*serve, *flags, codes=(5,), timeout=60).stderr
    assert not (tmp_path / "data").exists()


def test_incomplete_flags_never_mean_cleartext(authority):
    flags = authority.client("alice").flags
    for given in (flags[:4], flags[2:], ["--tls", "required"], [*flags, "--tls", "yes"]):
        run("status", "--server", f"127.0.0.1:{free_port()}", *given, codes=(64,))
