"""NAME in the commands that follow a release, the advice to use a saved token, and `@latest`."""

import json
import re
import shlex
import subprocess

import pytest

from background_command import BackgroundCommand
from initialized_server import InitializedServer, command
from local_files import write_tree
from streamdiff_tools import BINARY, wait_until


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    return tmp_path


@pytest.fixture
def host(home):
    """A server whose token `login` has saved."""
    with InitializedServer(home) as server:
        command("login", stdin=server.operator)
        yield server


def typed(line, code=0, **more):
    return command(*shlex.split(line), code=code, **more)


def result(line, code=0):
    return json.loads(typed(f"{line} --json", code).stdout)


def follow_hint(text, start):
    return typed(re.search(f"streamdiff ({start}[^`\\n]*)", text)[1]).stdout


@pytest.mark.quick
def test_the_history_and_the_files_of_a_name(host, home):
    for channel, files in [("stable", {"index": b"one"}), ("canary", {"index": b"two", "new": b""})]:
        command("publish", write_tree(home / "public", files), f"site:{channel}")
    assert typed("version diff site stable v2").stdout == "changed  index\nadded    new\n"
    assert [result(f"ls --in {name}")["count"] for name in ("site", "site:canary", "site --at v2")] == [1, 2, 2]
    assert typed("get index --in site").stdout == "one"
    assert "canary" in follow_hint(typed("ls --in site:canry", 1).stderr, "version log")
    assert result("version moves canary --in site")["version"] == 2
    assert "removed the tag canary from site" in typed("version untag site canary").stdout
    typed("deploy site web --once")
    assert "moved tag stable" in follow_hint(typed("rollout status --in site").stderr, "version tag")
    assert result("version keep site 3")["keep"] == 3
    # Without a NAME, the operands keep their meaning.
    assert "no tag site" in typed("version diff site v1 --keyspace site --login", 1).stderr
    assert result("version keep 4 --keyspace site --login")["keep"] == 4


def test_verify_agrees_with_what_publish_has_shipped(host, home):
    def differences(words):
        return {each["key"]: each["how"] for each in result(f"verify {words}", None)["keys"]}

    files = {"index": b"one", ".git/HEAD": b"ref", "today.log": b"", ".streamdiffignore": b"*.log\n"}
    public = write_tree(home / "public", files)
    for line in ("publish public site", "verify public site"):
        typed(line, STREAMDIFF_CACHE_DIR=public / "cache")
    typed("deploy site web --once --shared uploads")
    typed("verify web/current site --token-file -", stdin=host.operator)
    write_tree(home / "web/current", {"planted.log": b""})
    assert differences("web/current site") == {"planted.log": "extra"}

    write_tree(public, {".streamdiffignore": b"*.log\n/index\n/cache\n"})
    assert differences("public site") == {".streamdiffignore": "differs", "index": "missing"}
    typed("publish public site:canary --delete-anyway")
    typed("verify public site:canary")
    typed("verify public site", 3)

    for line in ("publish public/index model", "verify public/index model"):
        typed(line)


def test_the_hints_about_machines_need_only_the_name(host, home):
    def state():
        return [each["state"] for each in result("rollout status --in site:stable")["machines"]]

    command("publish", write_tree(home / "public", {"index": b"one"}), "site")
    check = 'grep -q one "$STREAMDIFF_TREE/index" || test -e "$XDG_CONFIG_HOME/ready"'
    with BackgroundCommand(home, "deploy", "site", "web", "--check", check):
        typed("rollout wait stable --count 1 --in site")
        write_tree(home / "public", {"index": b"two"})
        said = typed("publish public site", 1).stderr
        assert "To try again: streamdiff rollout retry --in site:stable\n" in said
        assert "asked 1 machine" in follow_hint(typed("status site:stable").stdout, "rollout retry")
        wait_until(lambda: state() == ["failed"], 60, "the second failure")
        (home / "config/ready").touch()
        assert "asked 1 machine" in follow_hint(said, "rollout retry")
        typed("rollout wait v2 --count 1 --in site:stable")
        [machine] = result("rollout status --in site")["machines"]
    assert result(f"rollout forget {machine['name']} --in site")["forgotten"] == 1


def test_mistakes_with_a_name_are_refused_before_any_connection(home):
    write_tree(home / "config/streamdiff", {"config": b"[cdn]\nrepo = /releases\n"})
    for line, answer in [
        ("version keep site", "`version keep site 5`"),
        ("version untag site:stable canary", "leave out the channel"),
        ("version diff site v1 v2 --keyspace site", "either NAME or --keyspace"),
        ("rollout forget --silent --in site:canary", "does not select by channel"),
        ("rollout retry --in site:canary --channel stable", "either NAME:CHANNEL or --channel"),
        ("verify . site:canary --at v1", "either NAME:CHANNEL or --at"),
        ("verify - site", "a directory or a file"),
        ("verify - --token-file -", "standard input"),
        ("version log site --remote cdn", "/releases/site to `streamdiff repo log`"),
        ("rollout retry --in site --remote cdn", "send no reports"),
        ("verify . site --repo /releases", "needs a server"),
        ("pull web --repo /releases --at @latest", "no snapshots"),
    ]:
        assert answer in typed(line, 64).stderr, line


def test_a_command_that_finds_no_local_server_names_the_login(home):
    isolated = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if subprocess.run([*isolated, "true"]).returncode:
        pytest.skip("needs a network namespace")
    write_tree(home / "config/streamdiff", {"token": b"never read"})
    for line in ("ls", "pull web --at 5", "status --wait --timeout 1s", "compact", "verify --deep"):
        done = subprocess.run([*isolated, BINARY, *line.split()], capture_output=True, text=True, timeout=120)
        assert done.returncode == 4 and "pass --login" in done.stdout + done.stderr, line
    for line in ("get key", "rollback site"):
        words = [*isolated, BINARY, *line.split(), "--server", "127.0.0.1:7401"]
        done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120)
        assert done.returncode == 4 and "pass --login" in done.stderr, line


def test_no_message_speaks_of_a_keyspace_that_nobody_has_named(server, home):
    at = f"--server {server.address}"
    assert "`put` creates one" in typed(f"get key {at}", 1).stderr
    typed(f"publish {write_tree(home / 'public', {'index': b'one'})} site {at}")
    typed(f"snapshot create {at}")
    lines = ["get key", "put key new --if-value old", "scan", "ls", "pull web", "pull web --follow", "verify public"]
    lines += ["pull web --at @latest", "snapshot rollback @latest", "version moves stable", "rollout status"]
    for line in [*(f"{each} {at}" for each in lines), f"mirror --from {server.address} --to {server.address}"]:
        said = typed(line, None).stderr
        assert "names no keyspace" in said and "default" not in said, line
    assert "site" in follow_hint(typed(f"get key {at}", 1).stderr, "ls --keyspaces")
    typed(f"put key value {at}")
    said = typed(f"version moves stable {at}", 5).stderr
    assert "--in NAME" in said and "default" not in said and "--atomic" not in said


@pytest.mark.parametrize("name", ["--in site", "--keyspace site --login"])
def test_the_advice_of_a_server_works_as_printed(host, home, name):
    for text in (b"one", b"two"):
        command("publish", write_tree(home / "public", {"index": text}), "site")
    typed(f"version tag v1 launch {name}")
    refusal = typed(f"version tag v2 launch {name}", 5).stderr
    assert "moved tag launch" in follow_hint(refusal.replace("VERSION", "v2"), "version tag")
    assert "v2" in follow_hint(typed(f"get index --at v9 {name}", 1).stderr, "version log")


def test_latest_names_the_newest_snapshot(server, home, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    assert "`streamdiff snapshot create`" in typed("pull - --at @latest", 1).stderr
    indices = []
    for value in ("old", "new"):
        command("put", "key", value)
        indices.append(result("snapshot create")["index"])
    command("put", "key", "later")
    pulled = typed("pull - --at @latest")
    assert '"new"' in pulled.stdout and f"@latest is snapshot {indices[1]} " in pulled.stderr
    assert result("snapshot export backup.sdx --at @latest")["index"] == indices[1]
    assert result("snapshot delete @latest")["index"] == indices[1]
    typed("snapshot rollback @latest")
    assert typed("get key").stdout == "old"
