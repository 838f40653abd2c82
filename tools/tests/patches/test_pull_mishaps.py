"""What is wrong with one file of a pull costs that file, and an interruption costs at most the patch again."""

import os
import random
import secrets
import shutil
import signal
import stat
import subprocess

import pytest

from background_command import BackgroundCommand
from channels import push_to_channel
from deploy_commands import deploying_once
from file_trees import read_tree
from local_files import write_tree
from mishaps import Link, killed_write, weights
from monitoring import metrics
from streamdiff_tools import BINARY, Server, freeze, observe, run, run_json, wait_until

MB = 1_000_000
MODEL = 2 * MB
# A tenth of the model: far more than its patch, and far less than a comparison.
SMALL = MODEL // 10
SAVED = ".streamdiff-0000000000000003.part"


def checkpoint(step, size=MODEL, spacing=250):
    return {
        "model/weights": weights(1, size, step, spacing),
        "model/config.json": b'{"step": %d}' % step,
        "optimizer.pt": random.Random(step).randbytes(300_000),
        "tokens": b"the same in every step",
    }


def without(files, *names):
    return {name: content for name, content in files.items() if name not in names}


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("server") / "data", "--http", "127.0.0.1:0") as running:
        yield running


class Keyspace:
    """A keyspace of its own on a server, and pulls from it through a proxy that counts."""

    def __init__(self, server, work):
        self.server = server
        self.work = work
        self.flags = ("--keyspace", secrets.token_hex(8))
        self.link = Link(work, server.address)
        self.dest = work / "dest"

    def push(self, files, *flags, is_atomic=True):
        shutil.rmtree(self.work / "source", ignore_errors=True)
        source = write_tree(self.work / "source", files)
        run("push", source, *self.flags, "--delete-anyway", *flags, *["--atomic"] * is_atomic, server=self.server)

    def command(self, *flags, dest=None):
        return ("pull", dest or self.dest, *self.flags, *flags)

    def deployment(self, *flags, dest=None):
        return deploying_once(dest or self.dest, *flags, name=self.flags[1])

    def pull(self, *flags, dest=None):
        return self.link.run(*self.command(*flags, dest=dest))

    def update(self, old, new, is_atomic=True):
        """Pulls `old`, and then publishes `new`."""
        self.push(old, is_atomic=is_atomic)
        self.pull()
        self.push(new, is_atomic=is_atomic)

    def holds(self, files, dest=None):
        return read_tree(dest or self.dest) == files

    def counter(self, name):
        return observe(self.server)["counters"][name]


@pytest.fixture
def keyspace(shared, tmp_path):
    return Keyspace(shared, tmp_path)


@pytest.mark.main_rows("unversioned")
@pytest.mark.parametrize("is_atomic", [True, False], ids=["versioned", "unversioned"])
def test_clients_with_the_same_selection_share_one_patch(keyspace, tmp_path, is_atomic):
    keyspace.push(checkpoint(0), is_atomic=is_atomic)
    ways = {"a": ("--exclude", "optimizer.pt"), "b": ("--exclude", "*.pt"), "c": ("--path", "model")}
    for name, flags in ways.items():
        keyspace.pull(*flags, dest=tmp_path / name)
    write_tree(tmp_path / "a", {"optimizer.pt": b"local"})
    before, hits = keyspace.counter("patches_encoded"), keyspace.counter("patch_hits")
    keyspace.push(checkpoint(1), is_atomic=is_atomic)
    for name, flags in ways.items():
        pulled = keyspace.pull(*flags, dest=tmp_path / name)
        assert (pulled.summary["patches"], pulled.summary.get("patch_fallback")) == (1, None)
        assert pulled.carried < SMALL
        assert keyspace.counter("patch_hits") == (hits := hits + 1)
    assert keyspace.holds({**checkpoint(1), "optimizer.pt": b"local"}, tmp_path / "a")
    assert keyspace.holds(without(checkpoint(1), "optimizer.pt"), tmp_path / "b")
    assert keyspace.holds(without(checkpoint(1), "optimizer.pt", "tokens"), tmp_path / "c")
    # A push to a keyspace without versions is also encoded whole.
    assert keyspace.counter("patches_encoded") - before == (1 if is_atomic else 2)


@pytest.mark.main_rows("versioned")
@pytest.mark.parametrize("is_atomic", [True, False], ids=["versioned", "unversioned"])
def test_changes_to_files_that_the_patch_does_not_use_keep_the_shared_patch(keyspace, is_atomic):
    before = keyspace.counter("patches_encoded")
    old, new = (without(checkpoint(step), "optimizer.pt") for step in (0, 1))
    keyspace.update(old, new, is_atomic=is_atomic)
    other = shutil.copytree(keyspace.dest, keyspace.work / "other")
    assert keyspace.pull("--delete", dest=other).summary["patches"] == 1
    write_tree(keyspace.dest, {"tokens": b"edited", "model/notes": b"added"})
    (keyspace.dest / "model/weights").chmod(0o600)
    pulled = keyspace.pull("--delete")
    assert (pulled.summary["patches"], pulled.summary["entries_deleted"]) == (1, 1)
    assert pulled.carried < SMALL
    assert keyspace.counter("patches_encoded") - before == 1
    run("verify", keyspace.dest, *keyspace.flags, server=keyspace.server)


def test_a_copy_of_an_older_version_is_recognized_without_a_record(keyspace):
    for step in range(4):
        keyspace.push(without(checkpoint(step), "optimizer.pt"))
    write_tree(keyspace.dest, {**without(checkpoint(1), "optimizer.pt"), "model/config.json": b"edited"})
    assert keyspace.pull("--delete").carried < SMALL
    assert keyspace.holds(without(checkpoint(3), "optimizer.pt"))


def test_a_partial_patch_leaves_names_that_are_taken_to_the_comparison(keyspace):
    base = {f"keep/{number}": b"%d" % number for number in range(9)}
    old = {**base, "weights": weights(1, MODEL), "gone/file": b"1", "lost/file": b"2"}
    new = {**base, "weights": weights(1, MODEL, 1), "a": b"a file", "b/file": b"3", "lost/file": b"2", "lost/new": b"4"}
    keyspace.update(old, new)
    shutil.rmtree(keyspace.dest / "lost")
    write_tree(keyspace.dest, {"a/local": b"in a directory", "b": b"a file", "gone/local": b"5"})
    pulled = keyspace.pull("--delete")
    assert (pulled.summary["patches"], pulled.summary["entries_skipped"]) == (1, 0)
    assert pulled.carried < SMALL
    run("verify", keyspace.dest, *keyspace.flags, server=keyspace.server)
    assert keyspace.holds(new)


def test_the_guard_counts_what_a_partial_patch_leaves_out_before_any_write(keyspace):
    keyspace.update(checkpoint(0, spacing=2), checkpoint(1, spacing=2))
    write_tree(keyspace.dest, {"tokens": b"edited", **{f"local/{number}": b"%d" % number for number in range(9)}})
    before = read_tree(keyspace.dest)
    hits = keyspace.counter("patch_hits")
    assert "more than half" in keyspace.link.run(*keyspace.command("--delete"), code=5).errors
    assert keyspace.counter("patch_hits") == hits + 1
    assert keyspace.holds(before)


def test_a_large_fallback_says_why_in_the_summary_the_json_and_the_counter(keyspace):
    def counted(reason="other_files"):
        return metrics(keyspace.server)[f'patch_fallbacks_total{{reason="{reason}"}}']

    old, new = ({"first": weights(1, MODEL, step), "second": weights(2, MODEL, step)} for step in (0, 1))
    keyspace.update(old, new)
    other = shutil.copytree(keyspace.dest, keyspace.work / "other")
    for dest in (keyspace.dest, other):
        write_tree(dest, {"second": weights(3, MODEL)})
    before = counted()
    pulled = keyspace.pull("--delete")
    assert pulled.summary["patches"] == 1 and "different old versions" in pulled.summary["patch_fallback"]
    assert MODEL < pulled.carried < MODEL + SMALL
    text = run(*keyspace.command("--delete", dest=other), server=keyspace.server).stdout
    assert "compared the other files, because the two sides have different old versions" in text
    wait_until(lambda: counted() == before + 2, 60, "the counter")
    assert counted("unknown_base") > 0, "the push had no base"
    assert keyspace.holds(new) and keyspace.holds(new, other)


def saved_bytes(dest):
    return sum(path.stat().st_size for path in dest.rglob(SAVED))


@pytest.fixture
def large(keyspace):
    """An update whose patch has over a megabyte. Returns the new files, and the bytes of a pull."""
    old, new = ({"weights": weights(1, 5 * MB, step, spacing=4)} for step in (0, 1))
    keyspace.push(old)
    keyspace.pull()
    keyspace.link.run(*keyspace.deployment("--exclude=*.log", dest=keyspace.work / "deployed"))
    keyspace.push(new)
    clean = keyspace.pull("--delta=always", "--delete", dest=write_tree(keyspace.work / "clean", old))
    assert clean.summary["patches"] == 1 and 1.2 * MB < clean.carried < 3.5 * MB
    return new, clean.carried


def test_a_large_patch_continues_after_a_break_and_after_a_kill(keyspace, large):
    new, clean = large
    cut = keyspace.link.cut(MB, *keyspace.command("--at=@newest"))
    assert cut.summary["patches"] == 1 and cut.summary["bytes_received"] < clean + 200_000
    assert keyspace.holds(new)

    deployed = keyspace.work / "deployed"
    command = keyspace.deployment("--exclude=*.log", dest=deployed)
    keyspace.link.kill(MB, *command, once=lambda: saved_bytes(deployed) > 0.8 * MB)
    assert [stat.S_IMODE(path.stat().st_mode) for path in deployed.rglob(SAVED)] == [0o600]
    again = keyspace.link.run(*command)
    assert again.summary["patches"] == 1 and again.carried < clean - 0.7 * MB
    assert keyspace.holds(new, deployed / "current") and not saved_bytes(deployed)


@pytest.mark.main_rows("damaged")
@pytest.mark.parametrize("place", [0, 100_000], ids=["other-patch", "damaged"])
def test_a_saved_beginning_that_does_not_fit_costs_the_patch_again(keyspace, large, place):
    new, clean = large
    keyspace.link.kill(MB, *keyspace.command("--at=@newest"), once=lambda: saved_bytes(keyspace.dest) > 0.8 * MB)
    with (keyspace.dest / SAVED).open("r+b") as saved:
        saved.seek(place)
        saved.write(bytes(32))
    again = keyspace.pull()
    assert (again.summary["patches"], again.summary.get("patch_failure")) == (1, None)
    assert clean * 0.9 < again.carried < 2 * clean
    assert keyspace.holds(new)


def test_a_pull_that_is_killed_between_files_still_has_the_base_of_its_patch(keyspace):
    """Without versions, the server has only the whole patch. A comparison would replace the first file at once."""
    old, new = ({"a": bytes(65 << 20) + b"%d" % step, "z": weights(1, MODEL, step)} for step in (0, 1))
    keyspace.update(old, new, is_atomic=False)
    keyspace.link.kill_while_writing(MODEL // 2, *keyspace.command())
    assert (keyspace.dest / "a").read_bytes()[-1:] == b"0"
    assert keyspace.pull().carried < MODEL / 4
    assert keyspace.holds(new)


def test_a_pull_of_a_snapshot_is_patched_from_a_later_version(keyspace):
    old, new = (without(checkpoint(step), "optimizer.pt") for step in (0, 1))
    keyspace.push(old)
    index = run_json("snapshot", "create", server=keyspace.server)["index"]
    keyspace.push(new)
    write_tree(keyspace.dest, new)
    assert keyspace.pull("--delete", "--at", index).carried < SMALL
    assert keyspace.holds(old)


@pytest.mark.main_rows("15")
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_keeps_a_large_partial_file(keyspace, number):
    files = {"weights": weights(1, 12 * MB)}
    keyspace.push(files)
    command = keyspace.command("--chunk-max=256KiB", "--rate-max=8MB")
    keyspace.link.kill_while_writing(3 * MB, *command, number=number)
    assert not (keyspace.dest / "weights").exists()
    assert keyspace.pull().carried < 10 * MB
    assert keyspace.holds(files)


def test_a_pull_spools_in_dest_only_if_the_result_still_fits(keyspace, small_disk):
    old, new = ({"weights": weights(1, 4 * MB, step)} for step in (0, 1))
    keyspace.push(old)
    keyspace.push(new)
    keyspace.link.environment["TMPDIR"] = small_disk(2)
    roomy, tight = (write_tree(small_disk(mebibytes) / "dest", old) for mebibytes in (14, 10))
    assert keyspace.pull("--delete", dest=roomy).carried < SMALL
    assert "space" in keyspace.pull("--delete", dest=tight).summary["patch_fallback"]
    assert keyspace.holds(new, roomy) and keyspace.holds(new, tight)


def test_a_repository_patches_a_disturbed_destination_if_it_has_what_the_patch_needs(tmp_path):
    repository = ("--repo", tmp_path / "repo")
    run("repo", "init", tmp_path / "repo")
    steps = [{**without(checkpoint(step), "optimizer.pt"), "model/config.json": b"{}"} for step in range(3)]
    run("push", write_tree(tmp_path / "source", steps[0]), *repository)
    ways = {"edited": (), "excluding": ("--exclude=tokens",), "selecting": ("--path=model",), "lacking": ()}
    for name, flags in ways.items():
        run("pull", tmp_path / name, *flags, *repository)
    for files in steps[1:]:
        run("push", write_tree(tmp_path / "source", files), *repository)
    write_tree(tmp_path / "edited", {"model/config.json": b"edited"})
    write_tree(tmp_path / "lacking", {"model/weights": weights(2, MODEL)})
    for name, flags in ways.items():
        pulled = run_json("pull", tmp_path / name, "--delete", *flags, *repository)
        if name == "lacking":
            assert pulled["patches"] == 0 and "edited or missing" in pulled["patch_fallback"]
        else:
            assert pulled["patches"] == 2 and pulled["bytes_received"] < MODEL / 4
        is_equal = read_tree(tmp_path / name) == without(steps[2], *["tokens"] * bool(flags))
        assert is_equal
    put_back = write_tree(tmp_path / "edited", {**steps[1], "tokens": b"edited"})
    assert run_json("pull", put_back, "--delete", *repository)["bytes_received"] < MODEL / 4


def test_a_killed_reader_of_a_repository_does_not_fetch_its_saved_patch_again(tmp_path):
    old, new = ({"weights": weights(1, 5 * MB, step, spacing=4)} for step in (0, 1))
    run("repo", "init", tmp_path / "repo")
    for files in (old, new):
        run("push", write_tree(tmp_path / "source", files), "--repo", tmp_path / "repo")
    command = ("pull", write_tree(tmp_path / "dest", old), "--delete", "--repo", tmp_path / "repo")
    killed = subprocess.run([BINARY, *command], env=os.environ | killed_write(tmp_path, MB), timeout=120)
    assert killed.returncode == -signal.SIGKILL and saved_bytes(tmp_path / "dest") > MB
    again = run_json(*command)
    assert again["patches"] == 1 and again["bytes_received"] < SMALL
    is_equal = read_tree(tmp_path / "dest") == new
    assert is_equal


def test_a_group_encodes_once_and_starts_when_the_tag_moves(group, tmp_path):
    def totals(name):
        return [observe(member)["counters"][name] for member in group.replicas]

    leader, (first, second) = group.leader(), group.followers()
    sources = [write_tree(tmp_path / f"v{step}", {"weights": weights(1, MODEL, step)}) for step in range(3)]
    run("push", sources[0], "--atomic", "--tag=stable", server=leader)
    with BackgroundCommand(tmp_path, "pull", tmp_path / "a", "--follow", "--at=stable", "--json", server=first) as a:
        a.wait_until(a.lines, "the first round")
        freeze(a.process.pid)
        push_to_channel(sources[1], "stable", "--base", sources[0], server=leader)
        wait_until(lambda: observe(first)["counters"]["patches_fetched"] == 1, 60, "the patch, before the pull asks")
        a.process.send_signal(signal.SIGCONT)
        a.wait_until(lambda: len(a.lines()) == 2, "the second round")
        assert a.lines()[1]["patches"] == 1
    assert totals("patches_encoded") == [0, 0, 0]

    run("push", sources[2], "--delta=never", server=leader)
    for member in (first, second):
        dest = shutil.copytree(sources[0], tmp_path / f"from-{member.port}")
        assert run_json("pull", dest, "--delete", "--at=@newest", server=member)["patches"] == 1
        run("verify", dest, "--at=@newest", server=leader)
    assert sum(totals("patches_encoded")) == 1


@pytest.mark.main_rows("1")
@pytest.mark.parametrize("seed", range(int(os.environ.get("STREAMDIFF_SEEDS", 8))))
def test_any_mix_of_mishaps_costs_the_patch_and_the_disturbed_files(keyspace, seed):
    chance = random.Random(seed)
    names = [f"{chance.choice(['', 'a/', 'a/b/', 'c/'])}file{number}" for number in range(9)] + ["a/model"]
    sizes = {name: chance.choice([10, 3000, 40_000, 300_000]) for name in names} | {"a/model": 900_000}
    old = {name: weights(number, sizes[name]) for number, name in enumerate(names)}
    new = {name: weights(number, sizes[name], chance.choice([0, 1, 1])) for number, name in enumerate(names)}
    new |= {"a/model": weights(9, 900_000, 1), "new/file": chance.randbytes(2000), "a/renamed": new.pop(names[0])}
    del new[names[1]]
    selection, is_selected = chance.choice(
        [
            ((), lambda name: True),
            (("--exclude", "file[23]"), lambda name: not name.endswith(("file2", "file3"))),
            (("--path", "a"), lambda name: name.startswith("a/")),
        ]
    )
    deploys = chance.random() < 0.4
    command = keyspace.deployment(*selection) if deploys else keyspace.command(*selection, "--delete")
    tree = keyspace.dest / "current" if deploys else keyspace.dest
    keyspace.push(old)
    keyspace.link.run(*command)
    keyspace.push(new)
    # A file that is renamed into the selection is new to it, also in an undisturbed pull.
    clean = keyspace.pull(*selection, "--delete", dest=write_tree(keyspace.work / "clean", old))
    assert clean.summary["patches"] == 1

    allowed = 50_000
    for name in chance.sample([name for name in names[1:-1] if is_selected(name)] + ["a/added"], k=1 + seed % 2):
        if name in old and chance.random() < 0.3:
            (tree / name).unlink()
        else:
            write_tree(tree, {name: chance.randbytes(sizes.get(name, 5000))})
        allowed += sizes.get(name, 5000) * 1.02
    if chance.random() < 0.5:
        keyspace.link.environment["TMPDIR"] = "/proc"
    attempts = []
    if chance.random() < 0.5:
        attempts.append(keyspace.link.kill(chance.randrange(500, 3500), *command))
    if chance.random() < 0.5:
        attempts.append(keyspace.link.kill_while_writing(chance.randrange(1, 500_000), *command))
    is_cut = chance.random() < 0.5
    attempts.append(keyspace.link.cut(chance.randrange(500, 1500), *command) if is_cut else keyspace.link.run(*command))

    assert keyspace.holds({name: content for name, content in new.items() if is_selected(name)}, tree)
    assert sum(each.carried for each in attempts) <= 2 * clean.carried * (len(attempts) + is_cut) + allowed
