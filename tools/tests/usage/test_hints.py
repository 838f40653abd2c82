"""The hints and warnings for mistakes of everyday use."""

import os

import pytest

from background_command import BackgroundCommand
from local_files import write_tree
from shared_server import own_keyspace
from streamdiff_tools import run, run_json

server = own_keyspace


@pytest.fixture
def site(tmp_path, server, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return write_tree(tmp_path / "site", {"index.html": b"index", "logs/today": b"log", "v1/site.css": b"css"})


@pytest.fixture
def name(server):
    return os.environ["STREAMDIFF_KEYSPACE"]


@pytest.mark.parametrize(
    ("typed", "hint"),
    [
        ("push x --delete --no-delete", "contradict"),
        ("pull x --delete --no-delete", "contradict"),
        ("pull x --delete --replace", "--replace and --delete contradict"),
        ("pull x --atomic", "streamdiff deploy NAME DEST"),
        ("push x --tag stable --move", "streamdiff publish SOURCE NAME"),
        ("push x site more", "streamdiff push SOURCE NAME"),
        ("certs init x --valid-for 1y", "as in 365d"),
        ("push site example.com:7400", "--server example.com:7400"),
        ("pull site:canary", "streamdiff pull site:canary DEST"),
        ("pull [::1]:7400 site", "--server [::1]:7400"),
        ("--remote l ls", "Options follow the command"),
        ("--server=127.0.0.1:1 ls", "Options follow the command"),
        ("status --keyspace site", "status NAME"),
        ("put n -5", "then --,"),
        ("push x --dry-rum", "Did you mean '--dry-run'"),
    ],
)
def test_wrong_usage_gets_a_hint(server, typed, hint):
    said = run(*typed.split(), server=server, stdin="", codes=(64,)).stderr
    assert hint in said and "--delta" not in said and "\nUsage: streamdiff" in said


def test_a_dry_run_labels_the_present_root(server, site):
    root = run_json("push", site, server=server)["root"]
    (site / "empty").mkdir()
    assert f"\npresent root {root}\n" in run("push", site, "--dry-run", server=server).stdout
    assert run_json("push", site, "--dry-run", server=server)["root"] == root
    pushed = run("push", site, server=server).stdout
    assert "0 changed" in pushed and "\nroot " in pushed and root not in pushed


def test_an_excluded_file_is_removed_by_a_push_without_the_pattern(tmp_path, server, site):
    run("push", site, "--atomic", server=server)
    (site / "index.html").rename(tmp_path / "saved")
    assert run_json("push", site, "--exclude", "/index.html", server=server)["entries_deleted"] == 0
    assert run_json("push", site, server=server)["entries_deleted"] == 1
    (tmp_path / "saved").rename(site / "index.html")
    run("push", site, "--exclude", "/index.html", server=server)
    run("get", "index.html", server=server, codes=(1,))
    assert run("get", "index.html", "--at", "v1", server=server).stdout == "index"


def test_paths_that_users_guess(server, site):
    (site / "latest").symlink_to("v1")
    named = ["--keyspace", "site"]
    run("push", site, *named, server=server)
    assert "--keyspace site" in run("ls", "site", server=server, codes=(1,)).stderr
    assert "--keyspace" not in run("ls", "absent", *named, server=server, codes=(1,)).stderr
    for arguments in (["./index.html"], ["/index.html"], ["/index.html", "--proof"]):
        assert run("get", *arguments, *named, server=server).stdout == "index"
    assert "not patterns" in run("pull", site, "--path", "v1/*", *named, server=server, codes=(1,)).stderr
    assert "its target" in run("pull", site, "--path", "latest/site.css", *named, server=server, codes=(5,)).stderr


def test_a_version_on_no_channel_is_pointed_out(server, site, name):
    def push(content, *flags):
        (site / "index.html").write_text(content)
        return run("push", site, "--atomic", *flags, server=server).stderr

    assert push("1", "--tag=release-1") + push("2") + push("3") == ""
    run("version", "tag", "v3", "live", "--move", server=server)
    assert push("3") == ""
    run("deploy", f"{name}:live", "web", "--once", server=server)
    assert run("rollout", "status", server=server).stderr == ""
    for said in (push("4", "--tag=release-4"), push("4")):
        assert "v4 is on no channel" in said and "version tag v4 live --move" in said
    assert run_json("rollout", "status", server=server)["version_without_channel"] == 4
    suggested = run("rollout", "status", server=server).stderr.split("`")[1]
    for command in (suggested.split()[1:], ["rollback", f"{name}:live", "--no-wait"]):
        run(*command, server=server)
        assert run("rollout", "status", server=server).stderr == ""
    (site / "index.html").write_text("5")
    run("publish", site, f"{name}:canary", "--no-wait", server=server)
    assert push("5") == ""
    run("version", "tag", "v1", "stable", server=server)
    assert "v5 is not on stable" in push("5")


@pytest.mark.main_rows("pull")
@pytest.mark.parametrize("verb", ["deploy", "pull"])
def test_a_pull_warns_once_when_dest_leaves_its_channel(tmp_path, server, site, name, verb):
    once, following, default = (["--once"], [], ["--or-newest"]) if verb == "deploy" else ([], ["--follow"], [])

    def pull(selection, *flags):
        return run(verb, selection, "web", *once, *flags, server=server, codes=(0, 1)).stderr

    for channel in ("stable", "canary"):
        run("publish", site, f"{name}:{channel}", server=server)
    follow = (verb, f"{name}:stable", "web", *following, "--json")
    with BackgroundCommand(tmp_path, *follow, server=server) as first:
        first.wait_until(first.lines, "the first round")
    assert pull(f"{name}:stable") == pull(name, *default) == ""
    for more in ([f"{name}:missing"], [f"{name}:canary", "--dry-run"], [name, "--at=@newest"]):
        said = pull(*more)
        assert "web followed channel stable before" in said
    assert (":stable after the keyspace" if verb == "deploy" else "--at stable") in said
    assert pull(name, "--at=@newest") == ""


def test_an_unknown_keyspace_lists_the_closest_ones(server, site):
    for other in [*"abcdefghij", "website"]:
        run("put", "k", "v", "--keyspace", other, server=server)
    for typed in ("pull web", "pull web --follow", "ls", "get k", "expire k 1h", "version log", "rollout status"):
        said = run(*typed.split(), "--keyspace=websit", server=server, codes=(1,)).stderr
        assert "no keyspace websit (available: website, a, b, c, d, e, f, g, h, i and " in said, typed


def test_deploy_advises_only_its_own_flags(tmp_path, server, site):
    def deploy(dest, *flags, code=0):
        return run("deploy", "advised", dest, "--once", *flags, server=server, codes=(code,)).stderr

    run("publish", site, "advised", server=server)
    write_tree(tmp_path / "web", {"old.html": b"old"})
    assert "which `deploy` does not update" in deploy("web")
    assert "must not change: deploy to " in deploy("web/current", code=5)
    assert "--exec-timeout needs" in deploy("web", "--exec-timeout=1s", code=64)
    mistyped = run("deploy", "advised:stabel", "web", "--once", server=server, codes=(1,)).stderr
    assert "`streamdiff version log advised" in mistyped
    assert "must not change: deploy to " in run("pull", "advised", "web/current", server=server, codes=(5,)).stderr
