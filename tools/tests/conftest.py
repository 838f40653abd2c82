"""Fixtures shared by the integration tests."""

import gc
import os
import subprocess
import sys
from pathlib import Path

import pytest

import compiled_c  # noqa: F401 (creates its cache before the workers start, so that they share it)
from faulty_proxy import FaultyProxy
from file_scheduling import LONG_FILES, FileScheduling
from isolated_network import IsolatedNetwork
from object_stores import Nginx, s3_server
from old_layouts import refuse_packs
from replica_group import Group
from stock_files import generate
from streamdiff_grpc import stubs
from streamdiff_tools import Server

# A test module may import one from another folder.
sys.path += map(str, Path(__file__).parent.glob("*/"))

# Otherwise each server writes 128 MiB of zeros in its first idle second. `test_programs.PREFILLED` keeps that.
os.environ["STREAMDIFF_LOG_PREFILL"] = "off"
# Otherwise it depends on timing whether a new machine gets a shared copy. `test_first_copy.py` turns that on.
os.environ["STREAMDIFF_PREPARE_COPIES"] = "off"


@pytest.fixture
def pieces_in():
    """Where `server` stores the pieces of files. A test can make this a parameter, with the value "blobs"."""
    return "packs"


@pytest.fixture
def server(tmp_path, pieces_in):
    """A running single server with an empty data directory."""
    running = Server(tmp_path / "data")
    if pieces_in == "blobs":
        refuse_packs(tmp_path, running)
    with running:
        yield running
    assert pieces_in == "packs" or not any(running.data_dir.glob("*/*.pack"))


@pytest.fixture
def group(tmp_path):
    """A running group of three that has elected a leader."""
    with Group(tmp_path) as running:
        running.leader()
        yield running


@pytest.fixture(scope="session")
def modules(tmp_path_factory):
    """The messages and the service of a stock gRPC client for `KeyValue`."""
    return stubs(tmp_path_factory.mktemp("stubs"))


@pytest.fixture(scope="session")
def all_stubs(tmp_path_factory):
    """Generates the modules that `stock_files` needs."""
    generate(tmp_path_factory.mktemp("all-stubs"))


@pytest.fixture
def outside():
    """A network namespace that reaches no server."""
    try:
        network = IsolatedNetwork()
    except PermissionError as error:
        pytest.skip(str(error))
    with network:
        yield network


@pytest.fixture(autouse=True)
def own_cache(tmp_path_factory, monkeypatch):
    """A push must not find the source of another test as its base."""
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path_factory.mktemp("cache") / "scans"))


@pytest.fixture(autouse=True)
def no_forced_groups():
    """A client sends what it remembers of forced groups, which must not add to the bytes that a later test counts."""
    for path in Path(os.environ["XDG_STATE_HOME"]).glob("streamdiff/addresses/*.groups"):
        path.unlink(missing_ok=True)


@pytest.fixture
def small_disk(tmp_path):
    """Returns a function that mounts a tmpfs of so many MiB."""
    mounted = []

    def mount(mebibytes):
        disk = tmp_path / f"disk-{len(mounted)}"
        disk.mkdir()
        if subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={mebibytes}m", "streamdiff-test", disk]).returncode:
            pytest.skip("needs the right to mount a tmpfs")
        mounted.append(disk)
        return disk

    yield mount
    for disk in mounted:
        subprocess.run(["umount", "--lazy", disk], check=True)


@pytest.fixture(scope="session")
def object_server(tmp_path_factory):
    """MinIO, or moto where MinIO is not installed."""
    with s3_server(tmp_path_factory.mktemp("s3")) as running:
        yield running


@pytest.fixture
def s3(object_server, monkeypatch):
    """An empty bucket. The commands that the test starts have its endpoint and credentials."""
    for name, value in object_server.environment.items():
        monkeypatch.setenv(name, value)
    return object_server.new_bucket()


@pytest.fixture
def s3_proxy(s3, monkeypatch):
    """A proxy through which the commands that the test starts reach the bucket `s3`."""
    with FaultyProxy(s3.server.port) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        yield proxy


@pytest.fixture
def nginx(tmp_path):
    """A web server that publishes the empty directory `nginx.root`."""
    (tmp_path / "www").mkdir()
    with Nginx(tmp_path / "nginx", tmp_path / "www") as running:
        yield running


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Adds the end of the servers' logs to a failure, which may be too rare to repeat."""
    report = yield
    if report.failed and (directory := (item.funcargs or {}).get("tmp_path")):
        for log in sorted(filter(Path.is_file, directory.glob("*.log")))[:5]:
            report.sections.append((log.name, log.read_bytes()[-2000:].decode(errors="replace")))
    return report


def pytest_collection_modifyitems(items):
    items.sort(key=lambda item: item.path.name not in LONG_FILES)


def pytest_collection_finish():
    # Otherwise each full garbage collection visits every module and test again.
    gc.freeze()


def pytest_xdist_make_scheduler(config, log):
    return FileScheduling(config, log) if config.getvalue("dist") == "load" else None
