"""The age of repository backups in the status and the metrics."""

import subprocess

import grpc
import pytest

from expiring_keys import HOUR_MS
from monitoring import HTTP_FLAGS, metrics
from stock_files import report_backup
from streamdiff_tools import BINARY, Server, observe, run, status, wait_until

pytestmark = pytest.mark.usefixtures("all_stubs")
NAME = "s3://bucket/prefix"


def backups(server):
    return {row["repository"]: row for row in status(server)["repository_backups"]}


def problems(server):
    return [alarm["problem"] for alarm in status(server)["alarms"]]


def test_reports_show_in_the_status_and_outlast_a_crash(tmp_path):
    with Server(tmp_path / "data", *HTTP_FLAGS) as server:
        run("put", "k", "v", server=server)
        applied = observe(server)["applied"]
        report_backup(server.address, NAME, index=applied, interval_ms=10_000)
        assert (backups(server)[NAME]["index"], problems(server)) == (applied, [])
        assert status(server)["applied"] == applied

        report_backup(server.address, NAME, index=applied, interval_ms=10_000, age_ms=HOUR_MS)
        server.kill()
        server.start()
        age = backups(server)[NAME]["age_seconds"]
        assert age >= 3600
        assert f"backup to {NAME} is overdue" in problems(server)[0]
        assert f"repository_backups  {NAME}   age " in run("status", server=server).stdout
        age_metric = f'repository_backup_age_seconds{{repository="{NAME}"}}'
        wait_until(lambda: metrics(server)[age_metric] > age, 60, "the age to grow", pause=0.1)

        report_backup(server.address, NAME, failure="access denied")
        assert problems(server) == [f"the last backup to {NAME} failed: access denied"]
        assert backups(server)[NAME]["age_seconds"] >= age
        failing_metric = f'repository_backup_failing{{repository="{NAME}"}}'
        wait_until(lambda: metrics(server)[failing_metric] == 1, 60, "the failure in the metrics")

        assert NAME not in run("status", "--forget-repository", NAME, server=server).stdout
        assert "no backup to" in run("status", "--forget-repository", NAME, server=server, codes=(1,)).stderr


def test_a_following_backup_reports_idle_rounds_and_its_age_grows_when_it_dies(server, tmp_path):
    def wait_for(condition, what):
        wait_until(lambda: any(map(condition, backups(server).values())), 60, what)

    run("put", "k", "v", server=server)
    repository = tmp_path / "repository"
    run("repo", "init", repository)
    applied = observe(server)["applied"]
    command = [BINARY, "repo", "backup", repository, "--all", "--follow", "--interval=1s", "--server", server.address]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as backup:
        try:
            wait_for(lambda row: row["index"] == applied, "the first report")
            # Only the report of an idle round can replace this one.
            report_backup(server.address, str(repository), index=applied, age_ms=HOUR_MS)
            wait_for(lambda row: row["age_seconds"] < 3600 and row["interval_seconds"] == 1, "an idle round")
        finally:
            backup.kill()
        assert backup.communicate()[0].count("backed up") == 1
    assert status(server)["applied"] == applied
    age = backups(server)[str(repository)]["age_seconds"]
    wait_for(lambda row: row["age_seconds"] > age, "the age to grow")


def test_members_learn_what_they_missed(group):
    leader = group.leader()
    absent, other = (member for member in group.replicas if member is not leader)

    def wait_for(member, names):
        wait_until(lambda: set(backups(member)) == names, 60, f"{names} on member {member.number}")

    report_backup(leader.address, "retired", index=1)
    wait_for(absent, {"retired"})
    absent.stop()
    run("status", "--forget-repository=retired", server=leader)
    report_backup(leader.address, NAME, index=1, age_ms=HOUR_MS)
    wait_for(other, {NAME})
    leader.kill()
    group.rejoin(absent)
    wait_for(absent, {NAME})
    assert backups(absent)[NAME]["age_seconds"] >= 3600
    assert set(backups(other)) == {NAME}


def test_names_and_their_number_are_limited(server):
    def refusal(name):
        with pytest.raises(grpc.RpcError) as raised:
            report_backup(server.address, name, index=1)
        return raised.value.details()

    assert "empty" in refusal("")
    assert "control character" in refusal("a\nb")
    assert "limit is 256" in refusal("x" * 257)
    for number in range(32):
        report_backup(server.address, f"{number:0256}", failure="x" * 256, age_ms=2**64 - 1)
    assert "--forget-repository" in refusal("another")
    server.kill()
    server.start()
    assert [row["age_seconds"] for row in backups(server).values()] == [None] * 32


def test_a_damaged_file_is_reported_and_not_believed(server):
    report_backup(server.address, NAME, index=1)
    server.stop()
    path = server.data_dir / "repository-backups"
    path.write_bytes(path.read_bytes().replace(b"bucket", b"basket"))
    server.start()
    assert backups(server) == {}
    assert "ages of repository backups are unknown" in server.log_text()
