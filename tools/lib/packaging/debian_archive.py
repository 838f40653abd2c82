"""Downloads and unpacks Debian packages without installing them.

apt verifies the suite's signature and each package's hash. It gets private sources, lists and caches, so the host's
packages and configuration stay as they are.
"""

import os
import platform
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

from streamdiff_tools import Failure

KEYRING = Path("/usr/share/keyrings/debian-archive-keyring.gpg")
# The address of a snapshot ends in its time. Its lists have expired on purpose.
SNAPSHOT = re.compile(r"/\d{8}(T\d{6}Z)?/?$")
# The host's hooks under APT::Update would refresh its own databases from these lists.
CONFIGURATION = """\
Dir::Etc::SourceList "{state}/sources.list";
Dir::Etc::SourceParts "{state}/empty";
Dir::Etc::Preferences "{state}/preferences";
Dir::Etc::PreferencesParts "{state}/empty";
Dir::State "{state}";
Dir::State::Lists "{state}/lists";
Dir::State::Status "{state}/status";
Dir::Cache "{state}";
#clear APT::Architectures;
#clear APT::Default-Release;
#clear APT::Update;
APT::Architecture "{architecture}";
APT::Architectures:: "{architecture}";
APT::Install-Recommends "false";
Acquire::Retries "3";
"""


def debian_mirrors() -> list[str]:
    """DEBIAN_MIRROR, or else the addresses from which the host gets its own release."""
    if mirror := os.environ.get("DEBIAN_MIRROR"):
        return [mirror]
    release = platform.freedesktop_os_release().get("VERSION_CODENAME", "")
    query = ["--no-release-info", "--format", "$(REPO_URI)", f"Release: {release}", "Component: main"]
    return list(dict.fromkeys(subprocess.check_output(["apt-get", "indextargets", *query], text=True).split()))


class Suite:
    """The packages of one suite and architecture. `state` is a new directory for apt's files."""

    def __init__(self, name: str, architecture: str, state: Path, keyring: Path = KEYRING) -> None:
        self.description = f"Debian's {name} for {architecture}"
        self._configuration = state / "apt.conf"
        self._archives = state / "archives"
        for folder in ("lists/partial", "archives/partial", "empty"):
            (state / folder).mkdir(parents=True)
        if os.geteuid() == 0:
            shutil.chown(self._archives, "_apt")
        (state / "status").touch()
        self._configuration.write_text(CONFIGURATION.format(state=state, architecture=architecture))
        errors = ""
        # Other vendors' repositories use Debian's codenames too, but lack its signature.
        for mirror in debian_mirrors():
            options = f"signed-by={keyring} target=Packages"
            if SNAPSHOT.search(mirror):
                options += " check-valid-until=no"
            (state / "sources.list").write_text(f"deb [{options}] {mirror} {name} main\n")
            update = self._run("apt-get", "-qq", "update", "--error-on=any")
            if update.returncode == 0:
                return
            errors += update.stderr
        raise Failure(
            f"cannot get a signed list of {self.description}; "
            f"set DEBIAN_MIRROR to a mirror that has it, or update debian-archive-keyring\n{errors}"
        )

    def version(self, package: str) -> str:
        for line in self._run("apt-cache", "show", "--no-all-versions", package).stdout.splitlines():
            if line.startswith("Version: "):
                return line.removeprefix("Version: ")
        raise Failure(
            f"{self.description} has no package {package}; "
            "set DEBIAN_MIRROR to a state of https://snapshot.debian.org/archive/debian/ that has it"
        )

    def download(self, packages: Iterable[str], with_dependencies: bool = False) -> list[Path]:
        """Returns the files of all packages that this object has downloaded."""
        versions = [f"{package}={self.version(package)}" for package in packages]
        print(f"downloading from {self.description}: {' '.join(versions)}", file=sys.stderr)
        action = ["install", "--download-only"] if with_dependencies else ["download"]
        result = self._run("apt-get", "-qq", *action, *versions)
        if result.returncode != 0:
            raise Failure(f"cannot download from {self.description}; try again, or set DEBIAN_MIRROR\n{result.stderr}")
        return sorted(self._archives.glob("*.deb"))

    def _run(self, program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [program, "-c", str(self._configuration), *arguments]
        return subprocess.run(command, cwd=self._archives, capture_output=True, text=True)


def unpack(packages: Iterable[Path], root: Path) -> None:
    """Extracts the packages without running their scripts, and records them for `dpkg-query --root`."""
    info = root / "var/lib/dpkg/info"
    info.mkdir(parents=True, exist_ok=True)
    for package in packages:
        name = package.name.split("_")[0]
        listing = subprocess.check_output(["dpkg-deb", "--vextract", package, root], text=True)
        paths = [line.removeprefix(".") for line in listing.splitlines() if not line.endswith("/")]
        (info / f"{name}.list").write_text("".join(f"{path}\n" for path in paths))
        subprocess.run(["dpkg-deb", "--control", package, info / name], check=True)
        with (info.parent / "status").open("a") as status:
            status.write(f"Status: install ok installed\n{(info / name / 'control').read_text()}\n")
        for path in paths:
            _keep_inside(root, root / path.lstrip("/"))


def _keep_inside(root: Path, link: Path) -> None:
    """Makes an absolute link relative, because it would lead to the host's file."""
    if link.is_symlink() and (target := link.readlink()).is_absolute():
        link.unlink()
        link.symlink_to(os.path.relpath(root / target.relative_to("/"), link.parent))
