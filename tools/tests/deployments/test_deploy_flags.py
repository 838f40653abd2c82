"""What `deploy` takes in place of the channel `stable`, and its flags for parts, archives and previews."""

import os
import stat
import subprocess

import pytest

from background_command import BackgroundCommand
from deployed_machine import release
from file_trees import read_tree
from local_files import write_tree
from streamdiff_tools import ROOT, Server, run, run_json

REMOVED_FROM_PULL = (
    "--atomic --keep --shared --disposable --check --exec --exec-timeout --exec-grace --rollback-on-failure "
    "--unattended --spread"
)


def files(number):
    return {"page": b"%d" % number, "docs/guide": b"guide %d" % number, "docs/build.log": b"log"}


class Site:
    def __init__(self, work, server):
        self.work, self.server, self.dest = work, server, work / "dest"

    def source(self, number):
        return write_tree(self.work / f"v{number}", files(number))

    def publish(self, number, channel="stable"):
        run("publish", self.source(number), f"site:{channel}", "--no-wait", server=self.server)

    def deploy(self, *flags, code=0):
        return run("deploy", "site", self.dest, *flags, server=self.server, codes=(code,))

    def follow(self, *flags):
        return BackgroundCommand(self.work, "deploy", "site", self.dest, "--json", *flags, server=self.server)

    def live(self):
        return read_tree((self.dest / "current").resolve())


@pytest.fixture
def site(tmp_path, server):
    return Site(tmp_path, server)


def await_version(machine, number):
    machine.wait_until(lambda: [each["version"] for each in machine.lines()[-1:]] == [number], f"v{number}")


def test_or_newest_is_not_offered_after_stable_was_removed(site):
    site.publish(1)
    run("version", "untag", "stable", "--in", "site", "--yes", server=site.server)
    said = site.deploy("--once", code=1).stderr
    assert "no channel stable" in said and "--or-newest" not in said


def test_a_bare_name_never_takes_a_canary(site):
    site.publish(1, "canary")
    assert "--or-newest" in site.deploy("--once", code=1).stderr
    with site.follow() as machine:
        machine.wait_until(lambda: "waiting for channel stable" in machine.stderr.read_text(), "the wait")
        site.publish(2, "canary")
        site.publish(3)
        await_version(machine, 3)
    assert {each["version"] for each in machine.lines()} == {3}


@pytest.mark.quick
def test_or_newest_ends_when_stable_appears(site, server):
    run("push", site.source(1), "site", server=server)
    assert "--or-newest" in site.deploy("--once", code=5).stderr
    site.deploy("--once", "--or-newest")
    assert site.live() == files(1)
    run("push", site.source(2), "site", "--atomic", server=server)
    with site.follow("--or-newest") as machine:
        await_version(machine, 2)
        site.publish(3)
        await_version(machine, 3)
        # The report names the channel once the machine has changed to it.
        run("rollout", "wait", "v3", "--channel=stable", "--count=1", "--keyspace=site", server=server)
        site.publish(4, "canary")
        site.publish(5)
        await_version(machine, 5)
    assert 4 not in [each["version"] for each in machine.lines()] and site.live() == files(5)


def test_at_names_a_version_or_a_snapshot_and_only_the_newest_is_followed(site, server):
    site.publish(1)
    site.publish(2)
    index = run_json("snapshot", "create", server=server)["index"]
    site.publish(3)
    site.publish(4, "canary")
    for at, number in (("v1", 1), (index, 2), ("v4", 4), ("@latest", 2)):
        site.deploy("--at", at)
        assert site.live() == files(number)
    assert "no version v9" in site.deploy("--at=v9", code=1).stderr and site.live() == files(2)
    with site.follow("--at=@newest") as machine:
        await_version(machine, 4)
        site.publish(5, "canary")
        await_version(machine, 5)


def test_a_backup_needs_no_server(site, server, tmp_path):
    site.publish(1)
    site.publish(2, "canary")
    run("snapshot", "export", tmp_path / "export", server=server)
    server.stop()
    for name, number in (("site", 1), ("site:canary", 2)):
        run("deploy", name, site.dest, "--backup", tmp_path / "export", timeout=90)
        assert site.live() == files(number)


def test_from_reads_the_repository_at_its_exact_address(tmp_path):
    site, repo = Site(tmp_path, None), tmp_path / "repo"
    run("repo", "init", repo)
    roots = [run_json("push", site.source(number), "site", "--repo", repo)["root"] for number in (1, 2)]
    assert "--or-newest" in site.deploy("--from", repo, "--once", code=1).stderr
    site.deploy("--from", repo, "--root", roots[1])
    assert site.live() == files(2)
    site.deploy("--from", repo, "--at=v1")
    assert site.live() == files(1)
    with site.follow("--from", repo, "--or-newest", "--interval=100ms") as machine:
        await_version(machine, 2)
        run("repo", "tag", repo, "v1", "stable")
        await_version(machine, 1)
    assert site.live() == files(1)


def test_a_dry_run_changes_nothing_and_verbose_names_each_change(site):
    site.dest = site.work / "srv/site"
    site.publish(1)
    assert "docs/guide" in site.deploy("--dry-run").stdout and not site.dest.parent.exists()
    assert "docs/guide" not in site.deploy("--once").stdout
    site.publish(2)
    planned = site.deploy("--dry-run", f"--exec=touch {site.work}/ran").stdout
    assert "docs/guide" in planned and "build.log" not in planned
    assert site.live() == files(1) and not (site.work / "ran").exists()
    assert "docs/guide" in site.deploy("--once", "--verbose").stdout and site.live() == files(2)


def test_a_path_and_a_file_of_patterns_select_a_part(site):
    patterns = write_tree(site.work, {"patterns": b"*.log\n"}) / "patterns"
    for number in (1, 2):
        site.publish(number)
        site.deploy("--once", "--path=docs", "--exclude-from", patterns)
        assert site.live() == {"docs/guide": b"guide %d" % number}


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to give a file to another user")
def test_only_archive_restores_owners_and_set_id_bits(site, server):
    source = site.source(1)
    os.chown(source / "page", 4242, 4242)
    (source / "page").chmod(0o4755)
    run("push", source, "site", "--archive", "--atomic", "--tag=stable", server=server)
    for name, flags, expected in (("plain", [], (0, 0o755)), ("archive", ["--archive"], (4242, 0o4755))):
        site.dest = site.work / name
        site.deploy("--once", *flags)
        status = (site.dest / "current/page").stat()
        assert (status.st_uid, stat.S_IMODE(status.st_mode)) == expected


def test_checksum_also_repairs_rewritten_bytecode(site, server):
    shipped = files(1) | {"__pycache__/m.pyc": bytes(20)}
    run("push", write_tree(site.work / "source", shipped), "site", "--atomic", "--tag=stable", server=server)
    site.deploy("--once")
    (site.dest / "current/__pycache__/m.pyc").write_bytes(b"rewritten")
    assert "now leads" not in site.deploy("--once").stdout
    assert "now leads" in site.deploy("--once", "--checksum").stdout and site.live() == shipped


def test_the_destination_of_a_former_atomic_pull_opens_as_it_is(tmp_path):
    """`pull --atomic` has recorded it. It has gone back from v3 to v2."""
    archive = ROOT / "Tests/Fixtures/deployment-1/data.tar.xz"
    subprocess.run(["tar", "--no-same-owner", "-xpf", archive, "-C", tmp_path], check=True)
    tree = (tmp_path / "dest/current").resolve()
    with Server(tmp_path / "data") as server:
        run("rollback", "default", "--to=v2", "--no-wait", server=server)
        result = run_json("deploy", "default", tmp_path / "dest", "--once", server=server)
    assert (result["version"], result["switched"], result["tree"]) == (2, False, str(tree))
    assert read_tree(tree) == release(2)


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("site:canary dest --or-newest", "--or-newest excludes"),
        ("site dest --or-newest --at v1", "--or-newest excludes"),
        ("site dest --at canary", "write NAME:CHANNEL, as in site:canary"),
        ("site dest --from repo --repo repo", "only one of"),
        ("site dest --from repo --backup export", "only one of"),
        (f"site dest --root {'0' * 64}", "--root needs --from"),
        (f"site dest --accept-disk {'1' * 32}", "--accept-disk needs"),
        ("site dest --at v1 --service", "--at and --service contradict"),
        ("site dest --backup export --service", "--backup and --service contradict"),
        ("site dest --dry-run --service", "--dry-run and --service contradict"),
        ("site dest --archive --service", "--archive needs root"),
        ("site dest --at v1 --interval 1s", "--interval has no effect with --at"),
        ("site dest --stop-on-mass-deletion --delete-anyway", "contradict"),
        ("site dest --remove --or-newest", "the whole service"),
    ],
)
def test_wrong_usage_gets_advice(words, advice, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert advice in run("deploy", *words.split(), codes=(64,), timeout=90).stderr
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("flag", REMOVED_FROM_PULL.split())
def test_pull_names_deploy_for_each_removed_flag(flag, tmp_path):
    assert "streamdiff deploy NAME DEST" in run("pull", tmp_path / "dest", flag, codes=(64,)).stderr
