"""`streamdiff version`, reads with `--at`, and the Versions service."""

import base64
import contextlib
import json
import random
import shutil
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import grpc
import pytest
from google.protobuf import descriptor_pb2, message_factory
from grpc_tools import protoc

from background_command import held_command
from certificates import Authority
from file_trees import read_tree
from local_files import write_tree
from monitoring import metrics, page_status
from old_layouts import refuse_packs
from streamdiff_tools import ROOT, Server, keyspace, observe, run, run_json, status, wait_until
from test_disk_space import MIB, leave_free, state_bytes, tree

LARGE = random.Random(1).randbytes(300_000)
RELEASES = [
    {"index": b"one", "old/gone": b"gone", "large": LARGE, "same": b"same"},
    {"index": b"two", "new\nline": b"new", "large": LARGE[::-1], "same": b"same"},
    {"index": b"three", "new\nline": b"new", "large": LARGE[::-1], "same": b"same"},
]


def publish(server, source, *flags):
    return run_json("push", source, "--atomic", "--delete-anyway", *flags, server=server)["root"]


def publish_releases(server, work):
    """Publishes v1, which gets the tag `first`, v2 and v3. Returns their roots."""
    sources = [write_tree(work / f"v{number}", release) for number, release in enumerate(RELEASES, 1)]
    return [publish(server, sources[0], "--tag", "first"), *(publish(server, each) for each in sources[1:])]


def log(server):
    return run_json("version", "log", server=server)


def numbers(server):
    return [each["version"] for each in log(server)["versions"]]


def lines(path, entries):
    path.write_text("".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in entries.items()))
    return path


@contextlib.contextmanager
def held_push(server, work):
    """Runs an atomic push that does not finish, and interrupts it."""
    source = write_tree(work / "held", {f"{n}": random.Random(n).randbytes(20_000) for n in range(20)})
    with held_command(work, "push", source, "--atomic", "--delete-anyway", server=server, after=200_000) as (push, _):
        push.wait_until(lambda: status(server)["versions"] and log(server)["draft"], "a draft")
        yield
        push.process.terminate()
        push.process.wait()
    wait_until(lambda: log(server)["draft"]["writer"] is None, 90, "the writer to leave", pause=0.25)


@contextlib.contextmanager
def proxy(server, before=lambda method: None, after=lambda method, context: None, ignored=()):
    """Forwards gRPC calls without the metadata in `ignored`. `after` runs before the last response is passed on."""

    class Forwarder(grpc.GenericRpcHandler):
        def service(self, call):
            def forward(requests, context):
                before(call.method)
                kept = [(k, v) for k, v in call.invocation_metadata if k.startswith("streamdiff") and k not in ignored]
                responses = channel.stream_stream(call.method)(requests, metadata=kept)
                context.add_callback(responses.cancel)
                try:
                    if not call.method.endswith("/Sync"):
                        responses = list(responses)
                        after(call.method, context)
                    yield from responses
                except grpc.RpcError as error:
                    context.set_trailing_metadata(error.trailing_metadata())
                    context.abort(error.code(), error.details())

            return grpc.stream_stream_rpc_method_handler(forward)

    with grpc.insecure_channel(server.address) as channel, grpc_server([Forwarder()]) as address:
        yield address


@contextlib.contextmanager
def grpc_server(handlers):
    running = grpc.server(ThreadPoolExecutor(8), handlers)
    port = running.add_insecure_port("127.0.0.1:0")
    running.start()
    try:
        yield SimpleNamespace(address=f"127.0.0.1:{port}")
    finally:
        running.stop(0).wait()


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A server with three versions, which tests only read."""
    work = tmp_path_factory.mktemp("site")
    with Server(work / "data") as running:
        running.roots = publish_releases(running, work)
        running.work = work
        run("put", "key", "value", "--keyspace", "plain", server=running)
        yield running


@pytest.fixture(scope="module")
def call(tmp_path_factory):
    """Calls a method as a stock client does, and returns all responses."""
    output = tmp_path_factory.mktemp("protos") / "descriptors"
    names = [f"streamdiff/v1/{name}.proto" for name in ("versions", "snapshot")]
    assert protoc.main(["protoc", f"-I{ROOT}/Protos", "--include_imports", f"-o{output}", *names]) == 0
    classes = message_factory.GetMessages(list(descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes()).file))
    pool = classes["streamdiff.v1.VersionLog"].DESCRIPTOR.file.pool

    def call(server, name, metadata=None, **fields):
        service, method = name.split("/")
        described = pool.FindServiceByName(f"streamdiff.v1.{service}").methods_by_name[method]
        request = classes[described.input_type.full_name](**fields).SerializeToString()
        with grpc.insecure_channel(server.address) as channel:
            stream = channel.unary_stream(f"/streamdiff.v1.{name}")
            answers = stream(request, metadata=list((metadata or {}).items()), timeout=60)
            return [classes[described.output_type.full_name].FromString(each) for each in answers]

    return call


def failure(action):
    with pytest.raises(grpc.RpcError) as caught:
        action()
    return caught.value


def test_a_bare_version_command_prints_the_release():
    assert run("version").stdout == run("--version").stdout


def test_log_lists_the_versions_newest_first(site):
    history = log(site)
    assert [(each["version"], each["root"], each["tags"]) for each in history["versions"]] == [
        (3, site.roots[2], []),
        (2, site.roots[1], []),
        (1, site.roots[0], ["first"]),
    ]
    assert (history["head"], history["keep"], history["draft"], history["job"]) == (3, 10, None, None)
    newest, middle, oldest = (each["retained_bytes"] for each in history["versions"])
    assert newest == 0 < middle < 1000 and len(LARGE) < oldest < 1.5 * len(LARGE)
    printed = run("version", "log", server=site).stdout.splitlines()
    assert [line.split()[0] for line in printed] == ["VERSION", "v3", "v2", "v1", "3"]


def test_diff_names_files_and_not_pieces(site):
    def diff(*versions):
        return {each["path"]: each["change"] for each in run_json("version", "diff", *versions, server=site)["changes"]}

    changed = {"index": "changed", "large": "changed"}
    assert diff("first", "v2") == {**changed, "new\nline": "added", "old/": "deleted", "old/gone": "deleted"}
    assert diff("v3", "v1") == {**changed, "new\nline": "deleted", "old/": "added", "old/gone": "added"}
    assert diff("v2") == {"index": "changed"}
    assert diff("v2", "v2") == {}
    printed = run("version", "diff", "v1", server=site)
    assert len(printed.stdout.splitlines()) == 5
    assert printed.stderr == "v1 to v3: 1 added, 2 changed, 1 deleted; also 1 directory\n"


def test_diff_of_a_plain_keyspace_has_pages_and_resumes(server, tmp_path, call):
    old = {f"{number:04d}": "old" for number in range(900)}
    new = {f"{number:04d}": "new" if number % 2 else "old" for number in range(100, 1000)}
    publish(server, lines(tmp_path / "old.ndjson", old))
    publish(server, lines(tmp_path / "new.ndjson", new))
    expected = [
        {"key": key, "change": "added" if key not in old else "changed" if key in new else "deleted"}
        for key in sorted(old | new)
        if old.get(key) != new.get(key)
    ]
    assert run_json("version", "diff", "v1", server=server)["changes"] == expected
    pages = call(server, "Versions/Diff", **{"from": "v1", "after": b"0049"})
    assert len(pages) > 1
    assert [each.key.decode() for page in pages for each in page.changes] == [each["key"] for each in expected[50:]]
    assert run("get", "0101", "--at", "v1", server=server).stdout == "old"
    assert {each["key"]: each["value"] for each in run_json("scan", "--at", "v1", server=server)["entries"]} == old


@pytest.mark.main_rows("flags0-1", "flags2-3")
@pytest.mark.parametrize(("flags", "number"), [(["--at", "first"], 1), (["--at", "v2"], 2), ([], 3)])
def test_every_read_shows_the_chosen_version(site, tmp_path, flags, number):
    release, root = RELEASES[number - 1], site.roots[number - 1]
    for extra in (["--dry-run"], [], []):  # the last pull finds nothing to fetch
        pulled = run_json("pull", tmp_path / "copy", *flags, *extra, server=site)
        assert (pulled["version"], pulled["root"]) == (number, root)
    assert read_tree(tmp_path / "copy") == release
    assert run("get", "large", *flags, server=site, text=False).stdout == release["large"]
    proven = run_json("get", "index", "--root", root, *flags, server=site)
    assert (proven["value"].encode(), proven["version"]) == (release["index"], number)
    scanned = run_json("scan", "--consistency", "local", *flags, server=site)
    assert {each["path"] for each in scanned["entries"]} - {"old/"} == set(release)
    assert scanned["version"] == number
    run("verify", site.work / f"v{number}", *flags, server=site)
    run("verify", site.work / f"v{number % 3 + 1}", *flags, server=site, codes=(3,))


def test_a_deployment_takes_an_earlier_version(site, tmp_path):
    for selection, number in (["default", "--or-newest"], 3), (["default:first"], 1):
        assert run_json("deploy", *selection, tmp_path / "app", "--once", server=site)["version"] == number
        assert read_tree((tmp_path / "app/current").resolve()) == RELEASES[number - 1]


def test_a_bare_number_still_names_a_snapshot(server, tmp_path):
    publish(server, write_tree(tmp_path / "one", {"file": b"one"}))
    index = run_json("snapshot", "create", server=server)["index"]
    publish(server, write_tree(tmp_path / "two", {"file": b"two"}))
    assert run("get", "file", "--at", index, server=server).stdout == "one"
    assert run_json("snapshot", "export", tmp_path / "backup", "--at", index, server=server)["index"] == index
    run("snapshot", "export", tmp_path / "backup", "--at", "v1", server=server, codes=(64,))
    assert "snapshot" in run("get", "file", "--at", "1", server=server, codes=(1, 4)).stderr


@pytest.mark.parametrize(
    ("command", "code", "words"),
    [
        ("version log --keyspace absent", 1, "no keyspace absent"),
        ("version log --keyspace plain", 5, "push --atomic"),
        ("version revert v1 --keyspace plain", 5, "push --atomic"),
        ("version keep 3 --keyspace absent", 1, "no keyspace absent"),
        ("get key --at v1 --keyspace plain", 5, "push --atomic"),
        ("scan --at v9", 1, "no version v9"),
        ("version diff v1 nightly", 1, "no tag nightly"),
        ("version diff 1", 64, "write it as v1"),
        ("version revert v9", 1, "no version v9"),
        ("version tag v2 12", 64, "neither a number"),
        ("version tag v2 v12", 64, "neither a number"),
        ("version tag v2 first", 5, "already names v1"),
        ("version untag nightly", 1, "no tag nightly"),
        ("version keep 0", 64, "1 to 100"),
        ("version keep 99999999999", 64, "1 to 100"),
        ("version revert v1 --if-root 12", 64, "64 hexadecimal"),
        (f"version revert v1 --if-root {'0' * 64}", 5, "nothing was published"),
        ("get index --at v0", 64, "--at takes"),
        ("pull copy --at v1 --follow", 64, "--follow cannot"),
    ],
)
def test_errors_name_the_cause(site, command, code, words):
    assert words in run(*command.split(), server=site, codes=(code,)).stderr
    assert numbers(site) == [3, 2, 1]


@pytest.mark.quick
def test_revert_publishes_old_content_without_moving_it(server, tmp_path):
    roots = publish_releases(server, tmp_path)
    before = observe(server)["counters"]
    message = "\x1b[2Jback\nagain"
    new = run_json("version", "revert", "first", "--if-root", roots[2], "--message", message, server=server)
    after = status(server)["counters"]
    assert sum(after[name] - before[name] for name in ("socket_bytes_sent", "socket_bytes_received")) < len(LARGE) / 10
    assert (new["version"], new["root"], new["message"]) == (4, roots[0], message)
    again = run_json("version", "revert", "v1", server=server)
    assert (new["new_version"], again["new_version"], again["version"]) == (True, False, 4)
    run("pull", tmp_path / "copy", server=server)
    assert read_tree(tmp_path / "copy") == RELEASES[0]
    run("verify", tmp_path / "v3", "--at", "v3", server=server)
    printed = run("version", "log", server=server).stdout
    assert "\x1b" not in printed and len(printed.splitlines()) == 6
    assert "published v3 of keyspace default" in server.log_text()
    assert "published v4 of keyspace default, a revert to v1" in server.log_text()


def test_a_revert_whose_answer_is_lost_does_not_undo_a_later_push(server, tmp_path):
    roots = publish_releases(server, tmp_path)
    lost = []

    def lose_first_answer(method, context):
        if method.endswith("/Revert") and not lost:
            lost.append(publish(server, tmp_path / "v2"))
            context.abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")

    with proxy(server, after=lose_first_answer) as address:
        assert run_json("version", "revert", "v1", "--if-root", roots[2], server=address)["version"] == 4
    assert [each["root"] for each in log(server)["versions"][:2]] == [*lost, roots[0]]
    assert numbers(server) == [5, 4, 3, 2, 1]


@pytest.mark.main_rows("flags0")
@pytest.mark.parametrize("flags", [["--at", "first"], []])
def test_a_read_of_several_calls_stays_at_its_version(server, tmp_path, flags):
    publish(server, write_tree(tmp_path / "v1", RELEASES[0]), "--tag", "first")
    calls = []

    def move_on(method):
        calls.append(method)
        if method.endswith("Files/Read"):  # between the file's record and its content
            run("version", "untag", "first", server=server)
            publish(server, write_tree(tmp_path / "v2", RELEASES[1]), "--tag", "first")

    with proxy(server, before=move_on) as address:
        assert run("get", "large", *flags, server=address, text=False).stdout == LARGE
    assert numbers(server) == [2, 1]
    assert calls[-1].endswith("Files/Read"), "the stream did not deliver the old version"


def test_a_server_without_versions_never_serves_the_head_instead(site, tmp_path):
    reads = [("get", "index"), ("get", "index", "--proof"), ("scan",), ("verify", site.work / "v3")]
    reads.append(("pull", tmp_path / "copy"))
    with grpc_server([]) as old, proxy(site, ignored=["streamdiff-version"]) as mixed:
        assert "upgrade" in run("version", "log", server=old, codes=(5,)).stderr
        assert "upgrade" in run("version", "revert", "v1", server=old, codes=(5,)).stderr
        for address in (old, mixed):
            for read in reads:
                refused = run(*read, "--at", "v1", server=address, codes=(5,))
                assert "upgrade" in refused.stderr and refused.stdout == ""
    assert read_tree(tmp_path) == {}


def test_tags_retain_versions_that_keep_would_forget(server, tmp_path):
    publish_releases(server, tmp_path)
    kept = run_json("version", "keep", "1", server=server)
    assert ([each["version"] for each in kept["versions"]], kept["job"]) == ([3, 1], None)
    run("get", "index", "--at", "v2", server=server, codes=(1,))
    for _ in range(2):
        assert run_json("version", "tag", "first", "lts", server=server)["tags"] == ["first", "lts"]
    run("version", "untag", "first", server=server)
    run("verify", tmp_path / "v1", "--at", "lts", server=server)
    assert run_json("version", "untag", "lts", server=server)["retained_bytes"] == 0
    assert numbers(server) == [3]
    run("verify", tmp_path / "v3", server=server)


def test_status_and_log_show_a_draft_until_it_is_discarded(tmp_path):
    with Server(tmp_path / "data", "--http", "127.0.0.1:0") as server:
        roots = publish_releases(server, tmp_path)
        with held_push(server, tmp_path):
            assert "is pushing" in run("version", "log", server=server).stdout
            assert "is being written" in run("version", "discard", server=server, codes=(1,)).stderr
            assert status(server)["versions"][0]["draft"]
        assert "version discard" in run("version", "log", server=server).stdout
        assert [run_json("version", "discard", server=server)["discarded"] for _ in range(2)] == [True, False]
        history = log(server)
        assert (history["draft"], keyspace(server)["root"]) == (None, roots[2])
        size = history["retained_bytes"]
        row = {"keyspace": "default", "head": 3, "retained": 3, "history_bytes": size, "draft": False}
        assert status(server)["versions"] == [{**row, "job": None, "health": "ok"}]
        assert "versions  default   head 3, retained 3" in run("status", server=server).stdout
        wait_until(lambda: page_status(server)["versions"] == status(server)["versions"], 60, "the page", pause=0.1)
        expected = {"version_head": 3, "versions_retained": 3, "version_history_bytes": size, "version_draft": 0}
        scraped = metrics(server)
        assert {name: scraped[f'{name}{{keyspace="default"}}'] for name in expected} == expected


@pytest.mark.parametrize("removal", ["version discard", "drop default --yes"])
def test_the_draft_of_a_first_push_is_listed_and_can_be_removed(server, tmp_path, removal):
    with held_push(server, tmp_path):
        assert (log(server)["versions"], status(server)["versions"][0]["head"]) == ([], None)
    assert "unpublished draft" in run("drop", "default", stdin="", server=server, codes=(5,)).stderr
    run(*removal.split(), server=server)
    run("version", "log", server=server, codes=(1,))


def test_the_keyspaces_gauge_counts_only_what_readers_see(tmp_path):
    with Server(tmp_path / "data", "--http", "127.0.0.1:0") as server:
        run("put", "a", "1", "--keyspace", "other", server=server)
        with held_push(server, tmp_path):
            wait_until(lambda: 'version_head{keyspace="default"}' in metrics(server), 60, "the metrics", pause=0.1)
            assert metrics(server)["keyspaces"] == 1


def test_drop_removes_the_history_and_says_so(server, tmp_path, call):
    roots = publish_releases(server, tmp_path)
    assert "3 versions" in run("drop", "default", stdin="", server=server, codes=(5,)).stderr
    assert run_json("drop", "default", "--yes", server=server)["versions"] == 3
    run("get", "index", "--at", "first", server=server, codes=(1,))
    assert status(server)["versions"] == []
    publish(server, tmp_path / "v2")
    assert numbers(server) == [1]
    pin = {"streamdiff-version": "v1", "streamdiff-version-root": roots[0]}
    assert "another root" in failure(lambda: call(server, "KeyValue/Get", pin, key=b"index\0")).details()


def test_a_stock_client_reads_and_reverts(server, tmp_path, call):
    for value in ("one", "two"):
        publish(server, lines(tmp_path / "entries.ndjson", {"key": value}), "--tag", value)
    at_one = {"streamdiff-version": "one"}
    for method in ("KeyValue/Get", "Snapshots/Prove"):
        assert [(each.value, each.version) for each in call(server, method, at_one, key=b"key")] == [(b"one", 1)]
        assert [(each.value, each.version) for each in call(server, method, key=b"key")] == [(b"two", 2)]
    assert [(page.entries[0].value, page.version) for page in call(server, "KeyValue/Scan", at_one)] == [(b"one", 1)]
    for refused in (
        lambda: call(server, "KeyValue/Put", at_one, keyspace="other", key=b"key"),
        lambda: call(server, "KeyValue/Watch", at_one),
        lambda: call(server, "Snapshots/Export", at_one),
        lambda: call(server, "Snapshots/Prove", {**at_one, "streamdiff-snapshot": "1"}, key=b"key"),
        lambda: call(server, "Versions/Revert", version="v1", message="x" * 2000),
        lambda: call(server, "Versions/Revert"),
    ):
        assert failure(refused).code() == grpc.StatusCode.INVALID_ARGUMENT
    for _ in range(2):
        assert call(server, "Versions/Revert", version="one", session=bytes(range(16)))[-1].version == 3
    assert [each.number for each in call(server, "Versions/Log")[0].versions] == [3, 2, 1]
    assert call(server, "KeyValue/Get", key=b"key")[0].value == b"one"


def test_followers_serve_history_and_redirect_changes(group, tmp_path, call):
    roots = publish_releases(group, tmp_path)
    leader = group.leader()
    follower = next(member for member in group.replicas if member is not leader)
    assert run_json("version", "revert", "v2", server=follower)["root"] == roots[1]
    redirect = failure(lambda: call(follower, "Versions/Keep", keep=10))
    assert dict(redirect.trailing_metadata())["streamdiff-leader"] == leader.address
    run("pull", tmp_path / "copy", "--at", "first", server=follower)
    assert read_tree(tmp_path / "copy") == RELEASES[0]
    group.agreed()
    for member in group.replicas:
        if member is not follower:
            member.kill()
    local = ["--consistency", "local"]
    assert run_json("version", "log", *local, server=follower)["head"] == 4
    assert run_json("version", "diff", "v3", *local, server=follower)["changed"] == 1
    assert run("get", "index", "--at", "v3", *local, server=follower).stdout == "three"


def test_readers_read_writers_revert_and_operators_forget(tmp_path):
    authority = Authority(tmp_path / "certs")
    authority.node()
    for name in ("operator", "reader", "writer", "stranger"):
        authority.client(name, "operator" if name == "operator" else "reader")
    authority.roles.write_text("writer default = writer\nwriter other = stranger\n")
    with Server(tmp_path / "data", *authority["node"].flags) as server:

        def allowed(name, command):
            server.client_flags = authority[name].flags
            done = run(*command.split(), server=server, codes=(0, 5))
            assert done.returncode == 0 or "permission denied" in done.stderr
            return done.returncode == 0

        server.client_flags = authority["writer"].flags
        publish_releases(server, tmp_path)
        for denied, permitted, commands in [
            ("stranger", "reader", ["version log", "version diff v1", "get index --at v1"]),
            ("reader", "writer", ["version revert v1", "version tag v2 second", "version discard"]),
            ("writer", "operator", ["version untag first", "version keep 1"]),
        ]:
            for command in commands:
                assert not allowed(denied, command) and allowed(permitted, command), command
        assert numbers(server) == [4, 2]
        assert "version keep 1 --keyspace default" in server.log_text()
        server.client_flags = authority["stranger"].flags
        assert status(server)["versions"] == []


def test_discard_keep_and_untag_free_a_full_disk(small_disk, tmp_path):
    with Server(small_disk(128) / "data") as server:
        for name in ("tagged", "old", "head"):
            publish(server, tree(tmp_path / name, 6), *(["--tag", name] if name == "tagged" else []))
        run("push", tree(tmp_path / "large", 90), "--atomic", server=server, codes=(4, 5))
        leave_free(server, 12)
        assert log(server)["draft"] and state_bytes(server) > 30 * MIB
        for command in ("discard", "keep 1", "untag tagged"):
            leave_free(server, 12)
            run("version", *command.split(), server=server)
        assert (numbers(server), log(server)["retained_bytes"]) == ([3], 0)

        def is_reclaimed():
            # An earlier compaction may have ended the shortage, and a disk with space tolerates 8 MiB of garbage.
            if not status(server)["read_only"]:
                leave_free(server, 12)
            return state_bytes(server) < 12 * MIB

        wait_until(is_reclaimed, 60, "a state below 12 MiB", pause=0.1)
        run("verify", tmp_path / "head", server=server)


def leave_above_floor(server, mebibytes):
    # Flushes and compactions after a push move the free space by several MiB for some seconds.
    run("compact", server=server)
    spare = shutil.disk_usage(server.data_dir).free - int(metrics(server)["disk_floor_bytes"])
    (server.data_dir.parent / "ballast").write_bytes(bytes(spare - mebibytes * MIB))


def test_a_revert_that_fills_the_disk_blocks_neither_keep_nor_discard(small_disk, tmp_path):
    server = Server(small_disk(256) / "data", "--http", "127.0.0.1:0")
    refuse_packs(tmp_path, server)  # a revert copies no piece that is in a pack
    with server:
        publish(server, tree(tmp_path / "oldest", 1))
        for name in ("old", "head"):
            publish(server, tree(tmp_path / name, 30))
        leave_above_floor(server, 10)
        assert "read-only" in run("version", "revert", "v2", server=server, codes=(4, 5)).stderr
        # Still below the floor, but with space for the values that the discard writes back.
        leave_free(server, 55)
        assert log(server)["job"] == "reverting to v2"
        run("version", "keep", "2", server=server)
        assert run_json("version", "discard", server=server)["discarded"]
        assert (numbers(server), log(server)["draft"], log(server)["job"]) == ([3, 2], None, None)
        run("verify", tmp_path / "head", server=server)


def test_deletions_that_save_more_than_the_disk_holds_stop_at_its_floor(small_disk, tmp_path):
    numbers = random.Random(1)
    values = {f"{key}": base64.b64encode(numbers.randbytes(750_000)).decode() for key in range(100)}
    with Server(small_disk(192) / "data", "--http", "127.0.0.1:0") as server:
        root = publish(server, lines(tmp_path / "head", values))
        leave_above_floor(server, 5)
        run("push", lines(tmp_path / "small", {"a": "1"}), "--delete-anyway", server=server, codes=(5,))
        assert run_json("version", "discard", server=server)["discarded"]
        assert keyspace(server)["root"] == root
