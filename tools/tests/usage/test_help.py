"""What the program tells a person who asks for help, or who mistypes."""

import json
import re

import pytest

from man_pages import man_pages
from streamdiff_tools import BINARY, run


@pytest.fixture(scope="module")
def commands():
    described = json.loads(run("--experimental-dump-help").stdout)["command"]["subcommands"]
    return {each["commandName"]: each for each in described if each["commandName"] != "help"}


def flags(command):
    """Returns the long flags of a command: the controller's settings, and all others."""
    shown = [each for each in command["arguments"] if each["shouldDisplay"] and each["kind"] != "positional"]
    names = {"--" + each["preferredName"]["name"]: each.get("sectionTitle", "") for each in shown}
    settings = {name for name, title in names.items() if title.startswith("Adaptation")}
    return settings, set(names) - settings - {"--help", "--version"}


def mentioned(text):
    return set(re.findall(r"--[a-z-]+", text))


KEYSPACE_ENTRY = r"--keyspace <name> +The keyspace"
# For each command with a short help, one flag that it describes and does not merely name.
DESCRIBED = dict.fromkeys(["push", "pull", "mirror"], KEYSPACE_ENTRY) | {"serve": r"--data-dir <dir> +Directory of"}


@pytest.mark.parametrize("name", DESCRIBED)
def test_the_short_help_fits_a_screen_and_names_every_flag(commands, name):
    settings, others = flags(commands[name])
    short = run(name, "--help").stdout
    assert len(short.splitlines()) <= 60 and max(map(len, short.splitlines())) <= 80
    assert run("help", name).stdout == run(name, "-h").stdout == short
    assert len(settings) == 17 and not settings & mentioned(short)
    assert others | {"--help-hidden"} <= mentioned(short)
    assert re.search(rf"^  {DESCRIBED[name]}", short, re.MULTILINE)
    assert settings | others <= mentioned(run(name, "--help-hidden").stdout)


def test_the_short_help_describes_channels_and_tls():
    for name, own in [("push", {"--atomic", "--tag"}), ("pull", {"--at", "--follow"})]:
        described = set(re.findall(r"^  (--[a-z-]+)", run(name, "--help").stdout, re.MULTILINE))
        assert own | {"--tls-cert", "--tls-key", "--tls-ca"} <= described


def test_man_pages_and_completions_have_the_flags_that_the_short_help_omits(commands):
    everything = set().union(*flags(commands["push"]))
    assert everything <= mentioned(man_pages(BINARY, "1.0", "2026-01-01")["streamdiff-push"].replace("\\-", "-"))
    script = run("--generate-completion-script", "bash").stdout
    assert everything <= mentioned(script.split("_streamdiff_push()")[1].split("\n}\n")[0])


def test_the_overview_begins_with_shipping_a_version(commands):
    overview = run("--help").stdout
    assert overview.startswith("OVERVIEW: Ships versions")
    shown = re.findall(r"^  (?:sudo )?streamdiff (\w+) (.*)", overview, re.MULTILINE)
    assert [name for name, _ in shown[:6]] == ["publish", "deploy", "rollback", "init", "login", "invite"]
    for name, arguments in shown:
        assert mentioned(arguments) <= flags(commands[name])[1]
    assert not any("version" in commands[name]["abstract"] for name in ("snapshot", "push", "pull"))
    assert "\n  status " in overview.split("SHIPPING SUBCOMMANDS:")[1].split("\n\n")[0]


def test_commands_are_grouped_and_start_with_an_example(commands):
    overview = run("--help").stdout
    assert len(re.findall(r"^[A-Z ]+ SUBCOMMANDS:$", overview, re.MULTILINE)) >= 4
    assert "\nSUBCOMMANDS:" not in overview
    for name, command in commands.items():
        assert re.match(r"Examples?:\n  (sudo )?streamdiff ", command["discussion"]), name


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("psuh ./site", "push"),
        ("STATUS", "status"),
        ("help snapshots", "snapshot"),
        ("snapshot exprot", "snapshot export"),
        ("transfer", "transfer-leader"),
        ("rm key", "delete"),
        ("prune", "repo prune"),
        ("undo site", "rollback"),
        ("version rollback stable", "rollback"),
        ("release ./site", "publish"),
        ("frobnicate", None),
    ],
)
def test_a_mistyped_command_gets_a_suggestion(typed, meant):
    said = run(*typed.split(), codes=(64,)).stderr
    assert "is not a command" in said
    assert re.findall(r"Did you mean `streamdiff ([A-Za-z -]+)`\?", said) == ([meant] if meant else [])


@pytest.mark.parametrize(
    ("url", "advice"),
    [
        ("http://127.0.0.1:7400", "write 127.0.0.1:7400\n"),
        ("https://me:secret@localhost:7400/", "write localhost:7400, and turn TLS on with --tls-ca"),
    ],
)
def test_a_url_in_place_of_an_address_gets_advice(url, advice):
    said = run("status", "--server", url, codes=(64,)).stderr
    assert advice in said and "IPv6" not in said and "secret" not in said


def test_the_mistakes_of_a_first_deployment_get_advice(server, tmp_path):
    site, web = tmp_path / "site", tmp_path / "web"
    site.mkdir()
    (site / "index.html").write_text("Hello")
    run("push", site, "--atomic", "--keyspace=site", server=server)
    for command in (["pull", web], ["version", "log"], ["rollout", "status"]):
        assert "pass --keyspace" in run(*command, server=server, codes=(1,)).stderr
    deploy = ("deploy", "site", web, "--once")
    assert "--or-newest" in run(*deploy, server=server, codes=(1,)).stderr
    run(*deploy, "--or-newest", server=server)
    assert f"verify {web}/current" in run("verify", web, "--keyspace=site", server=server, codes=(3,)).stderr
    assert "invite --revoke LABEL" in run("revoke", codes=(64,)).stderr
