"""What `publish`, `promote` and `rollback` do with `.streamdiffdeploy`. DeployFileRuleTests has the decisions."""

import json
import shlex

import grpc
import pytest

from batch_fleet import BatchFleet, batches
from initialized_server import command
from lock_step import LockStep, run_in_lock_step
from streamdiff_tools import wait_until
from test_rollout import reporter
from verb_fleet import ask, stable

FILE = ".streamdiffdeploy"


@pytest.fixture
def fleet(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with BatchFleet(tmp_path) as running:
        running.publish("one")
        yield running


@pytest.fixture
def repo(tmp_path):
    command("repo", "keygen", tmp_path / "sign.key")
    return ("--repo", tmp_path / "bucket", "--sign-key", tmp_path / "sign.key")


def pace(done):
    """The size and the bake of a command's batches."""
    found = json.loads(done.stdout)["batches"]
    return found and (found["size"], found["bake_seconds"])


def add_obeying(fleet, *names):
    for name in names:
        fleet.start("deploy", "site", fleet.work / name, "--name", name, "--allow=deploy-file")
    wait_until(lambda: fleet.states() == dict.fromkeys(names, "current"), 90, "the machines", pause=0.2)


def write_migration(fleet, script, *lines):
    """Each machine appends its steps to the file `steps`."""
    start = f"cd {fleet.work}; name=${{STREAMDIFF_TREE#{fleet.work}/}}; name=${{name%%/*}};"
    settings = [
        f"migrate = {start} echo migrate $name >> steps; {script}",
        f"exec = {start} echo exec $name >> steps; ! grep -q bad $STREAMDIFF_TREE/index.html",
    ]
    (fleet.site / FILE).write_text("\n".join([*settings, *lines]))


def steps(fleet):
    return [line.split() for line in (fleet.work / "steps").read_text().splitlines()]


@pytest.mark.parametrize(("name", "text"), [(FILE, "batch = 1\nbacth = 2\n"), (".streamdiffholds", "# a\nkeep /db\n")])
def test_an_invalid_file_is_refused_with_its_line(fleet, repo, name, text):
    (fleet.site / name).write_text(text)
    for flags in ((), ("--dry-run",), repo):
        assert f"{name}, line 2: " in fleet.publish("two", *flags, code=5).stderr
    (fleet.site / name).unlink()
    (fleet.site / name).symlink_to("style.css")
    assert "must be a regular file" in fleet.publish("two", code=5).stderr
    assert len(ask("version", "log")["versions"]) == 1 and not (fleet.work / "bucket").exists()


@pytest.mark.parametrize("is_repository", [False, True])
def test_the_file_travels_and_only_an_empty_one_removes_it(fleet, repo, is_repository):
    flags = repo if is_repository else ()
    (fleet.site / ".streamdiffignore").write_text(".*\n")
    (fleet.site / FILE).write_bytes(b"\xef\xbb\xbfbatch = 1\r\nbake = 1s\r\n")
    fleet.publish("two", "--exclude=.stream*", *flags)
    (fleet.site / FILE).unlink()
    for more in ((), ("--dry-run",)):
        assert "or publish an empty one" in fleet.publish("three", *flags, *more, code=5).stderr
    assert "or publish an empty one" in fleet.publish("three", *flags, to="site:new", code=5).stderr
    (fleet.site / FILE).write_text("")
    fleet.publish("three", *flags)
    (fleet.site / FILE).unlink()
    fleet.publish("four", *flags)


@pytest.mark.parametrize("is_repository", [False, True])
def test_publish_warns_of_an_ended_sharing_and_a_removed_restart(fleet, repo, is_repository):
    flags = repo if is_repository else ()
    (fleet.site / FILE).write_text("shared = uploads/\nshared = shop.db\nexec = true\n")
    fleet.publish("two", *flags)
    (fleet.site / FILE).write_text("shared = uploads\nshared = shop.db\nexec = :\n")
    assert "unlike" not in fleet.publish("three", *flags).stderr
    (fleet.site / FILE).write_text("shared = shop.db\n")
    for more in (("--dry-run",), ()):
        warnings = fleet.publish("four", *flags, *more).stderr
        assert "does not share uploads: " in warnings and "has no `exec`" in warnings


def test_publish_takes_its_pace_from_the_file_unless_a_flag_says_otherwise(fleet):
    fleet.add("a", "b")
    (fleet.site / FILE).write_text("batch = 50%\nbake = 200ms\n")
    assert pace(fleet.publish("two", "--json", "--max-failures=1")) == ("50%", 0.2)
    assert pace(fleet.publish("three", "--json", "--batch=2")) == ("2", 0.2)
    assert pace(fleet.publish("four", "--json", "--batch=all")) is None
    undo = shlex.split(fleet.publish("five").stdout.split("Undo: streamdiff ")[1])
    assert pace(command(*undo, "--json")) == ("50%", 0) and fleet.live("a") == fleet.live("b") == "four"


def test_promote_and_rollback_take_the_pace_of_their_target(fleet):
    def rollback(*flags):
        return pace(command("rollback", "site", "--json", *flags))

    fleet.publish("one", to="site:canary")
    fleet.add("bird", channel="canary")
    fleet.add("a", "b")
    (fleet.site / FILE).write_text("batch = 1\nbake = 200ms\n")
    fleet.publish("two", to="site:canary")
    assert pace(command("promote", "site", "--json")) == ("1", 0.2)
    (fleet.site / FILE).write_text("batch = 2\n")
    fleet.publish("three")
    assert rollback() == ("1", 0)
    assert rollback("--to=v1") == ("1", 0), "v1 has no file, so that of v2 applies"
    assert rollback("--to=v3", "--batch=all") is None
    # A version from `push` has lost the file.
    (fleet.site / FILE).unlink()
    command("push", fleet.site, "site", "--atomic")
    command("version", "tag", "v4", "canary", "--move", "--in=site")
    assert "or publish an empty one" in command("promote", "site", code=5).stderr
    command("version", "tag", "v4", "stable", "--move", "--in=site")
    assert rollback("--to=v3") == ("2", 0)


def test_the_default_pace_refuses_no_plain_pull_and_an_invalid_file_no_rollback(fleet):
    fleet.start("pull", "site", fleet.work / "copy", "--follow", "--name=copy")
    wait_until(lambda: fleet.states() == {"copy": "current"}, 90, "the copy", pause=0.2)
    (fleet.site / FILE).write_text("nonsense\n")
    command("push", fleet.site, "site", "--atomic")
    (fleet.site / FILE).write_text("batch = 1\n")
    assert "1 of 1 machine runs v3" in fleet.publish("three").stdout
    assert f"{FILE} of v2, line 1" in command("rollback", "site", "--to=v2").stderr and stable() == 2


def test_a_release_without_the_file_asks_for_none(fleet, server):
    """The newest version is on no channel, so no early answer could hide a question."""

    def trips(content):
        command("rollback", "site", "--to=v1", "--no-wait")
        (fleet.site / "index.html").write_text(content)
        with LockStep("publish", fleet.site, "site", "--no-wait", "--dry-run", server=server) as job:
            return job.run()

    fleet.publish("two", "--exclude=*.log")
    rollback = run_in_lock_step("rollback", "site", "--no-wait", server=server).round_trips
    without = trips("three")
    (fleet.site / FILE).write_text("")
    fleet.publish("four")
    (fleet.site / FILE).unlink()
    assert run_in_lock_step("rollback", "site", "--no-wait", server=server).round_trips > rollback
    assert trips("five") > without


@pytest.mark.parametrize("flags", [[], ["--batch=all"], ["--batch=3", "--no-wait"]])
def test_machines_migrate_one_at_a_time(fleet, flags):
    add_obeying(fleet, "a", "b", "c")
    write_migration(fleet, "true", "batch = 100%")
    assert ("one machine switches at a time" in fleet.publish("two", *flags).stderr) == bool(flags)
    wait_until(lambda: stable() == 2, 90, "the end of the release", pause=0.2)
    order = [name for step, name in steps(fleet) if step == "migrate"]
    assert sorted(order) == ["a", "b", "c"]
    assert steps(fleet) == [[step, name] for name in order for step in ("migrate", "exec")]


def test_a_rollback_to_a_later_version_migrates_one_machine_at_a_time(fleet):
    add_obeying(fleet, "a", "b")
    write_migration(fleet, "true")
    fleet.publish("two", to="site:canary")
    assert pace(command("rollback", "site", "--to=v2", "--json")) == ("1", 0)
    assert [step for step, _ in steps(fleet)] == ["migrate", "exec"] * 2
    assert pace(command("rollback", "site", "--to=v1", "--json")) is None


def test_a_failed_migration_ends_the_release_before_any_switch(fleet):
    add_obeying(fleet, "a", "b", "c")
    write_migration(fleet, "echo duplicate column >&2; false")
    said = fleet.publish("two", "--max-failures=2", code=1).stderr
    assert "  | duplicate column" in said and "stays migrated" not in said
    assert len({name for _, name in steps(fleet)}) == 1 and {step for step, _ in steps(fleet)} == {"migrate"}
    assert [fleet.live(name) for name in "abc"] == ["one"] * 3
    assert (stable(), batches()["halt"]["cause"]) == (1, "not_ready")
    command("health", "site")


def test_a_failure_or_a_rollback_says_that_the_database_stays_migrated(fleet):
    add_obeying(fleet, "a", "b")
    write_migration(fleet, "true")
    failed = fleet.publish("bad", "--json", code=1)
    assert "the database stays migrated" in failed.stderr and json.loads(failed.stdout)["lasting_migration"] == 2
    assert "stays migrated" not in fleet.publish("three").stderr
    assert "nothing undoes the migration of v3" in command("rollback", "site").stderr


def test_commands_are_refused_while_a_former_machine_would_ignore_them(fleet, server, all_stubs):
    with grpc.insecure_channel(server.address) as channel:
        # A machine of 0.10.0 sets neither `deploy_file` nor, without --exec, `executed`.
        fields = {"follows": True, "interval_ms": 600_000, "running": {"version": 1}, "turn": {"place": 1}}
        reporter(channel)("old", "site", channel="stable", **fields).result()
    (fleet.site / FILE).write_text("shared = uploads/\n")
    fleet.publish("two", "--no-wait")
    (fleet.site / FILE).write_text("exec = true\n")
    for flags in ((), ("--dry-run",)):
        assert "old. Upgrade them, or add --allow old-machines" in fleet.publish("three", *flags, code=5).stderr
    fleet.publish("three", to="site:canary")
    fleet.add("bird", channel="canary")
    assert "--allow old-machines" in command("promote", "site", code=5).stderr and stable() == 2
    command("promote", "site", "--allow=old-machines", "--no-wait")
    fleet.publish("four", "--allow=old-machines", "--no-wait")
    assert stable() == 4


def test_a_rollback_of_keys_suggests_no_command_for_files(fleet):
    def push(value):
        command("push", "-", "keys", "--atomic", stdin=json.dumps({"key": "a", "value": value}))

    command("put", "a", "0", "--keyspace=plain")
    said = command("rollback", "plain", code=5).stderr
    assert "push --atomic" in said and "publish" not in said
    for number in (1, 2):
        push(str(number))
        command("version", "tag", f"v{number}", "stable", "--move", "--in=keys")
    assert command("rollback", "keys").stdout == "rolled keys back from v2 to v1 on stable\n"
