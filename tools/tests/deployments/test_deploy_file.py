"""What a machine does with the `.streamdiffdeploy` of a version."""

import contextlib
import os
import signal
import sqlite3
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from deployed_machine import Machine, release
from idle_costs import change_times
from local_files import write_tree
from streamdiff_tools import Server, run, run_json, wait_until

ALLOW = "--allow=deploy-file"


class Site(Machine):
    """Has no commands of its own. Those of `logging` write to `log`."""

    def commands(self):
        return []

    def logging(self, *names, mark=""):
        log = self.work / "log"
        return [f"{name} = echo {name}{mark}-$(cat app/number) >> {log}; test ! -e app/fail-{name}" for name in names]

    def ship(self, number, lines, files=None):
        files = release(number) | {"app/number": b"%d" % number} | (files or {})
        if lines is not None:
            files[".streamdiffdeploy"] = "\n".join(lines).encode()
        return self.publish(files)["version"]

    def once(self, *flags, code=0):
        return run(
            "deploy", self.keyspace, self.dest, "--once", *self.source, *flags, server=self.server, codes=(code,)
        )

    def take_log(self):
        log = self.work / "log"
        words = log.read_text().split() if log.exists() else []
        log.unlink(missing_ok=True)
        return words

    def number(self):
        return int((self.current / "app/number").read_text())


@pytest.fixture
def site(server, tmp_path):
    with Site(tmp_path, server) as machine:
        yield machine


@pytest.fixture(params=["server", "repository"])
def any_site(request, server, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with Site(tmp_path, server if request.param == "server" else None) as machine:
        yield machine


@pytest.mark.parametrize("selection", [[], ["--path=app"], ["--exclude=.*"]], ids=str)
def test_a_machine_runs_the_commands_of_the_file_only_with_consent(any_site, selection):
    site = any_site
    lines = [*site.logging("check", "migrate", "exec", "health"), "shared = app/uploads"]
    site.ship(1, lines)
    assert "--allow deploy-file" in site.once(*selection, code=1).stderr and not site.current.exists()
    site.once(ALLOW, "--dry-run", *selection)
    assert site.take_log() == []
    site.once(ALLOW, *selection)
    assert site.take_log() == ["check-1", "migrate-1", "exec-1", "health-1"]
    assert (site.current / "app/uploads").resolve() == site.dest / "shared/app/uploads"
    site.once(ALLOW, *selection)
    assert site.take_log() == []

    site.ship(2, lines)
    site.once(ALLOW, f"--exec=echo own >> {site.work}/log", *selection)
    assert site.take_log() == ["check-2", "migrate-2", "own", "health-2"]
    site.move(1)
    site.once(ALLOW, *selection)
    assert site.take_log() == ["check-1", "exec-1", "health-1"]


def test_a_machine_of_a_mirror_obeys_the_file(site, tmp_path):
    site.ship(1, site.logging("migrate", "exec"))
    with Server(tmp_path / "mirror") as mirror:
        route = ["--from", site.server.address, "--to", mirror.address, "--keyspace", site.keyspace]
        run("mirror", *route, "--atomic", "--at", "stable")
        run("deploy", site.keyspace, site.dest, "--once", ALLOW, server=mirror)
    assert site.take_log() == ["migrate-1", "exec-1"]


def test_a_keyspace_without_versions_has_a_deploy_file_too(site, tmp_path):
    for mark in "AB":
        lines = "\n".join([*site.logging("exec", mark=mark), "shared = data"]).encode()
        files = {"app/number": b"1", "data/.keep": b"", ".streamdiffdeploy": lines}
        run("push", write_tree(tmp_path / "plain", files), server=site.server)
        site.once(ALLOW, "--or-newest")
        assert site.take_log() == [f"exec{mark}-1"] and (site.current / "data").is_symlink()


def test_without_consent_the_paths_have_no_effect(site):
    site.ship(1, [])
    site.once()
    write_tree(site.current, {"uploads/a": b"a", "tmp/b": b"b"})
    site.ship(2, ["shared = uploads", "disposable = tmp/"])
    site.once()
    site.ship(3, ["shared = uploads", "disposable = tmp/", *site.logging("check")])
    site.once("--exec=true")
    assert site.number() == 3 and site.take_log() == [] and not (site.dest / "shared").exists()
    assert (site.current / "uploads/a").exists() and (site.current / "tmp/b").exists()


def test_each_way_back_has_a_restart(site):
    site.ship(1, None)
    site.once(ALLOW)
    site.ship(2, site.logging("exec", mark="A"), {"app/fail-exec": b""})
    site.once(ALLOW, code=1)
    assert site.take_log() == ["execA-2", "execA-1"] and site.number() == 1
    site.ship(3, site.logging("exec", mark="B"))
    site.once(ALLOW)
    site.ship(4, site.logging("exec", mark="C"), {"app/fail-exec": b""})
    site.once(ALLOW, code=1)
    assert site.take_log() == ["execB-3", "execC-4", "execB-3"]
    site.move(1)
    site.once(ALLOW)
    assert site.take_log() == ["execB-1"]
    site.ship(5, [])
    site.once(ALLOW)
    assert site.take_log() == [] and site.number() == 5


def test_a_machine_that_has_just_got_its_consent_can_switch_back(site):
    site.ship(1, None)
    site.once()
    site.ship(2, site.logging("exec"), {"app/fail-exec": b""})
    site.once(code=1)
    site.once(ALLOW, code=1)
    assert site.take_log() == ["exec-2", "exec-1"] and site.number() == 1


def test_a_rollback_without_consent_does_not_skip_the_restart(site):
    site.ship(1, None)
    site.ship(2, site.logging("exec"))
    site.once(ALLOW)
    site.move(1)
    assert "--allow deploy-file" in site.once(code=1).stderr and site.number() == 2


def test_a_restarted_machine_runs_the_saved_file_and_not_that_of_its_tree(site):
    site.flags = [ALLOW]
    site.ship(1, site.logging("exec", "health"))
    site.sync()
    site.result(1)
    site.kill()
    (site.current / ".streamdiffdeploy").unlink()
    (site.current / ".streamdiffdeploy").write_text("\n".join(site.logging("exec", "health", mark="Edited")))
    site.take_log()
    site.sync()
    site.result(1)
    site.wait((site.work / "log").exists, "a health check")
    site.kill()
    assert set(site.take_log()) == {"health-1"}


@pytest.mark.parametrize("line", ["shared = ../outside", "restart = now"])
def test_an_invalid_file_fails_its_version(site, line):
    site.ship(1, [])
    site.once(ALLOW)
    site.ship(2, ["# settings", line])
    assert ".streamdiffdeploy is invalid: line 2" in site.once(ALLOW, code=1).stderr and site.number() == 1


def test_a_link_of_the_version_leads_no_shared_path_outside(site, tmp_path):
    outside = write_tree(tmp_path / "outside", {"data/a": b"a"})
    source = write_tree(tmp_path / "linked", {"app/number": b"1"})
    (source / "var").symlink_to(outside)
    site.publish_from(source)
    site.once(ALLOW)
    write_tree(source, {".streamdiffdeploy": b"shared = var/data"})
    site.publish_from(source)
    site.once(ALLOW, code=5)
    assert not (outside / "data").is_symlink() and os.listdir(outside) == ["data"]


def test_a_path_moves_when_it_becomes_shared_and_stays_when_that_ends(any_site):
    site = any_site
    site.ship(1, [])
    site.once(ALLOW)
    write_tree(site.current, {"uploads/a": b"a", "app/local.conf": b"conf"})
    sharing = ["shared = uploads", "shared = app/local.conf"]
    site.ship(2, [*sharing, "check = false"])
    site.once(ALLOW, code=1)
    assert (site.dest / "shared/uploads/a").samefile(site.current / "uploads/a")
    site.ship(3, sharing)
    site.once(ALLOW)
    for version in (1, 3):
        site.move(version)
        site.once(ALLOW)
        assert site.number() == version and (site.current / "app/local.conf").read_bytes() == b"conf"
        assert (site.dest / "shared/uploads/a").samefile(site.current / "uploads/a")

    site.ship(4, sharing[1:], {"uploads/b": b"b"})
    site.once(ALLOW)
    assert os.listdir(site.current / "uploads") == ["b"] and os.listdir(site.dest / "shared/uploads") == ["a"]
    site.ship(5, sharing, {"uploads/b": b"b"})
    assert "Do not overwrite" in site.once(ALLOW, code=5).stderr and site.number() == 4


def test_a_failed_version_that_shares_a_path_does_not_restart_the_live_one(site):
    site.flags = [ALLOW]
    files = {"uploads/.gitkeep": b""}
    site.ship(1, site.logging("exec"), files)
    site.sync()
    site.result(1)
    site.ship(2, [*site.logging("exec"), "shared = uploads", "check = false"], files)
    site.says(" check failed")
    site.kill()
    site.move(1)
    site.sync()
    site.result(1)
    assert site.take_log() == ["exec-1"] and (site.current / "uploads").is_symlink()
    site.reports("current")


def test_a_version_that_would_hide_its_own_change_shares_nothing(site):
    site.ship(1, [], {"static/a.css": b"old"})
    site.once(ALLOW)
    site.ship(2, ["shared = static"], {"static/a.css": b"new"})
    assert "it changes static/a.css" in site.once(ALLOW, code=1).stderr
    site.ship(3, [], {"static/a.css": b"new"})
    site.once(ALLOW)
    assert (site.current / "static/a.css").read_bytes() == b"new"


def test_a_machine_says_how_to_end_the_sharing_of_a_failed_version(site):
    old, new = {"static/a.css": b"old"}, {"static/a.css": b"new"}
    site.ship(1, [], old)
    site.once(ALLOW)
    site.ship(2, ["shared = static", "check = false"], old)
    site.once(ALLOW, code=1)
    site.ship(3, [], new)
    assert "an earlier version has shared it" in site.once(ALLOW, code=1).stderr
    for number, lines, files in ((4, ["shared = static"], old), (5, [], new)):
        site.ship(number, lines, files)
        site.once(ALLOW)
    assert (site.current / "static/a.css").read_bytes() == b"new"


def test_a_rollback_keeps_a_path_that_was_shared_from_its_start(site):
    site.ship(1, [])
    site.once(ALLOW)
    site.ship(2, ["shared = uploads"])
    site.once(ALLOW)
    write_tree(site.current, {"uploads/a": b"a"})
    site.move(1)
    site.once(ALLOW)
    assert (site.current / "uploads/a").exists()
    site.ship(3, [])
    site.once()
    assert site.number() == 3 and (site.current / "uploads/a").exists()


@pytest.mark.parametrize("mode", ["delete", "wal"])
def test_a_database_moves_only_when_it_is_closed(site, mode):
    site.ship(1, [])
    site.once(ALLOW)
    with contextlib.closing(sqlite3.connect(site.current / "shop.db", isolation_level=None)) as database:
        database.executescript(f"pragma journal_mode={mode}; create table t(a); insert into t values(7)")
        site.ship(2, [])
        assert "'shared = shop.db'" in site.once(ALLOW, code=5).stderr
        site.ship(3, ["shared = shop.db"])
        assert "stop the application" in site.once(ALLOW, code=5).stderr
        assert not (site.current / "shop.db").is_symlink()
    site.once(ALLOW)
    with contextlib.closing(sqlite3.connect(site.dest / "shared/shop.db")) as database:
        assert database.execute("select a from t").fetchall() == [(7,)] and site.number() == 3


def test_a_rollback_ends_a_hold_although_the_held_version_has_shared_a_path(site):
    site.flags = [ALLOW]
    files = {"themes/a.css": b"a"}
    site.ship(1, [], files)
    site.sync()
    site.result(1)
    with contextlib.closing(sqlite3.connect(site.current / "shop.db", isolation_level=None)) as database:
        database.executescript("pragma journal_mode=wal; create table t(a)")
        site.ship(2, ["shared = themes", "shared = shop.db"], files)
        site.reports("failed", "held")
        site.kill()
        site.move(1)
        site.sync()
        site.result(1)
        site.reports("current")


def test_a_rollback_to_a_shared_path_reports_the_data_that_it_leaves(site):
    site.flags = [ALLOW]
    site.ship(1, ["shared = uploads"])
    site.sync()
    site.result(1)
    write_tree(site.current, {"uploads/early": b"early"})
    site.ship(2, [])
    site.result(2)
    write_tree(site.current, {"uploads/late": b"late"})
    site.move(1)
    site.wait(lambda: any(each["kind"] == "left_behind" for each in site.warnings()), "the warning")
    assert [each["paths"] for each in site.warnings() if each["kind"] == "left_behind"] == [["uploads"]]


def test_a_crashed_database_moves_with_its_log(site):
    site.ship(1, [])
    site.once(ALLOW)
    with contextlib.closing(sqlite3.connect(site.work / "shop.db", isolation_level=None)) as database:
        database.executescript("pragma journal_mode=wal; create table t(a); insert into t values(7)")
        write_tree(site.current, {path.name: path.read_bytes() for path in site.work.glob("shop.db*")})
    site.ship(2, ["shared = shop.db"])
    site.once(ALLOW)
    with contextlib.closing(sqlite3.connect(site.current / "shop.db")) as database:
        assert database.execute("select a from t").fetchall() == [(7,)]


def test_disposable_covers_no_database_and_no_excluded_file(site):
    site.ship(1, [])
    site.once(ALLOW, "--exclude=.env")
    files = {".env": b"secret", "stale.js": b"", "tmp/a": b"a", "index/CURRENT": b"1", "index/LOCK": b""}
    write_tree(site.current, files)
    with contextlib.closing(sqlite3.connect(site.current / "tmp/shop.db")) as database:
        database.execute("create table t(a)")
    site.ship(2, ["disposable = *"])
    assert "tmp/shop.db" in site.once(ALLOW, "--exclude=.env", code=5).stderr
    (site.current / "tmp/shop.db").unlink()
    site.once(ALLOW, "--exclude=.env")
    assert [name for name in files if (site.current / name).exists()] == [".env", "index/CURRENT", "index/LOCK"]


def test_a_held_machine_is_idle_until_its_files_change(site):
    site.flags = [ALLOW, "--interval=1s"]
    site.ship(1, [])
    site.sync()
    site.result(1)
    with contextlib.closing(sqlite3.connect(site.current / "shop.db")) as database:
        database.execute("create table t(a)")
    site.ship(2, site.logging("check"))
    site.says("no version has its SQLite database")

    def reports():
        return run_json("status", server=site.server)["counters"]["rollout_reports_received"]

    before, enough = change_times(site.dest), reports() + 6
    site.wait(lambda: reports() >= enough, "six reports")
    assert change_times(site.dest) == before and site.take_log() == []
    (site.current / "shop.db").unlink()
    site.result(2)


def test_a_follower_changes_its_paths_and_commands_with_each_version(any_site):
    """The tree is large enough for a spare copy."""
    site = any_site
    site.flags = [ALLOW]
    many = {f"lib/more/{index}": b"%d" % index for index in range(520)} | {"storage/views/.keep": b""}

    def deploy(number, *lines):
        site.ship(number, [*site.logging("exec", mark=number), *lines], many)
        site.sync()

    deploy(1)
    site.result(1)
    write_tree(site.current, {"storage/a": b"a"})
    deploy(2, "shared = storage")
    site.result(2)
    # This version ends the sharing, and does not become healthy.
    deploy(3, "health = false", "exec-timeout = 1s")
    site.says("switched back to v2")
    assert (site.current / "storage/a").samefile(site.dest / "shared/storage/a")
    deploy(4)
    site.result(4)
    assert os.listdir(site.current / "storage") == ["views"] and (site.dest / "shared/storage/a").exists()
    site.move(2)
    site.result(2)
    assert (site.current / "storage/a").samefile(site.dest / "shared/storage/a")
    assert site.take_log() == [f"exec{number}-{number}" for number in (1, 2, 3, 2, 4, 2)]


@pytest.mark.parametrize("stage", ["check", "migrate", "exec", "health"])
def test_the_report_has_the_last_lines_of_a_failed_command(site, stage):
    site.flags = [ALLOW]
    site.ship(1, [])
    site.sync()
    site.result(1)
    site.ship(2, [f"{stage} = seq -f line%g. 30000 >&2; false", "exec-timeout = 2s"])
    site.reports("failed", "exec" if stage == "health" else stage)
    site.wait(lambda: "line30000." in run("rollout", "status", server=site.server).stdout, "the output")
    shown = run("rollout", "status", server=site.server).stdout
    assert "line29981." in shown and "line29980." not in shown


def test_a_new_machine_falls_back_with_the_file_of_the_good_version(site, tmp_path):
    site.flags = [ALLOW]
    site.ship(1, [*site.logging("check", "migrate", "exec", mark="A"), "shared = data"])
    site.sync()
    site.result(1)
    site.ship(2, site.logging("exec", mark="B"), {"app/fail-exec": b""})
    site.says("switched back to v1")
    site.reports("failed", "exec")
    site.take_log()
    with BackgroundCommand(tmp_path, "deploy", site.keyspace, tmp_path / "new", ALLOW, server=site.server) as new:
        new.wait_until(lambda: (tmp_path / "log").exists() and "execA" in (tmp_path / "log").read_text(), "the restart")
    assert site.take_log() == ["execB-2", "checkA-1", "execA-1"] and (tmp_path / "new/current/data").is_symlink()


def test_a_service_that_inherits_the_output_outlives_deploy(site, tmp_path):
    service = f"until test -e {tmp_path}/go; do sleep 0.05; done; echo serving; touch {tmp_path}/alive"
    site.ship(1, [f"exec = ({service}) & echo $! > {tmp_path}/pid"])
    with BackgroundCommand(tmp_path, "deploy", site.keyspace, site.dest, "--once", ALLOW, server=site.server) as deploy:
        try:
            assert deploy.process.wait(90) == 0
            (tmp_path / "go").touch()
            wait_until(lambda: (tmp_path / "alive").exists() and "serving" in deploy.stderr.read_text(), 60, "output")
        finally:
            with contextlib.suppress(OSError):
                os.kill(int(Path(tmp_path, "pid").read_text()), signal.SIGKILL)
