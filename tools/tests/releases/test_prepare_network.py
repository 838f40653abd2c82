"""The decisions of the script that streamdiff-network.service runs, on a directory that stands for the kernel."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from systemd_units import NETWORK_SCRIPT

AVAILABLE = "tcp_available_congestion_control"
ALLOWED = "tcp_allowed_congestion_control"
USUAL = {
    AVAILABLE: "reno cubic",
    ALLOWED: "reno cubic",
    "tcp_congestion_control": "cubic",
    "tcp_wmem": "4096\t16384\t4194304",
    "tcp_rmem": "4096\t131072\t6291456",
}
RAISED = {"tcp_wmem": "4096 16384 67108864", "tcp_rmem": "4096 131072 67108864"}
WITH_BBR = {AVAILABLE: "reno cubic bbr", ALLOWED: "reno cubic bbr"}


def program(name: str) -> str:
    path = shutil.which(name)
    assert path, f"{name} is not installed"
    return path


class Host:
    """The settings of a usual host, and a PATH on which the real modprobe cannot be found."""

    def __init__(self, root: Path) -> None:
        self.directory = root / "ipv4"
        self.modprobe = root / "bin/modprobe"
        self.calls = root / "calls"
        self.directory.mkdir()
        self.modprobe.parent.mkdir()
        self.modprobe.with_name("cat").symlink_to(program("cat"))
        self.calls.touch()
        self.set(USUAL)
        self.on_modprobe(f"echo reno cubic bbr >{AVAILABLE}")

    def set(self, settings: dict[str, str]) -> None:
        for name, value in settings.items():
            (self.directory / name).write_text(value + "\n")

    def settings(self) -> dict[str, str]:
        return {path.name: path.read_text().removesuffix("\n") for path in self.directory.iterdir()}

    def on_modprobe(self, commands: str) -> None:
        self.modprobe.write_text(f'#!/bin/sh\necho "$@" >>"{self.calls}"\ncd "{self.directory}" || exit\n{commands}\n')
        self.modprobe.chmod(0o755)

    def prepare(self, code: int = 0) -> subprocess.CompletedProcess[str]:
        # With this capability, root could write to read-only files.
        prefix = [program("setpriv"), "--bounding-set=-dac_override", "--inh-caps=-all"] if os.geteuid() == 0 else []
        command = [*prefix, str(NETWORK_SCRIPT), str(self.directory)]
        done = subprocess.run(command, env={"PATH": str(self.modprobe.parent)}, capture_output=True, text=True)
        assert done.returncode == code, done.stderr
        return done


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


def test_a_usual_host_gets_bbr_and_larger_maxima_and_keeps_its_defaults(host: Host) -> None:
    done = host.prepare()
    assert host.settings() == USUAL | WITH_BBR | RAISED
    assert host.calls.read_text() == "tcp_bbr\n"
    assert done.stderr == ""
    assert done.stdout.splitlines() == [
        "loaded tcp_bbr",
        f"set net.ipv4.{ALLOWED} to reno cubic bbr",
        "set net.ipv4.tcp_wmem to 4096 16384 67108864",
        "set net.ipv4.tcp_rmem to 4096 131072 67108864",
    ]


def test_a_second_run_writes_and_loads_nothing(host: Host) -> None:
    host.prepare()
    for path in host.directory.iterdir():
        path.chmod(0o444)
    done = host.prepare()
    assert (done.stdout, done.stderr) == ("", "")
    assert host.calls.read_text() == "tcp_bbr\n"


@pytest.mark.parametrize("name", RAISED)
@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("8192\t65536\t67108863", "8192 65536 67108864"),
        ("8192\t65536\t67108864", "8192\t65536\t67108864"),
        ("8192\t65536\t2147483647", "8192\t65536\t2147483647"),
    ],
)
def test_only_a_lower_maximum_is_raised(host: Host, name: str, before: str, after: str) -> None:
    host.set({name: before})
    host.prepare()
    assert host.settings() == USUAL | WITH_BBR | RAISED | {name: after}


@pytest.mark.parametrize(
    ("before", "after"),
    [("reno htcp", "reno htcp bbr"), ("bbr reno", "bbr reno"), ("reno bbr2", "reno bbr2 bbr"), ("", "bbr")],
)
def test_the_allowed_list_keeps_its_entries(host: Host, before: str, after: str) -> None:
    host.set({AVAILABLE: "reno cubic bbr bbr2 htcp", ALLOWED: before})
    host.prepare()
    assert host.settings()[ALLOWED] == after
    assert host.calls.read_text() == ""


def test_a_module_that_allows_itself_is_not_listed_twice(host: Host) -> None:
    host.on_modprobe(f"echo reno cubic bbr >{AVAILABLE}; echo reno cubic bbr >{ALLOWED}")
    host.prepare()
    assert host.settings() == USUAL | WITH_BBR | RAISED


@pytest.mark.parametrize(
    ("modprobe", "reason"),
    [
        ("echo Module tcp_bbr not found >&2; exit 1", "Module tcp_bbr not found"),
        ("exit 1", "modprobe failed"),
        ("exit 0", "the kernel offers only reno cubic"),
        (None, "not found"),
    ],
)
def test_a_host_without_bbr_learns_why_and_gets_the_buffers(host: Host, modprobe: str | None, reason: str) -> None:
    if modprobe is None:
        host.modprobe.unlink()
    else:
        host.on_modprobe(modprobe)
    (line,) = host.prepare().stderr.splitlines()
    assert line.startswith("cannot load BBR: ") and line.endswith(reason)
    assert host.settings() == USUAL | RAISED


@pytest.mark.parametrize("name", [ALLOWED, *RAISED])
def test_a_read_only_setting_is_reported_and_the_others_change(host: Host, name: str) -> None:
    (host.directory / name).chmod(0o444)
    done = host.prepare()
    (line,) = done.stderr.splitlines()
    assert line.endswith(f"writing net.ipv4.{name} failed: Permission denied")
    assert name not in done.stdout
    assert host.settings() == USUAL | WITH_BBR | RAISED | {name: USUAL[name]}


@pytest.mark.parametrize("name", [AVAILABLE, ALLOWED, *RAISED])
def test_a_missing_setting_is_reported_and_not_created(host: Host, name: str) -> None:
    (host.directory / name).unlink()
    (line,) = host.prepare().stderr.splitlines()
    assert line.startswith("cannot ") and line.endswith(f"{name}: No such file or directory")
    assert name not in host.settings()


@pytest.mark.parametrize("value", ["", "4096 16384", "4096 16384 many", "1 2 3 4"])
def test_a_buffer_setting_of_another_form_is_kept(host: Host, value: str) -> None:
    host.set({"tcp_wmem": value})
    assert f"expected three numbers, but found '{value}'" in host.prepare().stderr
    assert host.settings() == USUAL | WITH_BBR | RAISED | {"tcp_wmem": value}


def test_an_argument_that_is_no_directory_is_wrong_usage(host: Host) -> None:
    shutil.rmtree(host.directory)
    assert host.prepare(code=64).stderr.startswith("usage: ")
    assert host.calls.read_text() == ""
