"""A pull syncs what a killed one has renamed, even if it finds nothing to change."""

import subprocess
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import SOURCE, shim
from deploy_commands import deploying_once
from local_files import write_tree
from shared_server import own_keyspace
from streamdiff_tools import BINARY, Server, run

server = own_keyspace

# The path below the source and the destination, the flags of `push` and `pull`, and the name that is renamed last.
KINDS = {
    "directory": ("", [], "data"),
    "archive": ("", ["--archive"], "data"),
    "file": ("data", ["--file"], "data"),
    "ndjson": ("data", [], "data"),
    "deploy": ("", ["--atomic"], "current"),
}


def kill_after_rename(work: Path, name: str, *arguments: object) -> None:
    step = work / "steps/step"
    step.parent.mkdir(exist_ok=True)
    step.unlink(missing_ok=True)
    prefix = ["env", f"LD_PRELOAD={shim(work, SOURCE.with_name('stepped_disk.c'))}", f"STEP_DIR={step.parent}"]
    with BackgroundCommand(work, *arguments, prefix=prefix) as pull:
        while True:
            pull.wait_until(step.is_symlink, f"the rename to {name}", 0.002)
            if step.readlink() == Path(name):
                return
            step.unlink()


def syncs(work: Path, *arguments: object) -> list[str]:
    """The command's syncs of the destination's directory or its file system."""
    trace = ["strace", "-fy", "--seccomp-bpf", "-e", "trace=fsync,syncfs", "-o", work / "calls", BINARY]
    subprocess.run(list(map(str, [*trace, *arguments])), check=True, capture_output=True, timeout=90)
    return [line for line in (work / "calls").read_text().splitlines() if "/dest>" in line]


@pytest.mark.main_rows("directory", "ndjson", "deploy")
@pytest.mark.parametrize("kind", KINDS)
def test_only_the_first_pull_after_a_kill_syncs(server: Server, tmp_path: Path, kind: str) -> None:
    path, flags, renamed = KINDS[kind]
    dest = tmp_path / "dest"
    dest.mkdir()
    words = deploying_once(dest) if kind == "deploy" else ["pull", str(dest / path), *flags]
    pull = (*words, "--server", server.address)

    def push(value: bytes) -> None:
        source = write_tree(tmp_path / "source", {"data": b'{"key":"k","value":"%s"}\n' % value})
        run("push", source / path, *flags, server=server)

    push(b"old")
    run(*pull)
    # The second pull cleans up after the first, and must still leave its own mark.
    for value in (b"between", b"new"):
        push(value)
        kill_after_rename(tmp_path, renamed, *pull)
    assert b"new" in (dest / ("current/data" if kind == "deploy" else "data")).read_bytes()
    assert not syncs(tmp_path, *pull, "--dry-run")
    assert syncs(tmp_path, *pull)
    assert not list(dest.rglob("*.part"))
    assert not syncs(tmp_path, *pull)


def test_a_deletion_is_synced_again_until_a_sync_succeeds(server: Server, tmp_path: Path) -> None:
    files = {"a": b"1", "b": b"2"}
    run("push", write_tree(tmp_path / "source", files), server=server)
    dest = write_tree(tmp_path / "dest", files | {"extra": b"3"})
    pull = ("pull", dest, "--delete", "--server", server.address)
    library = shim(tmp_path)
    for call in ("fsync", "syncfs"):
        with BackgroundCommand(
            tmp_path, *pull, prefix=["env", f"LD_PRELOAD={library}", f"BREAK_CALL={call}"]
        ) as failing:
            assert failing.process.wait(90) == 1
        assert "Input/output error" in failing.stderr.read_text()
        assert not (dest / "extra").exists()
    assert syncs(tmp_path, *pull)
