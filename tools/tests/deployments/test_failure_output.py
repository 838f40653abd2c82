"""Who sees the output of a machine's failed command. FailedCommandTests has the limits."""

import json

import pytest

from batch_fleet import BatchFleet, batches
from initialized_server import InitializedServer, command
from monitoring import HTTP_FLAGS, fetch
from replica_group import Group
from streamdiff_tools import wait_until
from verb_fleet import ask

SECRET = "hunter2"


def failing(cause):
    """A check that prints 31 lines for a bad version. Its own text does not have the secret."""
    script = f"seq 30; printf '\\033[2J{cause} %s%s\\n' hunter 2 >&2; exit 1"
    return f'--check=grep -q bad "$STREAMDIFF_TREE/index.html" || exit 0; {script}'


@pytest.fixture
def fleet(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with BatchFleet(tmp_path) as running:
        running.publish("one")
        yield running


def test_each_distinct_failure_is_shown_once(fleet):
    fleet.add("a", "b", flags=(failing("no table"),))
    fleet.add("c", flags=(failing("no space"),))
    said = fleet.publish("bad", code=1).stderr
    assert SECRET in said and "\x1b" not in said
    wait_until(lambda: set(fleet.states().values()) == {"failed"}, 90, "all failures", pause=0.2)
    for text in (command("status", "site").stdout, command("rollout", "status", "--in=site").stdout):
        assert "Last output of the check of v2 on a, b:\n  | 12\n" in text and "\x1b" not in text
        assert [text.count(f"{cause} {SECRET}\n") for cause in ("no table", "no space")] == [1, 1]
    for result in (command("status", "site", "--json"), fleet.publish("bad", "--json", code=1)):
        failures = json.loads(result.stdout)["failed_commands"]
        assert [(each["stage"], each["machines"]) for each in failures] == [("check", ["a", "b"]), ("check", ["c"])]
        assert len(failures[0]["output"].splitlines()) == 20
    assert SECRET not in fleet.publish("two").stderr + command("status", "site").stdout


def test_the_output_outlasts_a_failed_batch_on_any_member_and_reaches_no_file_hook_or_page(tmp_path, monkeypatch):
    hook = tmp_path / "events"
    group = Group(tmp_path, arguments=[*HTTP_FLAGS, "--hook-event", f"cat >> {hook}"])
    with group, BatchFleet(tmp_path) as fleet:
        monkeypatch.setenv("STREAMDIFF_SERVER", group.address)
        group.leader()
        fleet.publish("one")
        fleet.add("a", "b", flags=(failing("no table"),))
        assert fleet.publish("bad", "--batch=1", code=1).stderr.count(SECRET) == 1
        assert batches()["phase"] == "dropped"
        command("health", "site")
        for member in group.replicas:
            assert SECRET in command("status", "site", "--server", member.address).stdout
            assert SECRET not in fetch(member, "/api/rollout").text + fetch(member, "/metrics").text
        wait_until(lambda: hook.exists() and '"drop"' in hook.read_text(), 60, "the event")

        fleet.publish("bad again", code=1)
        wait_until(lambda: '"attention"' in hook.read_text(), 60, "the verdict")
        for member in group.replicas:
            member.stop()
        saved = [path for member in group.replicas for path in member.data_dir.glob("rollout-*")]
        assert saved and not any(SECRET.encode() in path.read_bytes() for path in [hook, *saved])
        assert not any(SECRET in member.log_text() for member in group.replicas)


def test_only_those_who_may_publish_get_any_output(tmp_path, monkeypatch):
    with InitializedServer(tmp_path) as server, BatchFleet(tmp_path) as fleet:
        monkeypatch.setenv("STREAMDIFF_TOKEN", server.operator)
        fleet.publish("one")
        machine, publisher = (server.invite("site", *flags)["token"] for flags in ((), ("--publish",)))
        (tmp_path / "token").write_text(machine)
        health = f"--health=test ! -e {tmp_path}/sick || {{ printf 'refused %s%s\\n' hunter 2 >&2; false; }}"
        fleet.start("deploy", "site", tmp_path / "a", "--token-file", tmp_path / "token", failing("no table"), health)
        wait_until(lambda: list(fleet.states().values()) == ["current"], 90, "the machine", pause=0.2)
        fleet.publish("bad", code=1)
        (tmp_path / "sick").touch()
        wait_until(lambda: ask("rollout", "status")["machines"][0]["failing_check"], 90, "the check", pause=0.2)
        for words in (["status", "site"], ["status", "site", "--json"], ["rollout", "status", "--in=site"]):
            text = command(*words, STREAMDIFF_TOKEN=publisher).stdout
            assert f"no table {SECRET}" in text and f"refused {SECRET}" in text
            assert SECRET not in command(*words, STREAMDIFF_TOKEN=machine).stdout
        assert SECRET not in command("health", "site", code=1, STREAMDIFF_TOKEN=machine).stdout
