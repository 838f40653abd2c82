"""Hosts that differ from the one that has built the program."""

import os
import platform
import random
import shutil
import subprocess

import pytest

from certificates import Authority
from file_trees import read_tree
from local_files import write_tree
from object_stores import Nginx
from published_repository import PublishedRepository, release
from streamdiff_tools import BINARY


def succeed(*command, **options):
    done = subprocess.run([*map(str, command)], capture_output=True, text=True, timeout=300, **options)
    assert done.returncode == 0, done.stderr
    return done.stderr


@pytest.mark.main_rows("qemu64")
@pytest.mark.skipif(platform.machine() != "x86_64", reason="emulates x86-64 processors")
@pytest.mark.skipif(not shutil.which("qemu-x86_64"), reason="needs QEMU, which `tools/setup full` installs")
@pytest.mark.parametrize("processor", ["Nehalem", "qemu64"])
def test_an_old_processor_pushes_and_pulls(server, tmp_path, processor):
    """Nehalem has SSE 4.2 and no PCLMULQDQ. The other one has neither."""
    program = ("qemu-x86_64", "-cpu", processor, BINARY)
    source = write_tree(tmp_path / "source", {"large": random.Random(1).randbytes(600_000), "small": b"1"})
    succeed(*program, "push", source, "--atomic", "--server", server.address)
    succeed(*program, "pull", tmp_path / "copy", "--server", server.address)
    assert read_tree(tmp_path / "copy") == read_tree(source)


def test_https_finds_the_cas_in_the_place_of_current_fedora(tmp_path):
    if subprocess.run(["unshare", "--map-root-user", "--mount", "true"]).returncode:
        pytest.skip("needs the right to create namespaces")
    identity, repo = Authority(tmp_path / "certs").node(), PublishedRepository(tmp_path / "repo")
    repo.push(release(1))
    etc = write_tree(tmp_path / "etc", {"pki/ca-trust/extracted/pem/tls-ca-bundle.pem": identity.ca.read_bytes()})
    host = ("unshare", "--map-root-user", "--mount", "sh", "-c", 'mount --bind "$0" /etc && exec "$@"', etc)
    with Nginx(tmp_path / "nginx", repo.directory, identity) as web:
        pull = ("pull", tmp_path / "copy", "--repo", web.url, "--trust", repo.public_key)
        succeed(*host, BINARY, *pull, env={"PATH": os.environ["PATH"], "HOME": str(tmp_path)})
    assert read_tree(tmp_path / "copy") == release(1)


def test_a_refused_thread_priority_is_not_logged(server):
    unprivileged = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
    trace = ("prlimit", "--nice=0", "nice", "strace", "-f", "-e", "trace=setpriority")
    environment = os.environ | {"LIBDISPATCH_LOG": "stderr"}
    said = succeed(*unprivileged, *trace, BINARY, "status", "--server", server.address, env=environment)
    assert "EACCES" in said and "Failed to set" not in said
