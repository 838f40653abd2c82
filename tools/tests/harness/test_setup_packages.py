"""What tools/setup asks apt for, and what it leaves enabled. It runs on a private /etc, with a stand-in for apt."""

import os
import shutil
import subprocess

import pytest

from local_files import write_tree
from streamdiff_tools import ROOT

pytestmark = pytest.mark.quick

UNSHARE = ["unshare", "--map-root-user", "--mount"]
# The installation fails at its end, so that set-up stops before it reaches pip.
APT = b"""#!/bin/sh
[ "$1" = install ] || exit 0
echo "$@" > requested
ln -s /lib/systemd/system/new.timer /etc/systemd/system/timers.target.wants
ln -s ../init.d/new /etc/rc2.d/S01new
touch /etc/cron.d/new
exit 100
"""
PROGRAMS = {
    "apt-get": APT,
    "dpkg-query": b"#!/bin/sh\n",
    "swift": b"#!/bin/sh\n",
    "update-rc.d": b'#!/bin/sh\n[ "$2" = disable ] && mv /etc/rc2.d/S01"$1" /etc/rc2.d/K01"$1"\n',
}
ENABLED = {"systemd/system/timers.target.wants/own.timer", "rc2.d/S01own", "cron.d/own"}


def set_up(work, purpose):
    """Returns the requested packages."""
    if subprocess.run([*UNSHARE, "true"]).returncode:
        pytest.skip("needs the right to create namespaces")
    write_tree(work / "etc", dict.fromkeys(ENABLED, b""))
    for program in write_tree(work / "bin", PROGRAMS).iterdir():
        program.chmod(0o755)
    for name in ("tools", "sbin"):
        (work / name).mkdir()
    for name in ("tools/setup", ".swift-version"):
        shutil.copy(ROOT / name, work / name)
    script = f"mount --bind sbin /usr/sbin && mount --bind etc /etc && exec tools/setup {purpose}"
    environment = os.environ | {"PATH": f"{work}/bin:{os.environ['PATH']}"}
    assert subprocess.run([*UNSHARE, "sh", "-c", script], cwd=work, env=environment).returncode == 100
    return set((work / "requested").read_text().split())


def test_only_what_was_enabled_before_stays_enabled(tmp_path):
    set_up(tmp_path, "full")
    etc = tmp_path / "etc"
    left = {str(path.relative_to(etc)) for path in etc.rglob("*") if not path.is_dir()}
    assert left == ENABLED | {"rc2.d/K01new", "cron.d/new.disabled"}
    assert not any((tmp_path / "sbin").iterdir()), "policy-rc.d still forbids every service to start"


@pytest.mark.parametrize(
    ("purpose", "expected"),
    [("test", set()), ("bench", set()), ("full", {"chromium", "qemu-user", "php-cgi"}), ("go", {"golang-go"})],
)
def test_large_packages_are_installed_only_where_they_run(tmp_path, purpose, expected):
    assert set_up(tmp_path, purpose) & {"chromium", "qemu-user", "php-cgi", "golang-go"} == expected
