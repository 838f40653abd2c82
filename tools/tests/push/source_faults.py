"""A SOURCE of which something cannot be read: exit 1 with its name, all others arrive or are deleted, and the receiver
keeps its copy, --delete-anyway or not. What changes for a moment only is read again, and what is gone after the scan is
absent. And what a pull does with a DEST it cannot read or write, a link, or a signal.
"""

import contextlib
import functools
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from file_trees import read_tree
from proxy_faults import Hold, OnConnect
from streamdiff_tools import BINARY, Server, keyspace, main, require, require_data, run, run_json, scratch, wait_until
from tcp_proxy import Proxy

# Reads of files whose name ends in FAULT_FILE fail from the second MiB on. With FAULT_APPENDS, so many of these reads
# append to the file instead.
EIO = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <stdio.h>
#include <unistd.h>
static int fails(int fd, long offset) {
  char link[64], path[4096];
  const char *wanted = getenv("FAULT_FILE");
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  long length = readlink(link, path, sizeof path);
  if (!wanted || length < (long)strlen(wanted)) return 0;
  return !memcmp(path + length - strlen(wanted), wanted, strlen(wanted)) && offset >= 1 << 20;
}
static void append(int fd, long times) {
  static _Atomic long done;
  char link[64];
  if (done++ >= times) return;
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  int out = open(link, O_WRONLY | O_APPEND);
  if (write(out, "more", 4) != 4) abort();
  close(out);
}
ssize_t pread(int fd, void *buffer, size_t count, off_t offset) {
  static ssize_t (*real)(int, void *, size_t, off_t);
  if (!real) real = dlsym(RTLD_NEXT, "pread");
  if (fails(fd, offset + (long)count)) {
    const char *appends = getenv("FAULT_APPENDS");
    if (!appends) { errno = EIO; return -1; }
    append(fd, atol(appends));
  }
  return real(fd, buffer, count, offset);
}
ssize_t pread64(int fd, void *buffer, size_t count, off_t offset) { return pread(fd, buffer, count, offset); }
"""


def drop_rights():
    """Root reads everything: without these two capabilities it does not."""
    if os.geteuid() == 0:
        import ctypes

        for capability in (1, 2):  # CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH
            if ctypes.CDLL(None, use_errno=True).prctl(24, capability, 0, 0, 0) != 0:  # PR_CAPBSET_DROP
                os._exit(99)


def late_proxy(server, act):
    """Acts once, before the first connection reaches the server: the push has scanned its source then and sent nothing."""
    return Proxy(server.address, OnConnect(functools.cache(act)))


def push(source, name, server, *flags, **keywords):
    address = getattr(server, "address", server)
    return subprocess.run(
        [str(BINARY), "push", str(source), "--keyspace", name, "--server", address, *flags],
        capture_output=True,
        text=True,
        timeout=120,
        **keywords,
    )


def directories(server, work):
    library = work / "eio.so"
    compiler = shutil.which("clang") or shutil.which("cc")
    require(compiler, "no C compiler to build the fault with")
    (work / "eio.c").write_text(EIO)
    subprocess.run([compiler, "-shared", "-fPIC", "-o", library, work / "eio.c", "-ldl"], check=True)

    def change(path):
        path.write_bytes(os.urandom(100_000))

    def appear(source):
        shutil.rmtree(source / "d")
        (source / "d").write_text("a file now")

    # name, what happens before the push, or (late) between its scan and its first byte, extra keywords, what is named
    rows = [
        ("unreadable file", lambda s: (s / "d/f3").chmod(0), None, {"preexec_fn": drop_rights}, "d/f3"),
        ("unreadable directory", lambda s: (s / "d").chmod(0), None, {"preexec_fn": drop_rights}, "d"),
        (
            "EIO in the middle",
            None,
            None,
            {"env": {**os.environ, "LD_PRELOAD": str(library), "FAULT_FILE": "d/large"}},
            "d/large",
        ),
        ("changed after the scan", None, lambda s: change(s / "d/changed"), {}, None),
        ("cut after the scan", None, lambda s: os.truncate(s / "d/changed", 10), {}, None),
        ("gone after the scan", None, lambda s: (s / "d/changed").unlink(), {}, None),
        ("renamed after the scan", None, lambda s: (s / "d/changed").rename(s / "renamed"), {}, None),
        ("directory renamed after the scan", None, lambda s: (s / "d").rename(s / "e"), {}, None),
        ("directory gone after the scan", None, lambda s: shutil.rmtree(s / "d"), {}, None),
        ("directory become a file", None, appear, {}, None),
    ]
    for number, (what, before, late, keywords, named) in enumerate(rows):
        for flags in ([], ["--delete-anyway"]):
            name = f"faults-{number}-{len(flags)}"
            source = work / name
            (source / "d").mkdir(parents=True)
            for n in range(8):
                (source / f"d/f{n}").write_text(f"{n}")
            (source / "d/large").write_bytes(os.urandom(3 << 19))
            (source / "d/changed").write_bytes(os.urandom(90_000))
            (source / "gone").write_text("deleted at the source")
            (source / "other").write_text("arrives, whatever else happens")
            (source / "was").mkdir()
            (source / "was/inside").write_text("a directory")
            run("push", source, "--keyspace", name, server=server)
            old = read_tree(source)
            # The next push has a deletion and two changed files to do, and meets the fault.
            (source / "gone").unlink()
            shutil.rmtree(source / "was")
            (source / "was").write_text("a file now")
            for path in ("d/changed", "other"):
                (source / path).write_bytes(os.urandom(90_000))
            new = {"other": (source / "other").read_bytes(), "d/changed": (source / "d/changed").read_bytes()}
            if before:
                before(source)
            with late_proxy(server, lambda: late(source)) if late else contextlib.nullcontext(server) as target:
                done = push(source, name, target, *flags, **keywords)
            (source / "d").is_dir() and (source / "d").chmod(0o755)
            where = f"{what} {flags}"
            if what in ("directory gone after the scan", "directory become a file") and not flags:
                require(done.returncode == 5 and "--delete-anyway" in done.stderr, f"{where}: {done}")
                kept = run("get", "d/f3", "--keyspace", name, server=server).stdout
                require_data(kept == "3", f"{where}: the guard has passed a mass deletion")
                continue
            if named is None:
                if done.returncode == 2:
                    # The push may look at the file while the change is still under way.
                    require("d/changed: is " in done.stderr, f"{where}: {done}")
                    kept = run("get", "d/changed", "--keyspace", name, server=server, text=False).stdout
                    require_data(kept == old["d/changed"], f"{where}: the receiver has lost its copy")
                    done = push(source, name, server, *flags)
                require(done.returncode == 0, f"{where}: {done}")
                run("verify", source, "--keyspace", name, server=server)
                continue
            require(done.returncode == 1 and named in done.stderr, f"{where}: {done}")
            require(
                run("get", "was", "--keyspace", name, server=server).stdout == "a file now",
                f"{where}: a directory stayed",
            )
            del old["was/inside"], old["gone"]
            run("pull", work / f"{name}-held", "--keyspace", name, server=server)
            (work / f"{name}-held/d").chmod(0o755)
            held = read_tree(work / f"{name}-held")
            require("gone" not in held, f"{where}: a deletion was left out")
            for key, content in old.items():
                fitting = [new[key]] if key == "other" else [content, new.get(key, content)]
                require_data(held.get(key) in fitting, f"{where}: {key} is not whole at the receiver")
    return len(rows)


def guarded(server, work):
    """An unreadable file does not switch the limit for deletions off: most files lie in a directory that has become a link."""
    source = work / "guarded"
    (source / "data").mkdir(parents=True)
    for name in ("secret", *(f"data/{n}" for n in range(9))):
        (source / name).write_text(name)
    run("push", source, "--keyspace", "guarded", server=server)
    shutil.rmtree(source / "data")
    (source / "data").symlink_to("elsewhere")
    (source / "secret").chmod(0)
    done = push(source, "guarded", server, preexec_fn=drop_rights)
    require(done.returncode == 5 and "--delete-anyway" in done.stderr, f"most files would go: {done}")
    require_data(run("get", "data/8", "--keyspace", "guarded", server=server).stdout == "data/8", "data/8 is gone")
    done = push(source, "guarded", server, "--delete-anyway", preexec_fn=drop_rights)
    require(done.returncode == 1 and "secret" in done.stderr, f"with --delete-anyway: {done}")
    require(run("get", "data", "--keyspace", "guarded", server=server).stdout == "elsewhere", "the link did not arrive")


def lines(server, work):
    good = "".join(json.dumps({"key": f"k{n}", "value": f"v{n}"}) + "\n" for n in range(50))
    source = work / "source.ndjson"
    source.write_text(good)
    run("push", source, "--keyspace", "lines", server=server)
    for what, text in (
        ("cut within a line", good[: len(good) - 9]),
        ("cut within a key", good[:-25]),
        ("half a line", '{"key":"a"'),
    ):
        source.write_text(text)
        done = push(source, "lines", server, "--delete-anyway")
        require(done.returncode == 1 and "source.ndjson" in done.stderr and "line" in done.stderr, f"{what}: {done}")
        require_data(keyspace(server, "lines")["entries"] == 50, f"{what}: something was deleted")
    source.write_text(good[:-1])
    require(push(source, "lines", server).returncode == 0, "a last line without a line feed is complete")
    for form in (good, "\ufeff" + good):
        require(push("-", "stream", server, input=form).returncode == 0, "a push of standard input")
        told = run("pull", "-", "--keyspace", "stream", server=server)
        entries = [json.loads(line) for line in told.stdout.splitlines()]
        require(
            sorted(each["key"] for each in entries) == sorted(f"k{n}" for n in range(50)),
            f"a pull to standard output: {told}",
        )
        require("pulled stream" in told.stderr, f"a pull to standard output: {told.stderr}")


def moving(server, work):
    """Written for a moment: read again. Written for ever: 1, with the name, and all others arrive."""
    source = work / "moving"
    source.mkdir()
    (source / "rests").write_text("x")
    (source / "log").write_bytes(bytes(8 << 20))
    for appends, code in ((1, 0), (1_000_000, 1)):
        fault = {"LD_PRELOAD": str(work / "eio.so"), "FAULT_FILE": "moving/log", "FAULT_APPENDS": str(appends)}
        with open(source / "log", "ab") as out:
            out.write(b"not in the scan cache")
        size = (source / "log").stat().st_size
        done = push(source, "moving", server, env=os.environ | fault)
        require((source / "log").stat().st_size > size, "the file did not grow during the push")
        require(done.returncode == code and (code == 0 or "log" in done.stderr), f"written {appends} times: {done}")
        if code == 0:
            run("verify", source, "--keyspace", "moving", server=server)
        require(run("get", "rests", "--keyspace", "moving", server=server).stdout == "x", "another file did not arrive")


def destinations(server, work):
    source = work / "pulled.ndjson"
    source.write_text('{"key":"k","value":"v"}\n')
    run("push", source, "--keyspace", "dest", server=server)
    (work / "real").mkdir()
    (work / "real/file").write_text('{"key":"old","value":"o"}\n')
    (work / "link").symlink_to("real/file")
    run("pull", work / "link", "--keyspace", "dest", "--delete-anyway", server=server)
    require(
        (work / "link").is_symlink() and (work / "real/file").read_text() == source.read_text(), "the link was replaced"
    )
    (work / "nowhere").symlink_to("not/there")
    done = run("pull", work / "nowhere", "--keyspace", "dest", server=server, codes=(1,))
    require("link" in done.stderr and (work / "nowhere").is_symlink(), f"a link that leads nowhere: {done}")
    # A key of any bytes can be read back from what verify lists.
    tree = work / "names"
    tree.mkdir()
    (tree / "plain").write_text("1")
    run("push", tree, "--keyspace", "names", server=server)
    with open(os.fsencode(tree) + b"/a\xff", "wb") as out:
        out.write(b"2")
    listed = json.loads(run("verify", tree, "--keyspace", "names", "--json", server=server, codes=(3,)).stdout)["keys"]
    require(listed == [{"key": "a\\xff", "key_base64": "Yf8=", "how": "extra"}], f"verify lists {listed}")


def unreadable(server, work):
    """A file in DEST that the user may not read is written anew, or stays and is listed; all others are pulled."""
    source, dest = work / "readable", work / "unreadable"
    for folder in (source, dest):
        folder.mkdir()
        for name in ("a", "b", "c"):
            (folder / name).write_text(f"{folder.name} {name}")
    (source / "d").mkdir()
    (source / "d/e").write_text("deep")
    run("push", source, "--keyspace", "unreadable", server=server)
    (dest / "extra").write_text("only here")
    (dest / "d").mkdir()
    for name in ("b", "extra", "d"):
        (dest / name).chmod(0)
    # The first pull already fills the directory that its owner could not list.
    for skipped in (["extra"], ["extra"]):
        done = subprocess.run(
            [str(BINARY), "pull", dest, "--keyspace", "unreadable", "--delete", "--server", server.address, "--json"],
            capture_output=True,
            text=True,
            timeout=60,
            preexec_fn=drop_rights,
        )
        require(done.returncode == 2, f"a pull over unreadable files: {done}")
        told = sorted(each["path"] for each in json.loads(done.stdout)["skipped"])
        require(told == skipped, f"skipped: {done.stdout}")
        for name in ("a", "b", "c"):
            require((dest / name).read_text() == f"readable {name}", f"{name} was not pulled")
    require((dest / "d/e").read_text() == "deep", "d/e was not pulled")
    require_data((dest / "extra").read_text() == "only here", "an unreadable file that only DEST has is gone")


def signals(server, work):
    """SIGINT, SIGTERM and SIGHUP end a pull of a small file with nothing unfinished left."""
    source = work / "big"
    source.mkdir()
    (source / "file").write_bytes(os.urandom(1000 << 10))
    run("push", source, "--keyspace", "big", server=server)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        dest = work / f"interrupted-{number}"
        with Proxy(server.address, Hold(800 << 10, replies=True)) as proxy:
            pull = subprocess.Popen(
                [str(BINARY), "pull", str(dest), "--keyspace", "big", "--server", proxy.address, "--chunk-max=64KiB"],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                text=True,
            )
            wait_until(lambda: dest.exists() and os.listdir(dest), 60, "an unfinished file")
            pull.send_signal(number)
            _, said = pull.communicate(timeout=60)
        require(pull.returncode == -number and "interrupted" in said, f"{number}: {pull.returncode} {said}")
        require(os.listdir(dest) == [], f"left over: {os.listdir(dest)}")


def read_only(server, work):
    """A read-only mount as SOURCE is a source as any; as DEST it is exit 1 by the file's name, and stays as it was."""
    folder = work / "read-only"
    folder.mkdir()
    for name, content in (("kept", "old"), ("changed", "old")):
        (folder / name).write_text(content)
    done = subprocess.run(["mount", "--bind", folder, folder], capture_output=True, text=True)
    if done.returncode:
        require(
            os.geteuid() != 0 or os.environ.get("CI") != "true", f"as root a bind mount must be possible: {done.stderr}"
        )
        return f"read-only mounts skipped: {done.stderr.strip()}"
    try:
        subprocess.run(["mount", "-o", "remount,ro,bind", folder], check=True)
        run("push", folder, "--keyspace", "mounted", server=server)
        run("verify", folder, "--keyspace", "mounted", server=server)
        new = work / "newer"
        new.mkdir()
        (new / "kept").write_text("old")
        (new / "changed").write_text("new")
        run("push", new, "--keyspace", "mounted", server=server)
        done = run("pull", folder, "--keyspace", "mounted", "--delete", server=server, codes=(1,))
        require("changed" in done.stderr and "Read-only" in done.stderr, f"pull: {done.stderr}")
        run("put", "a", "b", "--keyspace", "line", server=server)
        done = run("pull", folder / "lines.ndjson", "--keyspace", "line", server=server, codes=(1,))
        require(f"{folder}/" in done.stderr and "Read-only" in done.stderr, f"pull of lines: {done.stderr}")
        require(sorted(os.listdir(folder)) == ["changed", "kept"], f"left: {os.listdir(folder)}")
        require((folder / "changed").read_text() == "old", "a read-only file changed")
    finally:
        subprocess.run(["umount", folder], check=True)
    return "read-only mounts"


def law():
    with scratch() as work:
        work = pathlib.Path(work)
        with Server(work / "data") as server:
            pid = server.pid
            rows = directories(server, work)
            guarded(server, work)
            lines(server, work)
            moving(server, work)
            destinations(server, work)
            unreadable(server, work)
            signals(server, work)
            mounts = read_only(server, work)
            require_data(server.process.poll() is None and server.pid == pid, "the server is not the same process")
            server.stop()
    return f"{rows} faults of a directory, each with and without --delete-anyway; {mounts}"


if __name__ == "__main__":
    main(law)
