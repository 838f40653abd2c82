"""What a pull leaves alone, and what it says. The guard stops it before the first write, with both numbers; --dry-run
lists exactly what the pull then does; what is excluded or only in DEST stays; what DEST cannot hold, or the keyspace
does not have whole, is listed and all the rest is done (2), on a file system that takes README for readme too.
"""

import hashlib
import importlib
import itertools
import json
import os
import pathlib
import secrets
import shutil
import struct
import subprocess
import sys

import grpc

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "push"))
from careful_push import EXCLUDE, NEW, OLD, excluded, write
from file_trees import read_tree
from streamdiff_tools import BINARY, Server, keyspace, main, require, require_data, run, scratch
from sync_client import chunk, generate_stubs, varint


def read(folder, kind="directory"):
    if kind == "plain":
        return {line["key"]: line["value"] for line in map(json.loads, folder.read_text().splitlines())}
    return {name: content.decode() for name, content in read_tree(folder).items()}


def state(folder):
    """All that a write would change."""
    paths = sorted([folder, *folder.rglob("*")]) if folder.is_dir() else [folder.parent, folder]
    return [(str(p), (s := p.lstat()).st_ino, s.st_mode, s.st_size, s.st_mtime_ns, s.st_ctime_ns) for p in paths]


def guards(server, work):
    """Over half of what is there, or anything for an empty keyspace: 5 before the first write."""
    rows = [
        # kept, there, flags, exit
        (5, 10, [], 0), (4, 10, [], 5), (4, 10, ["--delete-anyway"], 0), (4, 10, ["--no-delete"], 0),
        (0, 1, [], 5), (0, 10, ["--delete-anyway"], 0), (0, 10, [], 5), (0, 10, ["--no-delete"], 0), (0, 0, [], 0),
    ]  # fmt: skip
    for number, (kind, empty, (kept, there, flags, code)) in enumerate(
        itertools.product(("directory", "plain"), (False, True), rows)
    ):
        if empty and kept:
            continue
        name = f"g{number}"
        old = {f"f{n}": f"{name} {n}" for n in range(there)}
        new = {} if empty else {**dict(list(old.items())[:kept]), **{f"new/{n}": "x" for n in range(30)}}
        run("push", write(new, work / f"{name}-source", kind), "--keyspace", name, server=server)
        dest = write(old, work / f"{name}-dest", kind)
        where = f"{kind}: {kept} of {there} kept, {len(new)} come, {flags}"
        before = state(dest)
        deleting = [] if "--no-delete" in flags else ["--delete"]
        for dry in (["--dry-run"], []):
            done = run("pull", dest, "--keyspace", name, *deleting, *flags, *dry, server=server, codes=None)
            require(done.returncode == code, f"{where} {dry}: exit {done.returncode}: {done.stderr}")
            if code == 5:
                require(
                    f"{there - kept} of the {there} " in done.stderr and "--delete-anyway" in done.stderr,
                    f"{where}: {done.stderr}",
                )
            if dry or code == 5:
                require_data(state(dest) == before, f"{where} {dry}: DEST was written to")
        if code == 0:
            goal = {**old, **new} if flags == ["--no-delete"] else new
            require_data(read(dest, kind) == goal, f"{where}: {set(read(dest, kind)) ^ set(goal)}")
    absent = work / "absent"
    done = run("pull", absent, "--keyspace", "g0", "--dry-run", server=server)
    require(not absent.exists() and done.stdout.count("would write  ") == 35, f"a dry run into nothing: {done.stdout}")


def combinations(server, work):
    """What --dry-run lists, the pull does; what it leaves is what the flags say."""
    done = 0
    for kind in ("directory", "plain"):
        run("push", write(NEW, work / f"new-{kind}", kind), "--keyspace", f"all-{kind}", server=server)
        for delete, exclude in itertools.product(
            (["--delete"], ["--replace"], ["--delete", "--delete-anyway"]), ([], EXCLUDE)
        ):
            flags = [*delete, *exclude]
            where = f"{kind} {' '.join(flags)}"
            dest = write(OLD, work / f"dest-{done}", kind)
            leave = excluded if exclude else lambda path: False
            goal = {path: text for path, text in NEW.items() if not leave(path)}
            goal |= {
                path: text for path, text in OLD.items() if leave(path) or path not in goal and "--replace" in flags
            }
            told = json.loads(
                run("pull", dest, "--keyspace", f"all-{kind}", "--dry-run", "--json", *flags, server=server).stdout
            )
            made = json.loads(run("pull", dest, "--keyspace", f"all-{kind}", "--json", *flags, server=server).stdout)
            there = read(dest, kind)
            require_data(
                there == goal,
                f"{where}: unexpected {set(there) ^ set(goal)}, of one content "
                f"{[p for p in goal if there.get(p) != goal[p]]}",
            )
            written = {path for path in goal if OLD.get(path) != goal[path]}
            gone = set(OLD) - set(goal)
            listed = {(each["key"], each["how"]) for each in told["keys"]}
            require(
                listed == {(p, "write") for p in written} | {(p, "delete") for p in gone}, f"{where}: said {listed}"
            )
            for result in (told, made):
                require(
                    (result["entries_changed"], result["entries_deleted"]) == (len(written | gone), len(gone)),
                    f"{where}: {result}",
                )
            require(told["entries_total"] == made["entries_total"], f"{where}: {told} {made}")
            require(made["skipped"] == [] and made["entries_skipped"] == 0, f"{where}: {made}")
            again = json.loads(run("pull", dest, "--keyspace", f"all-{kind}", "--json", *flags, server=server).stdout)
            require((again["entries_changed"], again["root"]) == (0, made["root"]), f"{where}: again {again}")
            done += 1
    # Nothing excluded is sent.
    (work / "new-directory/cache/large").write_bytes(os.urandom(4 << 20))
    run("push", work / "new-directory", "--keyspace", "large", server=server)
    for dest in (work / "without", write(OLD, work / "without-old", "directory")):
        result = json.loads(
            run("pull", dest, "--keyspace", "large", "--delete", "--json", *EXCLUDE, server=server).stdout
        )
        require(result["bytes_received"] < 1 << 20, f"{result['bytes_received']} bytes came of what is excluded")
    for pattern in ("", "[", "a\\", "x" * 2000):
        require("exclude" in run("pull", dest, "--exclude", pattern, codes=(64,)).stderr, f"{pattern!r} is taken")
    return done


def record(pieces):
    listed = b"".join(hashlib.sha256(piece).digest() + struct.pack("<I", len(piece)) for piece in pieces)
    return struct.pack("<BBBHBQI", 1, 1, 0, 0o644, 0, sum(map(len, pieces)), len(pieces)) + listed


def raw(server, name, puts):
    """Puts keys into a directory keyspace as any client may, without comparison."""

    def put(key, value):
        return b"\x01" + varint(len(key)) + key + b"\x00" + varint(len(value)) + value

    sync, common = (importlib.import_module(f"streamdiff.v1.{each}") for each in ("streamdiff_pb2", "common_pb2"))
    stub = importlib.import_module("streamdiff.v1.streamdiff_pb2_grpc").StreamDiffStub
    plain = b"".join(put(key, value) for key, value in puts)
    with grpc.insecure_channel(server.address) as channel:

        def requests():
            yield sync.StreamDiffRequest(
                hello=sync.Hello(
                    role=sync.SENDER, version=1, keyspace=name, kind=common.DIRECTORY, session=secrets.token_bytes(16)
                )
            )
            yield chunk(sync, 1, plain, 1, True)

        sealed = [m for m in stub(channel).Sync(requests(), timeout=60) if m.WhichOneof("control") == "seal_result"]
    require(sealed, "the operations were not sealed")


def broken_keyspace(server, work):
    """What no push left whole is listed, all the rest comes; the next push mends it."""
    source = write({"whole": "1", "d/whole": "2"}, work / "broken-source", "directory")
    run("push", source, "--keyspace", "broken", server=server)
    one, two = b"one" * 1000, b"two" * 1000
    raw(server, "broken", [
        (b"lacking\0", record([one, two])), (b"lacking\0\2" + hashlib.sha256(one).digest(), one),
        (b"whole/\0", struct.pack("<BBBH", 1, 2, 0, 0o755)), (b"whole/f\0", record([])), (b"no/record\0", record([])),
    ])  # fmt: skip
    dest = work / "broken"
    for folder in (dest, dest, write({"lacking": "mine", "x": "gone"}, work / "broken-old", "directory")):
        done = run("pull", folder, "--keyspace", "broken", "--delete", "--json", server=server, codes=(2,))
        result = json.loads(done.stdout)
        names = {each["path"] for each in result["skipped"]}
        require(names == {"lacking", "whole/", "whole/f", "no/record"}, f"skipped {result['skipped']}")
        require(all(each["reason"] for each in result["skipped"]), f"without a reason: {result['skipped']}")
        kept = {"lacking": "mine"} if folder != dest else {}
        require(read(folder) == {"whole": "1", "d/whole": "2", **kept}, f"there: {read(folder)}")
    said = run("pull", dest, "--keyspace", "broken", server=server, codes=(2,)).stderr
    require("lacking: " in said and "whole/f: " in said, f"without the names: {said}")
    run("push", source, "--keyspace", "broken", "--delete-anyway", server=server)
    run("pull", dest, "--keyspace", "broken", server=server)
    run("verify", dest, "--keyspace", "broken", server=server)


def same_names(server, work):
    """exFAT takes README for readme, has no links, and does not take every name."""
    tools = ["mkfs.exfat", "mount.exfat-fuse", "losetup"]
    missing = [tool for tool in tools if not shutil.which(tool)]
    image, folder = work / "exfat", work / "stick"
    folder.mkdir()
    why = f"{', '.join(missing)}: not here" if missing else ""
    if not why:
        with open(image, "wb") as out:
            out.truncate(64 << 20)
        subprocess.run(["mkfs.exfat", image], check=True, capture_output=True)
        loop = subprocess.run(["losetup", "-f", "--show", image], capture_output=True, text=True)
        why = loop.stderr.strip()
    if not why:
        device = loop.stdout.strip()
        mounted = subprocess.run(["mount.exfat-fuse", device, folder], capture_output=True, text=True)
        if mounted.returncode:
            subprocess.run(["losetup", "-d", device], check=True)
            why = mounted.stderr.strip()
    if why:
        require(os.geteuid() != 0 or os.environ.get("CI") != "true", f"as root exFAT must be there: {why}")
        return f"exFAT skipped: {why}"
    try:
        (folder / "README").write_text("")
        require((folder / "readme").exists(), "exFAT tells README from readme")
        (folder / "README").unlink()
        source = write({
            "README": "upper", "readme": "lower", "Docs/a": "1", "docs/a": "2", "docs/b": "3", "plain": "4", "a:b": "5",
        }, work / "names", "directory")  # fmt: skip
        (source / "link").symlink_to("plain")
        run("push", source, "--keyspace", "names", server=server)
        for written in (3, 0):
            result = json.loads(run("pull", folder, "--keyspace", "names", "--json", server=server, codes=(2,)).stdout)
            require(result["entries_changed"] == written, f"files are rewritten for their modes: {result}")
            reasons = {each["path"]: each["reason"] for each in result["skipped"]}
            require(set(reasons) == {"readme", "docs/", "docs/a", "docs/b", "a:b", "link"}, f"skipped {reasons}")
            require("README" in reasons["readme"] and "Docs" in reasons["docs/"], f"both names are not told: {reasons}")
            require(read(folder) == {"README": "upper", "Docs/a": "1", "plain": "4"}, f"there: {read(folder)}")
            require(result["root"] != keyspace(server, "names")["root"], "the keyspace's root is claimed")
        # Names that change in case alone are one file and one directory.
        new = write({"readme": "lower", "docs/a": "2", "plain": "4"}, work / "renamed", "directory")
        run("push", new, "--keyspace", "names", "--delete-anyway", server=server)
        run("pull", folder, "--keyspace", "names", "--delete-anyway", server=server)
        require(
            read(folder) == {"readme": "lower", "docs/a": "2", "plain": "4"}, f"after a change of case: {read(folder)}"
        )
        require(sorted(os.listdir(folder)) == ["docs", "plain", "readme"], f"left: {os.listdir(folder)}")
    finally:
        subprocess.run(["umount", folder], check=True)
        subprocess.run(["losetup", "-d", device], check=False)  # gone with the mount, mostly
    return "exFAT"


def rights(server, work):
    """setuid and setgid of files do not travel; a keyspace that has them counts as equal."""
    source = write({"tool": "x", "plain": "y", "d/f": "z"}, work / "rights", "directory")
    (source / "tool").chmod(0o4755)
    (source / "d").chmod(0o2755)
    said = run("push", source, "--keyspace", "rights", server=server).stderr
    require("tool" in said and "setuid" in said and "plain" not in said, f"push: {said}")
    run("verify", source, "--keyspace", "rights", server=server)
    dest = work / "rights-dest"
    run("pull", dest, "--keyspace", "rights", server=server)
    require(
        (dest / "tool").stat().st_mode & 0o7777 == 0o755 and (dest / "d").stat().st_mode & 0o7777 == 0o2755, "modes"
    )
    # As a push of an older client recorded it.
    raw(server, "rights", [(b"tool\0", record([b"x"]).replace(struct.pack("<H", 0o644), struct.pack("<H", 0o6755), 1))])
    for folder, changed in ((work / "rights-new", 3), (work / "rights-new", 0), (dest, 0)):
        told = json.loads(run("pull", folder, "--keyspace", "rights", "--json", "--dry-run", server=server).stdout)
        done = run("pull", folder, "--keyspace", "rights", "--json", server=server)
        result = json.loads(done.stdout)
        require((told["entries_changed"], result["entries_changed"]) == (changed, changed), f"{told} {result}")
        run("verify", folder, "--keyspace", "rights", server=server)
        require("tool" in done.stderr and (folder / "tool").stat().st_mode & 0o7777 == 0o755, f"pull: {done.stderr}")


SYNCFS = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
static int logged(const char *name, int fd) {
  int (*real)(int) = dlsym(RTLD_NEXT, name);
  struct stat status;
  FILE *log = fopen(getenv("SYNCFS_LOG"), "a");
  fstat(fd, &status);
  fprintf(log, "%s %lu %lu\n", name, (unsigned long)status.st_dev, (unsigned long)status.st_ino);
  fclose(log);
  return real(fd);
}
int syncfs(int fd) { return logged("syncfs", fd); }
int fsync(int fd) { return logged("fsync", fd); }
"""


def mounted_below(server, work):
    """Every file system that a pull writes to is synced, and one that it does not write to is not."""
    dest, library, log = work / "mounts", work / "syncfs.so", work / "syncfs.log"
    (work / "syncfs.c").write_text(SYNCFS)
    compiler = shutil.which("clang") or shutil.which("cc")
    require(compiler, "no C compiler to count syncs with")
    subprocess.run([compiler, "-shared", "-fPIC", "-o", library, work / "syncfs.c", "-ldl"], check=True)
    write({"a": "1", "below/b": "2", "idle/c": "3"}, dest, "directory")
    folders = [dest / "below", dest / "idle"]
    done = subprocess.run(["mount", "-t", "tmpfs", "none", folders[0]], capture_output=True, text=True)
    if done.returncode:
        require(os.geteuid() != 0 or os.environ.get("CI") != "true", f"as root a tmpfs must be possible: {done.stderr}")
        return f"mounts skipped: {done.stderr.strip()}"
    try:
        subprocess.run(["mount", "-t", "tmpfs", "none", folders[1]], check=True)
        write({"idle/c": "3"}, dest, "directory")
        source = write({"a": "1", "below/b": "new", "idle/c": "3", "x": "new"}, work / "mounts-source", "directory")
        for folder in ("below", "idle"):
            (source / folder).chmod((dest / folder).stat().st_mode & 0o7777)
        run("push", source, "--keyspace", "mounts", server=server)
        subprocess.run(
            [str(BINARY), "pull", str(dest), "--delete", "--keyspace", "mounts", "--server", server.address],
            check=True,
            capture_output=True,
            env={**os.environ, "LD_PRELOAD": str(library), "SYNCFS_LOG": str(log)},
        )
        synced = {int(line.split()[1]) for line in log.read_text().splitlines()}
        require(synced == {dest.stat().st_dev, folders[0].stat().st_dev}, f"synced {synced}")
        # A mount point cannot go: what it held does, and all the rest is done.
        run(
            "push",
            write({"a": "1"}, work / "mounts-few", "directory"),
            "--keyspace",
            "mounts",
            "--delete-anyway",
            server=server,
        )
        result = json.loads(
            run(
                "pull", dest, "--keyspace", "mounts", "--delete", "--delete-anyway", "--json", server=server, codes=(2,)
            ).stdout
        )
        require({each["path"] for each in result["skipped"]} == {"below/", "idle/"}, f"skipped {result['skipped']}")
        require(read(dest) == {"a": "1"}, f"there: {read(dest)}")
    finally:
        for folder in folders:
            subprocess.run(["umount", folder], check=False, capture_output=True)
    return "mounts"


def hostile_patterns(server, work):
    """Patterns that mean nothing, or are too many, are the caller's mistake by name."""
    sync = importlib.import_module("streamdiff.v1.streamdiff_pb2")
    stub = importlib.import_module("streamdiff.v1.streamdiff_pb2_grpc").StreamDiffStub
    root = hashlib.sha256(b"\0").digest()
    with grpc.insecure_channel(server.address) as channel:
        for role, patterns in (
            (sync.RECEIVER, [b"["]), (sync.RECEIVER, [b"\xff"]), (sync.RECEIVER, [b"a"] * 1001),
            (sync.RECEIVER, [b"a" * 1000] * 66), (sync.RECEIVER, [b"a" * 1025]), (sync.SENDER, [b"a"]),
        ):  # fmt: skip
            hello = sync.Hello(
                role=role, version=1, keyspace="all-plain", root=root, exclude=patterns, session=secrets.token_bytes(16)
            )
            try:
                list(stub(channel).Sync(iter([sync.StreamDiffRequest(hello=hello)]), timeout=60))
                code, details = "OK", ""
            except grpc.RpcError as error:
                code, details = error.code().name, error.details()
            require(
                code == "INVALID_ARGUMENT" and "exclude" in details,
                f"{len(patterns)} of {patterns[0][:9]}: {code} {details}",
            )


def law():
    with scratch() as work:
        work = pathlib.Path(work)
        (work / "stubs").mkdir()
        generate_stubs(str(work / "stubs"))
        with Server(work / "data") as server:
            guards(server, work)
            done = combinations(server, work)
            broken_keyspace(server, work)
            rights(server, work)
            hostile_patterns(server, work)
            mounts = mounted_below(server, work)
            stick = same_names(server, work)
            server.stop()
    return f"{done} combinations of flags, guards, a broken keyspace, setuid, {mounts}, {stick}"


if __name__ == "__main__":
    main(law)
