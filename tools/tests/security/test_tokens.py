"""`init`, `invite` and `login`, and how commands find, use and hide a token."""

import json
import os
import pty
import shutil
import subprocess
import tarfile
import termios
import textwrap
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from initialized_server import InitializedServer, command
from local_files import write_tree
from recordings import certificate_date
from streamdiff_tools import BINARY, ROOT, Server, scratch, wait_until


@pytest.fixture(autouse=True)
def saved(tmp_path, monkeypatch):
    """The path at which `login` saves its token."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    return tmp_path / "config/streamdiff/token"


@pytest.fixture
def site(tmp_path):
    return write_tree(tmp_path / "site", {"index.html": b"one"})


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    """A server with one version of `site`."""
    work = tmp_path_factory.mktemp("host")
    with InitializedServer(work) as server:
        server.operate("publish", write_tree(work / "site", {"index.html": b"one"}), "site")
        yield server


def contents(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_init_overwrites_nothing_and_keeps_the_ca_out_of_the_data(tmp_path):
    setup = InitializedServer(tmp_path).setup
    assert (setup / "ca.key").stat().st_mode & 0o777 == 0o600
    write_tree(tmp_path / "partial", {"roles.conf": b"deny = bob\n"})
    before = contents(tmp_path)
    assert not any(b"sdtoken" in content for content in before.values())
    assert "already set up" in command("init", "localhost", "--setup", setup, code=5).stderr
    assert "roles.conf already exists" in command("init", "localhost", "--setup", tmp_path / "partial", code=5).stderr
    inside = command("init", "localhost", "--setup", tmp_path / "new/ca", "--data-dir", tmp_path / "new", code=5)
    assert "inside the data directory" in inside.stderr
    assert contents(tmp_path) == before


def test_tls_exempts_nobody_and_leaves_other_servers_alone(host, site, tmp_path):
    assert "TLS" in command("publish", site, "site", "--server", host.address, code=5).stderr
    with Server(tmp_path / "other", environment={"STREAMDIFF_SETUP": host.setup}) as other:
        command("publish", site, "site", "--server", other.address)


def test_a_running_server_takes_a_renewed_certificate(host):
    reloads = host.log_text().count("reloaded the TLS files")
    before = (host.setup / "node.key").read_bytes()
    renewed = json.loads(command("init", "--renew", "deploy.example.com", "--setup", host.setup, "--json").stdout)
    assert renewed["hosts"] == ["127.0.0.1", "localhost", "deploy.example.com"]
    assert (host.setup / "node.key").read_bytes() != before
    wait_until(lambda: host.log_text().count("reloaded the TLS files") > reloads, 60, "the reload")
    host.operate("ls", "--keyspace=site")


def test_invite_refuses_an_address_that_the_certificate_lacks(tmp_path):
    server = InitializedServer(tmp_path)
    address = f"127.0.0.2:{server.port}"
    with BackgroundCommand(tmp_path, "serve", "--setup", server.setup, "--listen", address) as serve:
        serve.wait_until(serve.stdout.read_text, "the server to listen")
        said = command("invite", "site", "--server", address, "--setup", server.setup, code=5)
        assert f"init --renew {address}" in said.stderr and not said.stdout


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_server_that_root_starts_runs_as_the_owner_of_its_data():
    with scratch() as work:
        os.chmod(work, 0o755)
        server = InitializedServer(Path(work))
        for path in [server.data_dir, server.setup / "node.key"]:
            shutil.chown(path, "nobody")
        with server:
            server.operate("put", "key", "value")
            assert "Uid:\t0" not in Path(f"/proc/{server.pid}/status").read_text()
        assert {path.owner() for path in server.data_dir.rglob("*")} == {"nobody"}


def test_each_kind_of_token_has_only_its_rights(host, site, tmp_path):
    machine, pipeline = host.invite("shop"), host.invite("shop", "--publish")
    assert machine["expires"] > pipeline["expires"]
    command("publish", site, "shop", STREAMDIFF_TOKEN=pipeline["token"])
    command("deploy", "shop", tmp_path / "web", "--once", STREAMDIFF_TOKEN=machine["token"])
    for token, *words in [
        (machine, "publish", site, "shop"),
        (machine, "rollback", "shop"),
        (machine, "deploy", "site", tmp_path / "other", "--once"),
        (pipeline, "publish", site, "site"),
        (pipeline, "compact"),
    ]:
        assert "permission denied" in command(*words, code=5, STREAMDIFF_TOKEN=token["token"]).stderr
    denial = command("drop", "shop", "--yes", code=5, STREAMDIFF_TOKEN=pipeline["token"]).stderr
    assert "operator in all keyspaces" in denial and "invite --operator" in denial and "DropKeyspace" not in denial


def test_a_machine_that_tries_to_publish_learns_which_token_it_needs(host, site):
    host.operate("publish", site, "blog")
    invited = command("invite", "blog", "--setup", host.setup)
    assert "with no expiry date" in invited.stderr and "leave out sudo and --service" in invited.stderr
    token = invited.stdout.strip()
    for words in (["publish", site, "blog"], ["rollback", "blog"]):
        assert "`streamdiff invite blog --publish`" in command(*words, code=5, STREAMDIFF_TOKEN=token).stderr


def test_only_the_roles_file_grants_rights(tmp_path):
    server = InitializedServer(tmp_path)
    roles = server.setup / "roles.conf"
    roles.unlink()
    assert "is missing" in command("invite", "site", "--setup", server.setup, code=5).stderr
    roles.write_text("# An editor has left no line end here")
    with ThreadPoolExecutor() as pool:
        invited = list(pool.map(server.invite, ["site"] * 4))
    assert [each["state"] for each in server.invite("--list")["tokens"]] == ["ungranted"] + ["valid"] * 4
    with server:
        assert "no role" in server.operate("status", code=5).stderr
        command("status", STREAMDIFF_TOKEN=invited[0]["token"])
        assert "4 tokens are called" in command("invite", "--revoke=site", "--setup", server.setup, code=1).stderr
    assert server.invite("--revoke", invited[0]["name"], code=4)["revoked"]


def test_only_the_new_verbs_use_the_saved_token_by_default(host, server, site, saved, tmp_path):
    command("login", stdin="> " + "\r\n> ".join(textwrap.wrap(f'"{host.operator}"', 72)))
    assert saved.read_text() == host.operator and saved.stat().st_mode & 0o777 == 0o600
    command("publish", site, "by-login")
    command("publish", site, "by-flag", "--server", server.address)
    command("publish", site, "by-variable", STREAMDIFF_SERVER=server.address)
    saved.with_name("config").write_text(f"[plain]\nserver = {server.address}\n[prod]\ntoken = token\n")
    command("publish", site, "by-remote", STREAMDIFF_REMOTE="plain")

    def published(*flags, **variables):
        listed = json.loads(command("status", "--json", *flags, **variables).stdout)["keyspaces"]
        return {each["name"] for each in listed if each["name"].startswith("by-")}

    assert published(STREAMDIFF_REMOTE="plain") == {"by-flag", "by-variable", "by-remote"}
    for flag in ["--login", "--remote=prod", f"--token-file={saved}"]:
        assert published(flag, STREAMDIFF_SERVER=server.address) == {"by-login"}
    command("mirror", "--from-remote=prod", "--to-remote=plain", "--keyspace=by-login")
    command("status", "--server", host.address, code=5)
    # An unset secret of a pipeline must not select another group.
    assert "holds no token" in command("publish", site, "site", code=5, STREAMDIFF_TOKEN="").stderr
    assert "is empty" in command("publish", site, "site", code=64, STREAMDIFF_REMOTE="").stderr


def test_standard_input_is_consumed_only_if_it_is_a_token(host, tmp_path):
    command("login", stdin=host.operator)
    piped = command("deploy", "site", tmp_path / "web", "--once", stdin=host.invite("other")["token"], code=5)
    assert "reader in other" in piped.stderr
    script = f"{BINARY} deploy site {tmp_path}/web --once >&2\necho next line\n"
    assert subprocess.check_output(["bash", "-e"], input=script, text=True) == "next line\n"


def test_a_prompt_takes_a_wrapped_token_without_showing_it(host, saved):
    ours, theirs = pty.openpty()
    with open(ours, "r+b", buffering=0) as terminal, open(theirs, "rb") as device:
        with subprocess.Popen([BINARY, "login"], stdin=device, stdout=device, stderr=device) as login:
            shown = terminal.read(4096)
            terminal.write("\r\n".join(textwrap.wrap(host.operator, 72)).encode() + b"\r\n")
        assert login.returncode == 0
        while b"saved the token" not in shown:
            shown += terminal.read(4096)
        assert termios.tcgetattr(device)[3] & termios.ECHO
    assert b"sdtoken" not in shown and saved.read_text() == host.operator


def test_a_bad_token_gets_its_cause_and_replaces_nothing(host, saved):
    command("login", stdin=host.operator)
    expired, revoked = host.invite("site", "--valid-for=1s"), host.invite("site", "--name=stolen")
    host.invite("--revoke=stolen")
    wait_until(lambda: any(each["state"] == "expired" for each in host.invite("--list")["tokens"]), 60, "the expiry")
    causes = {"expired at": expired["token"], "revoked": revoked["token"], "incomplete": host.operator[:500]}
    causes["damaged"] = host.operator[:500] + host.operator[500:].swapcase()
    for cause, token in causes.items():
        said = command("login", stdin=token, code=5).stderr
        assert cause in said and token[20:60] not in said
    assert saved.read_text() == host.operator


def test_a_token_reaches_no_message_and_no_command(host, tmp_path):
    token = host.operator.strip()
    for words in [["login", token], [token], ["deploy", "site", "web", f"--token-file={token}"]]:
        assert "sdtoken" not in command(*words, code=64).stderr
    assert "sdtoken" not in command("status", code=64, STREAMDIFF_SERVER=token).stderr
    dump = "env; cat /proc/$PPID/environ /proc/$PPID/cmdline -"
    done = host.operate("deploy", "site", tmp_path / "web", "--once", "--check", dump, "--exec", dump)
    assert done.stderr.count("STREAMDIFF_VERSION=1") == 2
    assert "sdtoken" not in done.stdout + done.stderr + host.log_text()


@pytest.mark.parametrize("name", ["ca.key", "notes", ".env", "own"])
def test_publish_refuses_a_secret_before_it_sends_anything(host, site, name):
    if name == "ca.key":
        os.link(host.setup / name, site / name)
    else:
        (site / name).write_text(f"STREAMDIFF_TOKEN={host.operator}" + ("" if name == "notes" else "#" * 2000))
    words = ["publish", site, f"with-{name}", *([f"--token-file={site / name}"] if name == "own" else [])]
    variables = {"STREAMDIFF_TOKEN": host.operator, "STREAMDIFF_SETUP": host.setup}
    assert f"--exclude '/{name}'" in command(*words, code=5, **variables).stderr
    command("publish", site / name, *words[2:], code=5, **variables)
    assert "no keyspace" in host.operate("version", "log", f"--keyspace=with-{name}", code=1).stderr
    assert "1 file," in command(*words, f"--exclude=/{name}", **variables).stdout


def test_a_revoked_machine_falls_silent_and_is_not_called_valid(host, site, tmp_path):
    invited = host.invite("retired")
    file = tmp_path / "machine.token"
    file.write_text(invited["token"])
    host.operate("publish", site, "retired")

    def row() -> str:
        lines = host.operate("rollout", "status", "--all", "--keyspace=retired").stdout.splitlines()
        return next(line for line in lines if invited["name"] in line)

    with BackgroundCommand(
        tmp_path, "deploy", "retired", tmp_path / "web", "--token-file", file, "--interval=1s"
    ) as follower:
        host.operate("rollout", "wait", "v1", "--count=1", "--keyspace=retired")
        host.invite("--revoke", invited["name"])
        follower.wait_until(lambda: "has been revoked" in follower.stderr.read_text(), "the revocation")
        follower.wait_until(lambda: "silent" in row().split(), "the machine to fall silent")
        assert "valid until" not in row()


def test_a_running_follower_takes_a_new_token_and_still_counts_once(host, site, tmp_path):
    old, new = host.invite("renewed"), host.invite("renewed")
    file = tmp_path / "machine.token"
    file.write_text(old["token"])
    host.operate("publish", site, "renewed")
    with BackgroundCommand(tmp_path, "deploy", "renewed", tmp_path / "web", "--token-file", file) as follower:
        host.operate("rollout", "wait", "v1", "--count=1", "--keyspace=renewed")
        for content, cause in [(new["token"][:99], "incomplete"), (InitializedServer(tmp_path).operator, "restart")]:
            file.write_text(content)
            follower.wait_until(lambda cause=cause: cause in follower.stderr.read_text(), "a warning")
        host.invite("--revoke", old["name"])
        follower.wait_until(lambda: "permission denied" in follower.stderr.read_text(), "a denied call")
        file.write_text(new["token"])
        (site / "index.html").write_text("two")
        assert "1 of 1 machine runs v2" in host.operate("publish", site, "renewed").stdout
        listed = host.operate("rollout", "status", "--all", "--keyspace=renewed").stdout
        assert new["name"] in listed and old["name"] not in listed


def test_invite_names_the_members_that_lack_a_change(tmp_path):
    with InitializedServer(tmp_path) as first:
        files = tmp_path / "member"
        command("certs", "node", first.setup, "127.0.0.1", "--name=node", "--out", files)
        # Without a copy of roles.conf, a member takes no replicated grant.
        shutil.copy(first.setup / "ca.crt", files)
        tls = [f"--tls-ca={files}/ca.crt", f"--tls-cert={files}/node.crt", f"--tls-key={files}/node.key"]
        with Server(tmp_path / "second", "--node-id=2", "--join", *tls) as second:
            first.operate("member", "add", f"2={second.address}", "--promote")
            member = f"member 2 ({second.address})"
            invited = first.invite("site", code=2)
            assert invited["lacking"] == [{"member": member, "reason": "does not accept the token yet"}]
            shutil.copy(first.setup / "roles.conf", files)
            assert first.invite("--check=site")["lacking"] == []
            login = json.loads(command("login", "--json", stdin=invited["token"]).stdout)
            assert login["servers"] == [first.address, second.address]
            roles = first.setup / "roles.conf"
            roles.write_text(roles.read_text().replace(f"reader site = CN={invited['name']}\n", ""))
            removed = first.invite("--check=site", code=2)
            assert removed["lacking"] == [{"member": member, "reason": "still accepts the token"}]
            assert "in its tokens" in first.operate("health", code=1).stdout


def test_a_stored_token_and_setup_of_format_1_still_work(tmp_path, monkeypatch):
    for name, value in certificate_date(tmp_path, 2030).items():
        monkeypatch.setenv(name, value)
    with tarfile.open(ROOT / "Tests/Fixtures/token-1/setup.tar.xz") as archive:
        archive.extractall(tmp_path)
    listed = json.loads(command("invite", "--list", "--json", "--setup", tmp_path / "setup").stdout)["tokens"]
    assert [(each["label"], each["state"]) for each in listed] == [("revoked", "revoked"), ("valid", "valid")]
    command("init", "--empty", "--setup", tmp_path / "setup", "--data-dir", tmp_path / "data")
    with Server(tmp_path / "data", "--setup", str(tmp_path / "setup")) as server:
        for name, code in [("valid", 0), ("revoked", 5)]:
            command("status", "--token-file", tmp_path / f"{name}.token", "--server", server.address, code=code)
