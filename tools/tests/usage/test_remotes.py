"""Named remotes and the default keyspace."""

import pytest

from certificates import Authority
from streamdiff_tools import Server, run, run_json, status

NOBODY = "127.0.0.1:1"


@pytest.fixture
def config(tmp_path, monkeypatch):
    """The path of the configuration file, under a HOME of its own."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    path = tmp_path / ".config/streamdiff/config"
    path.parent.mkdir(parents=True)
    return path


def keyspaces(server):
    return {each["name"] for each in status(server)["keyspaces"] if each["entries"]}


@pytest.mark.quick
def test_flags_win_over_the_remote_and_the_remote_over_the_environment(server, config, monkeypatch):
    config.write_text(
        f"[full]\nserver = {server.address}\nkeyspace = remote\n[bare]\nserver = {server.address}\n"
        f"[gone]\nserver = {NOBODY}\nkeyspace = moved\n"
    )
    monkeypatch.setenv("STREAMDIFF_SERVER", NOBODY)
    monkeypatch.setenv("STREAMDIFF_KEYSPACE", "variable")
    for flags, keyspace in (
        (["--remote", "full", "--keyspace", "flag"], "flag"),
        (["--remote", "full"], "remote"),
        (["--remote", "bare"], "variable"),
        (["--remote", "gone", "--server", server.address], "moved"),
    ):
        run("put", "k", keyspace, *flags)
        assert run("get", "k", "--keyspace", keyspace, server=server).stdout == keyspace
    assert keyspaces(server) == {"flag", "remote", "variable", "moved"}

    for value in ("", "a b"):
        monkeypatch.setenv("STREAMDIFF_KEYSPACE", value)
        assert "STREAMDIFF_KEYSPACE" in run("put", "k", "v", server=server, codes=(64,)).stderr


def test_a_mirror_takes_each_end_and_its_tls_files_from_a_remote(tmp_path, server, config, monkeypatch):
    authority = Authority(config.parent / "certs")
    alice = authority.client("alice")
    lines = [
        f"[plain]\r\nserver = {server.address}\r\nkeyspace = users\r\n[secure]",
        f"ca = {alice.ca.relative_to(config.parent)}",
        f"cert = ~/{alice.certificate.relative_to(tmp_path)}",
        f'key = "{alice.key}"',
    ]
    monkeypatch.setenv("STREAMDIFF_TLS", "off")
    with Server(tmp_path / "secure", *authority.node().flags, "--tls", "required") as secure:
        config.write_text("\ufeff" + "\r\n".join([*lines, f"server = {secure.address}"]))
        run("put", "k", "v", "--remote", "plain")
        ends = ["--from-remote", "plain", "--to-remote", "secure"]
        assert "add --keyspace users" in run("mirror", *ends, codes=(64,)).stderr
        assert run_json("mirror", *ends, "--keyspace", "users")["entries_changed"] == 1
        for flags in ([], ["--tls-cert", alice.certificate, "--tls-key", alice.key]):
            assert run("get", "k", "--remote", "secure", "--keyspace", "users", *flags).stdout == "v"


@pytest.mark.parametrize("command", [["snapshot", "rollback", "1"], ["migrate", "cutover"], ["drop", "--yes"]])
def test_commands_that_replace_a_keyspace_take_no_default(config, monkeypatch, command):
    config.write_text(f"[prod]\nserver = {NOBODY}\nkeyspace = site\n")
    advice = "<keyspace>" if command[0] == "drop" else "add --keyspace site"
    assert advice in run(*command, "--remote", "prod", codes=(64,)).stderr
    monkeypatch.setenv("STREAMDIFF_KEYSPACE", "site")
    assert advice in run(*command, "--server", NOBODY, codes=(64,)).stderr
    assert "Default: that of --remote" not in " ".join(run(*command, "--help").stdout.split())


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[prod]\nserver = a\nkeyspce = b\n", "line 3: unknown setting"),
        ("[prod]\nserver = a\n\n[prod]\nserver = b\n", "line 4: [prod] is already defined in line 1"),
        ("[prod]\nserver = a\nserver = b\n", "line 3: server is already set in line 2"),
        ("server = a\n", "line 1: start with the name of a remote"),
        ("# prod\n[prod]\nkeyspace = b\n", "line 2: [prod] needs a line such as server ="),
        ("[prod]\nserver = a\ncert = c\n", "line 1: [prod] must set cert and key together"),
        ("[prod]\nserver = http://a:7400\n", "line 2: a server's address is not a URL: write a:7400"),
        ("[prod]\nserver = 'a'\n", "line 2: only a pair of straight double quotes"),
        ("[prod]\nserver = a\nca = $HOME/ca\n", "line 3: only ~/ is expanded"),
        ("[test]\nserver = a\n", "no remote 'prod'; it defines test"),
    ],
)
def test_a_mistake_in_the_file_is_named(config, text, message):
    config.write_text(text.replace("= a\n", f"= {NOBODY}\n"))
    said = run("status", "--remote", "prod", codes=(64,)).stderr
    assert str(config) in said and message in said


def test_only_a_command_that_names_a_remote_reads_the_file(tmp_path, server, config, monkeypatch):
    config.write_text("nonsense")
    run("status", server=server)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "other"))
    assert f"cannot read {tmp_path}/other/streamdiff/config" in run("status", "--remote", "a", codes=(64,)).stderr


def test_a_printed_command_names_the_remote_of_the_variable(server, config, tmp_path, monkeypatch):
    config.write_text(f"[prod]\nserver = {server.address}\n[other]\nserver = {NOBODY}\n")
    monkeypatch.setenv("STREAMDIFF_REMOTE", "prod")
    for content in ("one", "two"):
        (tmp_path / "page").write_text(content)
        said = run("publish", tmp_path / "page", "site").stdout
    monkeypatch.setenv("STREAMDIFF_REMOTE", "other")
    assert "from v2 to v1" in run(*said.split("Undo: streamdiff ")[1].split()).stdout
