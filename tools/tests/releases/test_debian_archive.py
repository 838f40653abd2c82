"""The downloads of `tools/package --arch arm64`, with the real apt and a small signed mirror in a directory."""

import email.utils
import hashlib
import subprocess
import tempfile
from pathlib import Path

import pytest

from cross_toolchain import check_swift_versions
from debian_archive import Suite, unpack
from streamdiff_tools import Failure


@pytest.fixture(scope="module")
def gpg():
    with tempfile.TemporaryDirectory() as home:

        def run(*arguments, text=b""):
            return subprocess.check_output(["gpg", "--homedir", home, "--batch", *arguments], input=text)

        try:
            run("--passphrase", "", "--quick-generate-key", "mirror", "ed25519")
            yield run
        finally:
            subprocess.run(["gpgconf", "--homedir", home, "--kill", "gpg-agent"], check=True)


class Mirror:
    def __init__(self, path, gpg):
        self.path, self.gpg = path, gpg
        (path / "key.gpg").write_bytes(gpg("--export"))

    def publish(self, name="swiftlang", valid_until=2**32, **versions):
        start, end = (email.utils.formatdate(time, usegmt=True) for time in (10**9, valid_until))
        release = f"Suite: sid\nDate: {start}\nValid-Until: {end}\nComponents: main\nSHA256:\n"
        for architecture, version in versions.items():
            index = self.build(name, architecture, version).encode()
            path = self.path / f"dists/sid/main/binary-{architecture}/Packages"
            path.parent.mkdir(parents=True)
            path.write_bytes(index)
            release += f" {hashlib.sha256(index).hexdigest()} {len(index)} main/binary-{architecture}/Packages\n"
        (self.path / "dists/sid/InRelease").write_bytes(self.gpg("--clearsign", text=release.encode()))

    def build(self, name, architecture, version):
        """Writes a package, and returns its entry for the index."""
        tree = self.path / architecture
        (tree / "DEBIAN").mkdir(parents=True)
        control = f"Package: {name}\nVersion: {version}\nArchitecture: {architecture}\nMaintainer: -\nDescription: -\n"
        (tree / "DEBIAN/control").write_text(control)
        (tree / "libexample.so.1").write_text(architecture)
        (tree / "libexample.so").symlink_to("/libexample.so.1")
        subprocess.run(["dpkg-deb", "--build", tree], check=True)
        content = tree.with_suffix(".deb").read_bytes()
        digest = hashlib.sha256(content).hexdigest()
        return f"{control}Filename: {architecture}.deb\nSize: {len(content)}\nSHA256: {digest}\n"

    def suite(self, architecture):
        return Suite("sid", architecture, self.path / f"apt-{architecture}", self.path / "key.gpg")


@pytest.fixture
def mirror(gpg, monkeypatch):
    # apt's own user cannot enter pytest's directories.
    with tempfile.TemporaryDirectory() as path:
        Path(path).chmod(0o755)
        monkeypatch.setenv("DEBIAN_MIRROR", f"copy:{path}")
        # The host's settings may relax apt's checks.
        Path(path, "defaults").write_text('Dir::Etc::Parts "/dev/null"; Dir::Etc::Main "/dev/null";')
        monkeypatch.setenv("APT_CONFIG", f"{path}/defaults")
        yield Mirror(Path(path), gpg)


def test_a_package_is_unpacked_with_its_links_inside_the_root(mirror, tmp_path):
    mirror.publish(amd64="6.2.3-1+b1", arm64="6.2.3-1")
    runtime = mirror.suite("arm64")
    check_swift_versions(mirror.suite("amd64"), runtime)
    unpack(runtime.download(["swiftlang"]), tmp_path)
    assert (tmp_path / "libexample.so").read_text() == "arm64"
    owner = subprocess.check_output(["dpkg-query", f"--root={tmp_path}", "--search", "/libexample.so.1"], text=True)
    assert owner.startswith("swiftlang")


def test_a_compiler_that_has_left_sid_is_named(mirror):
    mirror.publish("another", arm64="1-1")
    with pytest.raises(Failure, match="sid for arm64 has no package swiftlang; set DEBIAN_MIRROR"):
        mirror.suite("arm64").download(["swiftlang"])


def test_compiler_and_runtime_must_be_of_one_release(mirror):
    mirror.publish(amd64="6.3.0-1", arm64="6.2.3-1")
    with pytest.raises(Failure, match=r"has Swift 6\.3\.0, but .* has 6\.2\.3"):
        check_swift_versions(mirror.suite("amd64"), mirror.suite("arm64"))


def test_only_a_snapshot_may_have_expired(mirror, monkeypatch):
    mirror.publish(valid_until=10**9 + 1, amd64="1-1", arm64="1-1")
    with pytest.raises(Failure, match="is expired"):
        mirror.suite("amd64")
    (mirror.path / "20010909T000000Z").symlink_to(".")
    monkeypatch.setenv("DEBIAN_MIRROR", f"copy:{mirror.path}/20010909T000000Z/")
    assert mirror.suite("arm64").version("swiftlang") == "1-1"


def test_an_altered_list_is_refused(mirror):
    mirror.publish(arm64="1-1")
    release = mirror.path / "dists/sid/InRelease"
    release.write_text(release.read_text().replace("Components: main", "Components: main contrib"))
    with pytest.raises(Failure, match=r"(?s)cannot get a signed list.*is not signed"):
        mirror.suite("arm64")


def test_an_altered_package_is_refused(mirror):
    mirror.publish(arm64="1-1")
    package = mirror.path / "arm64.deb"
    package.write_bytes(package.read_bytes()[::-1])
    with pytest.raises(Failure, match="Hash Sum mismatch"):
        mirror.suite("arm64").download(["swiftlang"])
