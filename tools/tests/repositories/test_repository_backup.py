"""`repo backup`: what it writes, what it refuses, and what it outlasts."""

import itertools
import json
import shutil
import signal
import threading
import time

import pytest

from atomic_pushes import stalled_push
from background_command import BackgroundCommand
from certificates import Authority
from faulty_proxy import Reply, s3_error
from file_trees import read_tree
from migration_workload import is_verified, migrate, status_when
from snapshots import roots, write_entries, write_tree
from stores import KINDS
from streamdiff_tools import Server, run, run_json, status
from unfinished_pushes import MOST_OF_A_RELEASE, interrupt_push, write_release


@pytest.fixture
def repo(tmp_path):
    run("repo", "init", tmp_path / "repo")
    return tmp_path / "repo"


def backup(repo, server, *flags):
    return run_json("repo", "backup", repo, *(flags or ["--all"]), server=server)


def refusal(repo, server, *flags, code=5):
    """The message of a backup that must leave the repository as it is."""
    before = read_tree(repo)
    message = run("repo", "backup", repo, *(flags or ["--all"]), server=server, codes=(code,)).stderr
    assert read_tree(repo) == before
    return message


def pulled(repo, keyspace="default", *flags):
    lines = run("pull", "-", "--repo", repo, "--keyspace", keyspace, *flags).stdout.splitlines()
    return {entry["key"]: entry["value"] for entry in map(json.loads, lines)}


def following(work, repo, server, *flags):
    return BackgroundCommand(
        work, "repo", "backup", repo, "--all", "--follow", "--interval", "50ms", "--json", *flags, server=server
    )


def wait_for_put(follower, server, value):
    index = run_json("put", "k", value, server=server)["index"]
    follower.wait_until(lambda: any(line.get("index", 0) >= index for line in follower.lines()), f"a backup of {value}")


def test_every_kind_of_keyspace_is_restored_with_its_root(server, repo, tmp_path):
    site = write_tree(tmp_path / "site", 8, 50_000)
    run("push", site, "--keyspace", "site", server=server)
    run("push", site, "--keyspace", "archive", "--archive", server=server)
    run("push", site, "--keyspace", "versioned", "--atomic", server=server)
    run("push", write_entries(tmp_path / "none", {}), "--keyspace", "empty", server=server)
    run("put", "k", "v", server=server)
    first = backup(repo, server)
    assert roots(first) == roots(status(server))
    assert backup(repo, server)["new_version"] is False

    content = (site / "folder/3").read_bytes()
    (site / "folder/3").write_bytes(content[:20_000] + b"edit" + content[20_000:])
    (site / "folder/4").unlink()
    run("push", site, "--keyspace", "site", server=server)
    second = backup(repo, server)
    (changed,) = [each for each in second["keyspaces"] if each["changed"]]
    assert (second["version"], changed["name"]) == (2, "site")
    assert changed["patch_bytes"] < 1000 and second["bytes_uploaded"] < 50_000
    for version in (first, second):
        directory = tmp_path / f"restored-{version['version']}"
        run("repo", "restore", repo, "--data-dir", directory, "--at", version["version"])
        with Server(directory) as restored:
            assert roots(status(restored)) == roots(version)
    assert run_json("snapshot", "leases", server=server)["leases"] == []


def test_a_draft_is_left_out_and_an_unfinished_push_is_marked(server, repo, tmp_path):
    old, new = write_release(tmp_path / "old", 1), write_release(tmp_path / "new", 2)
    run("push", old, server=server)
    interrupt_push(new, server)
    done = run("repo", "backup", repo, "--all", "--json", server=server)
    assert "unfinished push" in done.stderr and json.loads(done.stdout)["keyspaces"][0]["unfinished_push"]

    run("push", old, "--atomic", server=server)
    with stalled_push(server, new, limit=MOST_OF_A_RELEASE) as (push, _):
        push.wait_until(lambda: run_json("version", "log", server=server)["draft"], "a draft")
        assert not backup(repo, server)["keyspaces"][0]["unfinished_push"]
    run("pull", tmp_path / "copy", "--repo", repo)
    assert read_tree(tmp_path / "copy") == read_tree(old)


def test_a_version_shows_all_keyspaces_at_its_index(server, s3, s3_proxy, tmp_path):
    run("repo", "init", s3.url)
    site = write_tree(tmp_path / "site", 2, 20_000)
    run("push", site, "--keyspace", "a-site", server=server)
    run("put", "k", "old", server=server)
    backup(s3.url, server)
    (site / "folder/0").write_text("changed")
    run("push", site, "--keyspace", "a-site", server=server)
    index = run_json("put", "k", "in the view", server=server)["index"]
    late = []

    def write_meanwhile(request):
        """The first keyspace is read from the storage before the second is pulled."""
        if not late and run_json("snapshot", "leases", server=server)["leases"]:
            late.append(run_json("put", "k", "too late", server=server))

    s3_proxy.arm(write_meanwhile)
    result = backup(s3.url, server)
    assert index <= result["index"] < late[0]["index"]
    assert pulled(s3.url) == {"k": "in the view"}


@pytest.mark.exhaustive
@pytest.mark.parametrize("fault", ["kill", "lose reply"])
def test_a_fault_at_each_request_leaves_every_version_restorable(fault, server, s3, s3_proxy):
    """A kill before a request equals one after the request before it. The Swift tests have both."""
    run("repo", "init", s3.url)
    run("put", "k", "old", server=server)
    backup(s3.url, server)
    run("put", "k", "new", server=server)
    for number in itertools.count(1):
        url = s3.copy(f"copy-{number}").url
        if fault == "lose reply":
            s3_proxy.fail(number, fault)
            assert backup(url, server)["version"] == 2
            happened = bool(s3_proxy.faults)
            s3_proxy.arm()
        else:
            command = ["repo", "backup", url, "--all", "--server", server.address]
            happened = s3_proxy.run_killed(number, *command, after=True)
        listed = range(1, len(run_json("repo", "log", url)["versions"]) + 1)
        assert [pulled(url, "default", "--at", f"v{each}")["k"] for each in listed] in (["old"], ["old", "new"])
        if not happened:
            break
    assert number > 5 and len(listed) == 2


def test_a_backup_that_loses_the_head_or_its_lease_starts_again(server, s3, s3_proxy, tmp_path, monkeypatch):
    run("repo", "init", s3.url)
    run("put", "k", "first", server=server)
    overtaken = threading.Event()

    def overtake(request):
        if request.is_conditional_put and not overtaken.is_set():
            overtaken.set()
            run("put", "k", "rival", server=server)
            backup(s3.url, server)
            run("put", "k", "last", server=server)

    s3_proxy.arm(overtake)
    assert "starting again" in run("repo", "backup", s3.url, "--all", server=server).stderr
    assert [pulled(s3.url, "default", "--at", at)["k"] for at in ("v1", "v2")] == ["rival", "last"]

    revoked, one_at_a_time = [], threading.Lock()

    def revoke(_):
        with one_at_a_time:
            if not revoked and (leases := run_json("snapshot", "leases", server=server)["leases"]):
                revoked.append(run("snapshot", "revoke", leases[0]["id"], server=server))

    run("put", "k", "after the revocation", server=server)
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "empty-cache"))
    s3_proxy.arm(revoke)
    assert backup(s3.url, server)["version"] == 3 and revoked


def test_a_migrating_keyspace_is_saved_as_an_export_saves_it(server, repo, tmp_path):
    with KINDS["redis"](tmp_path) as store:
        for number in range(20):
            store.put(b"app/%d" % number, b"value")
        migrate(server, "start", "--from", store.url, "--prefix", "app/")
        status_when(server, is_verified)
        exported = run_json("snapshot", "export", tmp_path / "export", server=server)
        assert roots(backup(repo, server)) == roots(exported)
    assert len(pulled(repo)) == 20


def test_another_group_and_a_restored_one_are_refused(server, repo, tmp_path):
    run("put", "k", "good", server=server)
    backup(repo, server)
    with Server(tmp_path / "other") as other:
        assert "another group" in refusal(repo, other)
    run("repo", "restore", repo, "--data-dir", tmp_path / "restored")
    run("put", "k", "later", server=server)
    backup(repo, server)
    with Server(tmp_path / "restored") as restored:
        assert "--after-restore" in refusal(repo, restored)
        assert backup(repo, restored, "--all", "--after-restore")["version"] == 3
        run("put", "k", "continued", server=restored)
        assert backup(repo, restored)["version"] == 4
    assert "--after-restore" in refusal(repo, server)
    assert pulled(repo, "default", "--at", "v2") == {"k": "later"}


def test_a_rolled_back_server_is_refused_also_after_it_has_passed_the_index(server, repo, tmp_path):
    run("put", "k", "old", server=server)
    backup(repo, server)
    server.stop()
    shutil.copytree(server.data_dir, tmp_path / "copy")
    server.start()
    for number in range(3):
        run("put", "k", number, server=server)
    index = backup(repo, server)["index"]
    with Server(tmp_path / "copy") as copy:
        assert "is higher than the server's" in refusal(repo, copy)
        while run_json("put", "k", "fork", server=copy)["index"] <= index:
            pass
        assert "another history" in refusal(repo, copy)
    server.stop()
    server.start()
    run("put", "k", "restarted", server=server)
    assert backup(repo, server)["new_version"]


def test_a_lost_keyspace_warns_and_a_missing_one_fails(server, repo):
    for name in ("dropped", "emptied", "kept", "unselected"):
        run("put", "k", "v", "--keyspace", name, server=server)
    backup(repo, server)
    run("drop", "dropped", "--yes", server=server)
    run("delete", "k", "--keyspace", "emptied", server=server)
    assert "there is no keyspace dropped" in refusal(repo, server, "--keyspace", "dropped", code=1)
    warnings = run("repo", "backup", repo, "--keyspace", "kept", "--keyspace", "emptied", server=server).stderr
    assert [line.split()[2] for line in warnings.splitlines()] == ["dropped", "emptied", "unselected"]


def test_backups_and_pushes_do_not_share_a_repository(server, repo, tmp_path):
    site = write_tree(tmp_path / "site", 1, 10)
    run("put", "k", "v", server=server)
    backup(repo, server)
    assert "holds backups" in run("push", site, "--repo", repo, "--keyspace", "site", codes=(5,)).stderr
    run("repo", "init", tmp_path / "public")
    run("push", site, "--repo", tmp_path / "public")
    assert "holds pushed versions" in refusal(tmp_path / "public", server, "--all", "--after-restore")


def test_all_needs_the_right_to_read_every_keyspace(repo, tmp_path):
    authority = Authority(tmp_path / "certs")
    node, writer, reader = authority.node(), authority.client("w", "writer"), authority.client("r", "reader")
    scoped = authority.client("scoped", "reader")
    authority.roles.write_text("reader docs = scoped\n")
    with Server(tmp_path / "data", *node.flags) as server:
        server.client_flags = writer.flags
        for name in ("docs", "secret"):
            run("put", "k", "v", "--keyspace", name, server=server)
        server.client_flags = scoped.flags
        assert "reader in all keyspaces" in refusal(repo, server)
        assert "roles" in refusal(repo, server, "--keyspace", "secret")
        assert list(roots(backup(repo, server, "--keyspace", "docs"))) == ["docs"]
        server.client_flags = reader.flags
        assert list(roots(backup(repo, server))) == ["docs", "secret"]


def test_follow_outlasts_a_leader_and_the_storage_and_ends_on_a_signal(group, repo, tmp_path):
    def failing():
        return [each["failing"] for each in status(group)["repository_backups"]]

    with following(tmp_path, repo, group) as follower:
        wait_for_put(follower, group, "first")
        group.leader().kill()
        wait_for_put(follower, group, "after the election")
        repo.rename(tmp_path / "unmounted")
        run("put", "k", "during the outage", server=group)
        follower.wait_until(lambda: str(repo) in follower.stderr.read_text(), "a report of the outage")
        assert not repo.exists()
        follower.wait_until(lambda: failing() == [True], "the failure in the status")
        (tmp_path / "unmounted").rename(repo)
        wait_for_put(follower, group, "last")
        follower.wait_until(lambda: failing() == [False], "the recovery in the status")
        assert status(group)["repository_backups"][0]["repository"] == str(repo)
        follower.process.send_signal(signal.SIGTERM)
        assert follower.process.wait(60) == -signal.SIGTERM
    assert pulled(repo) == {"k": "last"}


def test_a_signal_during_a_round_releases_the_lease(server, s3, s3_proxy, tmp_path):
    def leases():
        return {each["id"] for each in run_json("snapshot", "leases", server=server)["leases"]}

    def interrupt_round():
        """Returns the leases of the round, and the seconds that the command took to end."""
        earlier, held, ended = leases(), [], threading.Event()

        def hold_during_a_lease(_):
            if own := leases() - earlier:
                held.append(own)
                ended.wait()
                return "lose request"

        s3_proxy.arm(hold_during_a_lease)
        try:
            with following(tmp_path, s3.url, server) as follower:
                follower.wait_until(lambda: held, "a request under a lease")
                start = time.monotonic()
                follower.process.send_signal(signal.SIGTERM)
                assert follower.process.wait(60) == -signal.SIGTERM
                return held[0], time.monotonic() - start
        finally:
            ended.set()

    run("repo", "init", s3.url)
    run("put", "k", "v", server=server)
    # After two seconds the command ends without the release. Only a stalled machine needs another attempt.
    for _ in range(5):
        held, seconds = interrupt_round()
        if seconds < 2:
            break
    assert seconds < 2 and not held & leases()


def test_follow_outlasts_a_head_that_is_missing_for_one_round_but_not_lasting_damage(server, s3, s3_proxy, tmp_path):
    def is_whole_head(request):
        return request.method == "GET" and request.path.endswith("/head") and "Range" not in request.headers

    def hide_head_for_one_round(request):
        is_probed = any("Range" in each.headers and each.path.endswith("/head") for each in s3_proxy.requests)
        return s3_error(404, "NoSuchKey") if is_whole_head(request) and not is_probed else None

    run("repo", "init", s3.url)
    with following(tmp_path, s3.url, server) as follower:
        wait_for_put(follower, server, "first")
        s3_proxy.arm(hide_head_for_one_round)
        wait_for_put(follower, server, "second")
        assert s3_proxy.faults and "head is missing" in follower.stderr.read_text()
        damaged = Reply(200, b"not a head", {"ETag": '"1"'})
        s3_proxy.arm(lambda request: damaged if is_whole_head(request) else None)
        run("put", "k", "third", server=server)
        assert follower.process.wait(60) == 3


def test_log_beside_a_prune_reports_no_damage(server, s3, s3_proxy, monkeypatch):
    run("repo", "init", s3.url)
    for value in ("old", "new"):
        run("put", "k", value, server=server)
        backup(s3.url, server)
    pruned, one_at_a_time = [], threading.Lock()

    def prune_after_the_head(request):
        with one_at_a_time:
            if request.number > 1 and not pruned:
                monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{s3_proxy.port}")
                pruned.append(run("repo", "prune", s3.url, "--keep-last", "1", "--grace", "0s"))

    s3_proxy.arm(prune_after_the_head)
    assert [each["version"] for each in run_json("repo", "log", s3.url)["versions"]] == [2]
    assert pruned


def test_follow_prunes_and_stops_at_a_replaced_server(server, repo, tmp_path):
    with following(tmp_path, repo, server, "--keep-last", "2", "--grace", "0s") as follower:
        for number in range(4):
            wait_for_put(follower, server, number)
        # Without a grace period, a prune may delete a manifest that `repo log` is about to read.
        follower.wait_until(
            lambda: any(2 in line["pruned"]["removed"] for line in follower.lines() if "pruned" in line), "a prune"
        )
        assert len(run_json("repo", "log", repo)["versions"]) == 2
        server.kill()
        shutil.rmtree(server.data_dir)
        server.start()
        assert follower.process.wait(90) == 5
    run("repo", "verify", repo)
    assert pulled(repo) == {"k": "3"}


@pytest.mark.parametrize(
    "flags", [[], ["--all", "--keyspace", "a"], ["--keyspace", "a b"], ["--all", "--interval", "1s"]], ids=" ".join
)
def test_wrong_usage(flags, tmp_path):
    run("repo", "backup", tmp_path, *flags, codes=(64,))
