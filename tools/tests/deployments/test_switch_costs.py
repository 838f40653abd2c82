"""A switch costs few walks and syncs, and a power cut at any of its steps leaves a whole tree."""

import collections
import os
import re
import shutil
import subprocess

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import SOURCE, shim
from deployed_machine import Machine
from file_trees import read_entries, read_tree
from local_files import write_tree
from loop_disk import FORMATS, CannotMountError, LoopDisk
from shared_server import own_keyspace

server = own_keyspace

# A smaller tree gets no spare one.
FILES = 500
OWN = {"uploads/photo": b"photo", "d1/settings": b"settings"}


def release(number, files=FILES):
    same = {f"d{index % 4}/f{index}": b"%d." % index for index in range(files)}
    return same | {"number": b"%d" % number, f"new{number}/file": b"new in %d" % number}


@pytest.fixture
def disk(request, tmp_path):
    try:
        made = LoopDisk(tmp_path, getattr(request, "param", "ext4"))
    except CannotMountError:
        pytest.skip("needs the right to mount this file system")
    with made:
        yield made


@pytest.fixture
def machine(tmp_path, server, disk):
    with Machine(tmp_path, server) as made:
        made.dest = disk.path / "dest"
        yield made


def start(machine, *prefix):
    command = BackgroundCommand(machine.work, *machine.arguments(), server=machine.server, prefix=prefix)
    machine.pulls.append(machine.enter_context(command))


def count_calls(trace):
    """Counts the syncs, and the calls for each unchanged file and directory."""
    calls = collections.Counter(re.findall(r"(fsync|syncfs)\(", trace))
    calls.update(re.findall(r'(\w+)\(\d+<[^>]*>, "(?:d3/)?f7"', trace.replace("statx", "newfstatat")))
    # A listing takes one call for the names, and one to find their end.
    calls["listings"] = len(re.findall(r"getdents64\(\d+<[^>]*/d3>", trace)) // 2
    return +calls


@pytest.mark.main_rows("ext4")
@pytest.mark.parametrize("disk", FORMATS, indirect=True)
def test_a_small_change_costs_few_walks_and_syncs(machine, disk):
    log = machine.work / "calls"
    machine.commands = list
    calls = "trace=%%stat,linkat,unlinkat,openat,getdents64,fsync,syncfs,renameat"
    start(machine, "strace", "-Dfy", "--seccomp-bpf", "-o", log, "-e", calls)
    machine.deploy(release(1))
    machine.deploy(release(2))
    offset = log.stat().st_size
    machine.deploy(release(3))
    # An idle machine's audit may come before the next tree, or after the scan of the spare one.
    trace = log.read_text()[offset:]
    trace = trace[trace.index("trees/.next") : trace.rindex("/spare/")]
    before, after = map(count_calls, re.split(r'renameat\(.*"current"', trace))
    whole = count_calls(log.read_text()[offset:])
    assert whole["syncfs"] == (2 if disk.kind == "unjournaled" else 0)
    assert whole["fsync"] <= 8
    assert (before["newfstatat"], before["linkat"], before["openat"]) == (1, 0, 0)
    assert before["listings"] == 0
    # The removal, the link and the scan each take a status.
    assert (after["newfstatat"], after["unlinkat"], after["linkat"], after["openat"]) == (3, 1, 1, 0)
    # One for each walk, and two for the removed tree's comparison with the current one.
    assert after["listings"] == 5


def test_an_edit_between_the_switch_and_the_pruning_is_undone(machine):
    machine.deploy(release(1))
    # The second round only links, and the third removes a tree first.
    for number in (2, 3):
        waiting = machine.mark(f"wait-exec-{number}")
        machine.publish(release(number))
        machine.wait(lambda number=number: number in machine.ran("exec"), "the command")
        assert read_tree(machine.current) == release(number)
        edited = machine.current / f"d{number}/f{number}"
        status = edited.stat()
        edited.write_bytes(b"xx")
        os.utime(edited, ns=(status.st_atime_ns, status.st_mtime_ns))
        waiting.unlink()
        machine.result(number)
    machine.deploy(release(4))
    assert read_tree(machine.current) == release(4)


@pytest.mark.parametrize("files", [8, FILES])
def test_an_edit_next_to_a_link_or_an_unlink_is_undone(tmp_path, server, files):
    """A small tree is linked during the build, and a large one after the pruning."""
    library = shim(tmp_path, SOURCE.with_name("edit_after_call.c"))
    order = tmp_path / "order"
    with Machine(tmp_path, server) as machine:
        start(machine, "env", f"LD_PRELOAD={library}", f"EDIT_ORDER={order}")
        machine.deploy(release(1, files))
        machine.deploy(release(2, files))
        for number, call in ((3, "unlinkat"), (5, "linkat")):
            order.symlink_to(f"{call} {machine.current}/d3/f7")
            machine.deploy(release(number, files))
            assert not order.is_symlink(), "no edit was made"
            machine.deploy(release(number + 1, files))
            assert read_tree(machine.current) == release(number + 1, files)


def describe(tree):
    """Just before a switch, the application's directory is a link."""

    def is_own(path):
        return path.name in ("uploads", "settings")

    own = {name: (tree / name).read_bytes() for name in OWN if (tree / name).exists()}
    paths = {name: tree / name for name in read_entries(tree, is_own)}
    modes = {name: path.lstat().st_mode for name, path in paths.items()}
    return (
        read_tree(tree, is_own) | own,
        modes,
        {name: path.readlink() for name, path in paths.items() if path.is_symlink()},
    )


class PowerCuts:
    """Keeps the disk of each step, with the versions that `current` may name on it."""

    def __init__(self, machine, disk, files):
        self.machine, self.disk, self.files = machine, disk, files
        self.steps = machine.work / "steps"
        self.library = shim(machine.work, SOURCE.with_name("stepped_disk.c"))
        self.cuts = []
        machine.commands = lambda: ['--check=cd "$STREAMDIFF_TREE" && cp number checked']
        machine.flags += ["--shared=data", "--disposable=checked"]
        self.start()
        self.publish(1)
        machine.result(1)
        write_tree(machine.current, OWN)
        subprocess.run(["sync", "-f", machine.dest], check=True)
        self.live = 1
        self.trees = {1: describe(machine.current.resolve())}
        self.steps.mkdir()

    def start(self):
        start(self.machine, "env", f"LD_PRELOAD={self.library}", f"STEP_DIR={self.steps}")

    def publish(self, number):
        source = write_tree(self.machine.work / f"source-{number}", release(number, self.files))
        (source / "link").symlink_to(f"new{number}/file")
        self.machine.publish_from(source)

    def follow(self, number, commits, kill_at=None):
        """With `commits`, another program's sync writes the names at each step, but not the machine's data."""
        step = self.steps / "step"
        seen = []

        def is_done():
            return [each["version"] for each in self.machine.pull.lines()[-1:]] == [number]

        while True:
            self.machine.pull.wait_until(lambda: step.is_symlink() or is_done(), "a step", 0.002)
            if not step.is_symlink():
                break
            seen.append(str(step.readlink()))
            if commits:
                os.utime(self.machine.dest)
                descriptor = os.open(self.machine.dest, os.O_RDONLY)
                os.fsync(descriptor)
                os.close(descriptor)
            self.cuts.append((f"v{number} after {seen[-2:]}", self.disk.cut_power(), {self.live, number}))
            if seen[-1] == kill_at:
                self.machine.kill()
                step.unlink()
                return
            step.unlink()
        assert "current" in seen and not kill_at
        self.cuts.append((f"v{number} at the end", self.disk.cut_power(), {number}))
        self.live = number
        self.trees[number] = describe(self.machine.current.resolve())
        assert self.trees[number][0] == release(number, self.files) | OWN | {"checked": b"%d" % number}

    def broken_steps(self):
        self.machine.kill()
        shutil.rmtree(self.steps)
        self.disk.close()
        found = {}
        for image in self.disk.cuts.values():
            with self.disk.reboot(image) as place:
                tree = (place / "dest/current").resolve()
                found[image] = describe(tree) if tree.is_dir() else None
        return [step for step, image, versions in self.cuts if found[image] not in map(self.trees.get, versions)]


@pytest.mark.quick
@pytest.mark.main_rows("ext4-8")
@pytest.mark.parametrize("files", [8, FILES])
@pytest.mark.parametrize("disk", FORMATS, indirect=True)
def test_a_power_cut_at_each_step_leaves_a_whole_tree(machine, disk, files):
    cuts = PowerCuts(machine, disk, files)
    cuts.publish(2)
    cuts.follow(2, commits=False)
    # The check has added a file to the kept tree, which no download syncs.
    machine.move(1)
    cuts.follow(1, commits=True)
    cuts.publish(3)
    cuts.follow(3, commits=True, kill_at="number")
    cuts.start()
    cuts.follow(3, commits=True)
    assert cuts.broken_steps() == []


def test_a_power_cut_breaks_a_tree_without_the_syncs(machine, disk):
    cuts = PowerCuts(machine, disk, 8)
    (cuts.steps / "no-syncs").touch()
    # Another test's `sync` may write the data of one round.
    for number in (2, 3, 4):
        cuts.publish(number)
        cuts.follow(number, commits=True)
    assert any(step.endswith("'current']") for step in cuts.broken_steps())
