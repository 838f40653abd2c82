"""The text of the packaged units. `tools/package-check PACKAGE systemd` runs them under systemd."""

import re
import shlex
import subprocess
from pathlib import Path

import pytest

from systemd_units import NETWORK_SCRIPT, NETWORK_SCRIPT_DIRECTORY, systemd_units

COMMANDS = ["pull", "push", "mirror"]


def settings(unit: str) -> dict[str, str]:
    return dict(re.findall(r"^(\w+)=(.*)", systemd_units()[f"{unit}.service"], flags=re.MULTILINE))


@pytest.mark.parametrize("unit", ["streamdiff", *(f"streamdiff-{command}@" for command in COMMANDS)])
def test_a_unit_has_a_sandbox(unit: str) -> None:
    for name in ("NoNewPrivileges", "MemoryDenyWriteExecute", "PrivateDevices", "RestrictNamespaces"):
        assert settings(unit)[name] == "yes"


@pytest.mark.parametrize("unit", ["streamdiff", *(f"streamdiff-{command}@" for command in COMMANDS)])
def test_a_unit_wants_the_network_unit_but_starts_without_it_and_gets_no_capability(unit: str) -> None:
    values = settings(unit)
    relations = {name for name, value in values.items() if "streamdiff-network.service" in value.split()}
    assert relations == {"Wants", "After"}
    assert values["User"] == "streamdiff"
    assert "AmbientCapabilities" not in values


def test_the_network_unit_runs_the_packaged_script_once_after_the_hosts_own_settings() -> None:
    unit = settings("streamdiff-network")
    assert unit["ExecStart"] == f"/{NETWORK_SCRIPT_DIRECTORY}/{NETWORK_SCRIPT.name}"
    assert (unit["Type"], unit["RemainAfterExit"]) == ("oneshot", "yes")
    assert "systemd-sysctl.service" in unit["After"].split()
    assert unit["CapabilityBoundingSet"] == "CAP_SYS_MODULE"


@pytest.mark.parametrize("command", COMMANDS)
def test_a_follower_cannot_open_the_servers_directory_or_change_the_system(command: str) -> None:
    unit = settings(f"streamdiff-{command}@")
    assert unit["InaccessiblePaths"] == "-/var/lib/" + settings("streamdiff")["StateDirectory"]
    assert unit["ProtectSystem"] == "full"


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("has_home", [True, False])
def test_the_state_directory_replaces_only_an_unusable_home(command: str, has_home: bool, tmp_path: Path) -> None:
    program = tmp_path / "program"
    program.write_text('#!/bin/sh\nprintf "%s\\n" "$HOME" "$@"\n')
    program.chmod(0o755)
    options = ["--exclude", 'a "$NAME"/*']
    line = settings(f"streamdiff-{command}@")["ExecStart"].replace("/usr/bin/streamdiff", str(program))
    line = line.replace("$$", "$").replace("$STREAMDIFF_OPTIONS", shlex.join(options))
    home = str(tmp_path if has_home else tmp_path / "missing")
    printed = subprocess.check_output(shlex.split(line), env={"HOME": home, "XDG_STATE_HOME": "/state"}, text=True)
    assert printed.splitlines() == [home if has_home else "/state", command, "--follow", *options]
