"""The files that an application adds to its tree stay at their paths, through releases, rollbacks and failed starts."""

import contextlib
import os
import random
import re
import sqlite3
import subprocess
import sys
import threading

import pytest

from deployed_machine import Machine, release
from file_trees import read_tree
from local_files import write_tree
from shared_server import own_keyspace
from streamdiff_tools import BINARY, ROOT, run, run_json

server = own_keyspace


@pytest.fixture
def machine(tmp_path, server):
    with Machine(tmp_path, server) as made:
        yield made


@pytest.fixture
def once(tmp_path, server):
    with Machine(tmp_path, server, follows=False) as made:
        made.commands = list
        yield made


def move(machine, version):
    machine.move(version)
    machine.sync()
    return machine.result(version)


def set_aside(machine):
    folder = machine.dest / "set-aside"
    return sorted(read_tree(folder).values()) if folder.exists() else []


def traced(machine, *flags):
    """Runs one `deploy --once` under strace."""
    command = [BINARY, *machine.arguments(), "--server", machine.server.address]
    words = ["strace", "-fyo", machine.work / "calls", *flags, *command]
    return subprocess.run([str(word) for word in words], capture_output=True, text=True, timeout=120)


def wordpress(number):
    core = {"index.php": b"<?php // %d" % number, "wp-includes/version.php": b"%d" % number}
    content = {"wp-content/index.php": b"", "wp-content/plugins/akismet/akismet.php": b"%d" % number}
    return release(number) | core | content


@pytest.mark.quick
def test_wordpress_takes_four_releases_and_a_rollback_without_a_flag(machine, server):
    machine.commands = list
    machine.deploy(wordpress(1))
    plugin = "wp-content/plugins/forms"
    own = {}
    edits = [
        {"wp-config.php": b"password", ".htaccess": b"rules"},
        {f"{plugin}/forms.php": b"code", f"{plugin}/vendor/psr/cache/Item.php": b"no cache"},
        {"wp-content/uploads/2026/01/a.jpg": b"a", "wp-content/plugins/spam.php": b"spam"},
        {"wp-content/uploads/2026/02/b.jpg": b"b"},
    ]
    for number, edit in enumerate(edits, 2):
        own |= edit
        write_tree(machine.current, edit | {"wp-content/cache/page.html": b"stale"})
        source = write_tree(machine.work / f"build-{number}", wordpress(number))
        assert "warning" not in run("publish", source, machine.keyspace, server=server).stderr
        machine.result(number)
        assert read_tree(machine.current) == wordpress(number) | own

    for name in ("wp-content/plugins/spam.php", "wp-content/uploads/2026/01/a.jpg"):
        (machine.current / name).unlink()
        del own[name]
    own["wp-config.php"] = b"new password"
    (write_tree(machine.current, {"saved": own["wp-config.php"]}) / "saved").replace(machine.current / "wp-config.php")
    run("rollback", machine.keyspace, server=server)
    assert "/000004-v4-" in machine.result(4)["tree"]
    assert read_tree(machine.current) == wordpress(4) | own and not set_aside(machine)
    paths = [".htaccess", "wp-config.php", f"{plugin}/", "wp-content/uploads/"]
    assert run_json("rollout", "status", server=server)["machines"][0]["application_files"] == paths
    assert ", ".join(paths) in run("status", machine.keyspace, server=server).stdout
    assert not machine.warnings() and "uploads" not in run("health", machine.keyspace, server=server).stdout


@pytest.mark.parametrize("fails", [False, True])
def test_what_the_old_process_does_until_its_restart_reaches_the_live_tree(machine, fails):
    machine.deploy(1)
    before = {"saved": b"old", "both": b"old", "done": b"job", "app.log": b"a", "uploads/a": b"a"}
    old = write_tree(machine.current.resolve(), before)
    gate = machine.mark("wait-exec-2")
    if fails:
        machine.mark("fail-exec-2")
    machine.publish(2)
    machine.wait(lambda: 2 in machine.ran("exec"), "the command")
    assert read_tree(machine.current) == release(2) | before

    write_tree(old, {"lib/late": b"late", "later/a": b"later", "uploads/b": b"b", "app.log": b"ab"})
    for tree, name, content in ((old, "saved", b"new"), (old, "both", b"by v1"), (machine.current, "both", b"by v2")):
        (write_tree(tree, {"new": content}) / "new").replace(tree / name)
    (old / "done").unlink()
    gate.unlink()
    assert machine.result(2).get("rolled_back", False) == fails
    after = {"saved": b"new", "both": b"by v2", "app.log": b"ab", "uploads/a": b"a", "uploads/b": b"b"}
    assert read_tree(machine.current) == release(1 if fails else 2) | after | {"lib/late": b"late", "later/a": b"later"}
    assert set_aside(machine) == [b"by v1", b"job"]


@pytest.mark.parametrize("kept", [1, 2])
def test_a_claimed_path_is_set_aside_and_returns_with_a_rollback(once, kept):
    once.flags += [f"--keep={kept}"]
    once.deploy(1)
    own = {"lib/local.ini": b"mine", "media/photo": b"photo", "uploads/a": b"a"}
    write_tree(once.current, own)
    second = release(2) | {"lib/local.ini": b"theirs", "media": b"a file", "uploads/.keep": b""}
    once.deploy(second)
    once.says("could not carry these files on this machine: lib/local.ini, media/. ")
    assert read_tree(once.current) == second | {"uploads/a": b"a"} and set_aside(once) == [b"mine", b"photo"]
    move(once, 1)
    assert read_tree(once.current) == release(1) | own and not set_aside(once)


@pytest.mark.parametrize("fails", [False, True])
def test_a_path_that_a_check_has_claimed_returns_with_the_former_version(once, fails):
    build = "test ! -e build || { mkdir out; echo built | tee settings out/main; }"
    start = 'test ! -e "$STREAMDIFF_TREE/broken"'
    once.commands = lambda: [f'--check=cd "$STREAMDIFF_TREE"; {build}', f"--exec={start}"]
    once.deploy(1)
    own = {"settings": b"mine", "out/main": b"mine too", "out/other": b"other"}
    write_tree(once.current, own)
    once.publish(release(2) | {"build": b""} | ({"broken": b""} if fails else {}))
    run(*once.arguments(), server=once.server, codes=(1 if fails else 0,))
    if not fails:
        assert set_aside(once) == [b"mine", b"mine too"]
        move(once, 1)
    assert read_tree(once.current) == release(1) | own and not set_aside(once)


def test_a_check_that_fails_in_a_kept_tree_adds_nothing_to_the_live_one(once):
    stop = once.work / "stop"
    once.commands = lambda: [f'--check=test ! -e "{stop}" || {{ touch "$STREAMDIFF_TREE/report"; false; }}']
    once.deploy(1)
    write_tree(once.current, {"upload": b"mine"})
    once.deploy(2)
    stop.touch()
    once.move(1)
    run(*once.arguments(), server=once.server, codes=(1,))
    assert read_tree(once.current) == release(2) | {"upload": b"mine"}
    stop.unlink()
    once.deploy(3)
    assert read_tree(once.current) == release(3) | {"upload": b"mine"}


@pytest.mark.parametrize("kept", [1, 2])
def test_an_absolute_link_into_its_own_tree_leads_into_the_live_one(once, kept):
    once.flags += [f"--keep={kept}"]
    once.deploy(1)
    first = write_tree(once.current.resolve(), {"storage/photo": b"photo"})
    (first / "lib/storage").symlink_to(first / "storage")
    for step in (lambda: once.deploy(2), lambda: once.deploy(3), lambda: move(once, 2)):
        step()
        assert (once.current / "lib/storage").readlink() == once.current.resolve() / "storage"
        assert (once.current / "lib/storage/photo").read_bytes() == b"photo" and not set_aside(once)


def test_caches_and_disposable_paths_go_with_their_tree(once):
    once.flags += ["--keep=1", "--disposable=*.tmp", "--disposable=/work/tmp"]
    shipped = {"app/deep/cache/.keep": b"", "lib/shipped.tmp": b"shipped"}
    once.deploy(release(1) | shipped)
    caches = ["cache/a", "var/cache/a", "lib/.cache/a", "app/deep/cache/a", "tagged/b/a"]
    others = ["lib/__pycache__/a.pyc", "app.pid", "lib/a.tmp", "work/tmp/a"]
    own = {"var/uploads/a": b"a", "work/b": b"b", "cache/store/CURRENT": b"1", "cache/store/LOCK": b""}
    own |= {"uploads/CACHEDIR.TAG": b"no signature", "uploads/b": b"b", "plant.pid": b"a diagram" * 100}
    tag = {"tagged/CACHEDIR.TAG": b"Signature: 8a477f597d28d172789f06886806bc55\n"}
    write_tree(once.current, dict.fromkeys(caches + others, b"stale") | tag | own)
    once.deploy(release(2) | shipped)
    assert read_tree(once.current) == release(2) | shipped | own and not set_aside(once)

    with contextlib.closing(sqlite3.connect(once.current / "cache/orders")) as database:
        database.execute("create table t(x)")
    once.publish(3)
    assert "database cache/orders" in run(*once.arguments(), server=once.server, codes=(5,)).stderr
    once.flags += ["--disposable=*", "--exclude=.env"]
    write_tree(once.current, {".env": b"secret"})
    run(*once.arguments(), server=once.server)
    assert read_tree(once.current) == release(3) | {".env": b"secret"} and not set_aside(once)


def test_the_output_of_a_check_is_replaced_and_the_files_among_it_are_carried(once):
    build = "mkdir -p out/$n empty; cp number out/$n/code; cp number out/main; echo checked >> app.log; test $n != 4"
    once.commands = lambda: [f'--check=cd "$STREAMDIFF_TREE"; n=$(cat number); {build}']
    once.deploy(1)
    own = {"out/1/upload": b"mine", "empty/upload": b"mine", "app.log": b"served"}
    write_tree(once.current, own)

    def expected(number):
        return release(number) | own | dict.fromkeys([f"out/{number}/code", "out/main"], b"%d" % number)

    for number in (2, 3):
        once.deploy(number)
        assert read_tree(once.current) == expected(number)
    move(once, 2)
    once.publish(4)
    run(*once.arguments(), server=once.server, codes=(1,))
    assert read_tree(once.current) == expected(2) and not set_aside(once)


@pytest.mark.parametrize("is_withdrawn", [False, True])
def test_a_kill_between_the_move_and_the_switch_hides_nothing(once, is_withdrawn):
    once.flags += ["--keep=1"]
    once.deploy(1)
    own = {"uploads/a": b"a", "config": b"mine"}
    write_tree(once.current, own)
    once.publish(2)
    assert traced(once, "-Pcurrent", "-einject=renameat:signal=KILL").returncode
    assert (once.current / "uploads").is_symlink() and (once.current / "number").read_bytes() == b"1"
    own["uploads/b"] = b"b"
    write_tree(once.current, {"uploads/b": b"b"})
    number = 1 if is_withdrawn else 2
    move(once, number)
    assert read_tree(once.current) == release(number) | own and not set_aside(once)


def test_a_displaced_file_returns_after_a_kill_right_after_the_switch(once):
    once.deploy(1)
    own = {"settings": b"mine"}
    write_tree(once.current, own)
    once.deploy(release(2) | {"settings": b"theirs"})
    once.publish(3)
    assert traced(once, "-Psettings", "-einject=renameat:signal=KILL").returncode
    assert read_tree(once.current) == release(3)
    move(once, 3)
    assert read_tree(once.current) == release(3) | own and not set_aside(once)


def test_the_hold_for_a_leveldb_at_the_top_does_not_advise_to_share_it(once):
    once.deploy(1)
    write_tree(once.current, {"CURRENT": b"MANIFEST-1", "LOCK": b"", "MANIFEST-1": b"data"})
    once.publish(2)
    message = run(*once.arguments(), server=once.server, codes=(5,)).stderr
    assert "a directory of its own" in message and "--shared" not in message


@pytest.mark.parametrize("error", ["EINVAL", "EXDEV"])
def test_a_directory_that_cannot_be_exchanged_moves_later_or_holds(once, error):
    """NFS exchanges nothing, and overlayfs moves no directory of an image's layer."""
    once.deploy(1)
    own = {"uploads/a": b"a", "other/b": b"b"}
    write_tree(once.current, own)
    once.publish(2)
    done = traced(once, "-Puploads", f"-einject=renameat2:error={error}")
    is_held = error == "EXDEV"
    assert done.returncode == (5 if is_held else 0) and ("'leave /uploads/'" in done.stderr) == is_held
    assert read_tree(once.current) == release(1 if is_held else 2) | own
    move(once, 2)
    assert read_tree(once.current) == release(2) | own


def test_no_switch_looks_into_a_directory_that_moves(once):
    once.flags += ["--keep=2"]
    once.deploy(1)
    uploads = {f"uploads/photo-{number}": b"" for number in range(200)}
    write_tree(once.current, uploads)
    for change in (lambda: once.publish(2), lambda: once.move(1), lambda: once.publish(3)):
        change()
        assert traced(once, "-etrace=%file,getdents64").returncode == 0
        calls = (once.work / "calls").read_text()
        assert '"photo-' not in calls and not re.search(r"getdents64\(\d+<[^>]*/uploads>", calls)
    assert read_tree(once.current) == release(3) | uploads


def test_a_rocksdb_that_is_written_throughout_stays_sound(machine):
    program = machine.work / "writer"
    subprocess.run(["cc", "-o", program, ROOT / "tools/tests/shims/rocksdb_writer.c", "-lrocksdb"], check=True)
    machine.deploy(1)
    command = [program, machine.current / "db", "", "1"]
    content, done = {}, threading.Event()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as writer:

        def write():
            chance = random.Random(1)
            while not done.wait(0.005):
                key, value = f"{len(content):06}", chance.randbytes(20).hex()
                for line in (f"put {key} {value}", "write", chance.choice(["flush", "flush", "compact"])):
                    print(line, file=writer.stdin, flush=True)
                    if writer.stdout.readline() != "ok\n":
                        return
                content[key] = value

        def await_writes():
            enough = len(content) + 3
            machine.wait(lambda: len(content) >= enough or writer.poll(), "more writes")
            assert writer.poll() is None

        thread = threading.Thread(target=write)
        thread.start()
        try:
            for step in (lambda: machine.deploy(2), lambda: machine.deploy(3), lambda: move(machine, 2)):
                await_writes()
                step()
            machine.mark("fail-exec-4")
            assert machine.deploy(4)["rolled_back"]
            await_writes()
        finally:
            done.set()
            thread.join()
    copy = f"{machine.keyspace}-copy"
    run("push", f"rocksdb:{(machine.current / 'db').resolve()}", "--keyspace", copy, server=machine.server)
    for key in (min(content), max(content)):
        assert run("get", key, "--keyspace", copy, server=machine.server).stdout.strip() == content[key]
    keyspaces = run_json("status", server=machine.server)["keyspaces"]
    assert [each["entries"] for each in keyspaces if each["name"] == copy] == [len(content)]


def test_a_leveldb_among_the_versions_files_holds_until_the_printed_commands_have_run(once):
    once.deploy(release(1) | {"var/db/.keep": b""})
    store = {"var/db/CURRENT": b"1", "var/db/LOCK": b"", "var/db/000003.log": b"rows"}
    write_tree(once.current, store)
    once.publish(release(2) | {"var/db/.keep": b""})
    said = run(*once.arguments(), server=once.server, codes=(5,)).stderr
    flag, commands = re.search(r"give (--shared \S+) after `(.*)`", said).groups()
    subprocess.run(commands, shell=True, check=True)
    run(*once.arguments(), *flag.split(), server=once.server)
    assert (once.current / "number").read_bytes() == b"2" and read_tree(once.dest / "shared").items() >= store.items()


def test_a_sqlite_database_stays_one_database_in_its_own_directory_and_in_a_rollback(once):
    def insert(database, value):
        database.executescript(
            f"pragma journal_mode=wal; create table if not exists t(x); insert into t values ({value})"
        )

    def connect(name):
        return once.enter_context(contextlib.closing(sqlite3.connect(once.current / name, isolation_level=None)))

    once.deploy(1)
    (once.current / "data").mkdir()
    databases = {"data/shop.db": connect("data/shop.db")}
    insert(databases["data/shop.db"], 1)
    once.deploy(2)
    databases["loose.db"] = connect("loose.db")
    insert(databases["loose.db"], 1)
    move(once, 1)
    for name, database in databases.items():
        insert(database, 2)
        script = f"import sqlite3; print(sqlite3.connect('{name}').execute('select sum(x) from t').fetchone())"
        assert subprocess.check_output([sys.executable, "-c", script], cwd=once.current, text=True) == "(3,)\n"


def test_a_restart_keeps_an_edit_until_an_operator_asks_for_a_retry(machine, server):
    machine.deploy(1)
    write_tree(machine.current, {"lib/0": b"emergency fix", "upload": b"mine"})
    machine.restart()
    assert not machine.result(1)["switched"] and (machine.current / "lib/0").read_bytes() == b"emergency fix"
    machine.reports("failed", "pull")
    assert "edited: lib/0" in run("health", machine.keyspace, server=server, codes=(1,)).stdout
    run("rollout", "retry", server=server)
    machine.reports("current")
    assert read_tree(machine.current) == release(1) | {"upload": b"mine"} and machine.ran("exec") == [1, 1]


def test_a_delete_line_is_obeyed_with_room_to_spare_but_not_by_a_rollback(once):
    lines = {".streamdiffholds": b"delete /dumps/\ndelete /lib/\n"}
    once.deploy(1)
    write_tree(once.current, {"dumps/a": b"a", "lib/core": b"core", "upload": b"mine"})
    once.deploy(release(2) | lines)
    assert read_tree(once.current) == release(2) | lines | {"upload": b"mine"}
    assert not {b"a", b"core"} & set(read_tree(once.dest).values())
    once.deploy(3)
    write_tree(once.current, {"dumps/b": b"b"})
    move(once, 2)
    assert (once.current / "dumps/b").exists()


@pytest.mark.parametrize("cause", ["archive", "no seal"])
def test_nothing_is_carried_out_of_an_archive_or_a_tree_without_a_seal(once, cause):
    once.flags += ["--keep=1"]
    pushing = ["--archive"] if cause == "archive" else []
    once.deploy(1, *pushing)
    write_tree(once.current, {"uploads/a": b"mine"})
    for seal in once.dest.glob(".streamdiff-atomic/seals/*") if cause == "no seal" else ():
        os.unlink(seal)
    once.deploy(2, *pushing)
    assert read_tree(once.current) == release(2) and b"mine" in set_aside(once)
