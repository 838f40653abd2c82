"""The launcher and the wheel that tools/package builds. tools/package-check tries them on other systems."""

import base64
import csv
import hashlib
import os
import shutil
import subprocess
import sys
import zipfile
from collections import defaultdict
from email.parser import BytesParser
from pathlib import Path

import pytest
from packaging.metadata import Metadata
from packaging.utils import parse_wheel_filename

from builds import runtime_directory
from bundled_libraries import curl_library, library_licenses, library_sources, loaded_libraries, refuse_text_relocations
from portable_program import install_portable_program
from python_wheel import write_wheel
from streamdiff_tools import BINARY, Failure, Server, run
from target_system import HOST
from upgrades import signal_upgrade

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs the right to change the root directory or the user")

PIP = [sys.executable, "-m", "pip", "--isolated", "--disable-pip-version-check"]
FIPS_ONLY = "openssl_conf = main\n[main]\nalg_section = algorithms\n[algorithms]\ndefault_properties = fips=yes\n"


@pytest.fixture(scope="module")
def probe(tmp_path_factory):
    program = tmp_path_factory.mktemp("probe") / "probe"
    subprocess.run(["cc", Path(__file__).parents[1] / "shims/portable_probe.c", "-lcrypto", "-o", program], check=True)
    return program


@pytest.fixture(scope="module")
def prefix(probe):
    """A bundle of the probe. The loader would split or expand its name in a search path."""
    directory = probe.parent / "a b:c;$LIB"
    install_portable_program(directory, probe, loaded_libraries(probe))
    return directory


@pytest.fixture(scope="module")
def real_prefix(tmp_path_factory):
    directory = tmp_path_factory.mktemp("real")
    install_portable_program(directory, BINARY, loaded_libraries(BINARY.resolve()) | curl_library())
    return directory


@pytest.fixture
def root(prefix, tmp_path):
    """A directory that holds only the bundle, as /opt/build."""
    shutil.copytree(prefix, tmp_path / "opt/build")
    return tmp_path


@pytest.fixture(scope="module")
def wheel(prefix):
    return write_wheel(prefix.parent, "1.2.3+4", prefix, {"licenses/libc6": b"text"}, level=1, date=1_700_000_000)


def observe(*command, **options):
    """What the probe prints, by the first word of each line."""
    done = subprocess.run(command, capture_output=True, text=True, **options)
    assert (done.returncode, done.stderr) == (0, "")
    seen = defaultdict(list)
    for line in done.stdout.splitlines():
        kind, _, value = line.partition(" ")
        seen[kind].append(value)
    return seen


def library_directories(mappings):
    return {Path(line[line.index("/") :]).parent for line in mappings if ".so" in line}


@pytest.mark.parametrize("arguments", [[], [""], ["--help", "two words"], ["x"] * 50_000], ids=len)
def test_the_program_keeps_its_name_and_arguments(prefix, tmp_path, arguments):
    (tmp_path / "streamdiff").symlink_to(prefix / "bin/streamdiff")
    seen = observe("streamdiff", *arguments, env={"PATH": str(tmp_path)})
    assert seen["argument"] == ["streamdiff", *arguments]
    assert seen["name"] == ["streamdiff"]
    assert library_directories(seen["mapping"]) == {prefix / "lib/streamdiff"}


def test_variables_load_nothing_of_the_host_and_stay_unchanged(prefix, probe, tmp_path):
    host_library = loaded_libraries(probe)["libc.so.6"]
    (tmp_path / "openssl.cnf").write_text(FIPS_ONLY)
    variables = {"OPENSSL_CONF": str(tmp_path / "openssl.cnf")}
    assert not observe(probe, env=variables)["digest"]
    variables["LD_LIBRARY_PATH"] = str(host_library.parent)
    variables["LD_PRELOAD"] = variables["LD_AUDIT"] = str(host_library.with_name("libm.so.6"))
    seen = observe(prefix / "bin/streamdiff", env=variables)
    assert seen["variable"] == [f"{name}={value}" for name, value in variables.items()]
    assert library_directories(seen["mapping"]) == {prefix / "lib/streamdiff"}
    assert seen["digest"] == ["sha256"]


@needs_root
@pytest.mark.parametrize("path", ["/opt/build/bin/streamdiff", "opt/./current/bin/streamdiff", "/bin/streamdiff"])
def test_it_follows_links_without_proc(root, path):
    (root / "opt/current").symlink_to("/opt/build")
    (root / "bin").mkdir()
    (root / "bin/streamdiff").symlink_to("../opt/current/bin/streamdiff")
    assert observe("chroot", root, path)["argument"] == [path]


@needs_root
def test_it_ignores_the_preloads_and_name_services_of_the_host(root):
    (root / "etc").mkdir()
    (root / "etc/ld.so.preload").write_text("/absent.so\n")
    (root / "etc/nsswitch.conf").write_text("hosts: resolve myhostname\npasswd: sss\n")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    (root / "etc/passwd").write_text("admin:x:0:0::/:\n")
    seen = observe("chroot", root, "/opt/build/bin/streamdiff")
    assert (seen["host"], seen["user"]) == (["localhost"], ["admin"])


@needs_root
def test_it_starts_in_the_secure_mode_of_the_loader(root):
    """SELinux can select this mode. So does a real user that differs from the effective one."""
    seen = observe("setpriv", "--ruid", "65534", root / "opt/build/bin/streamdiff")
    assert library_directories(seen["mapping"]) == {root / "opt/build/lib/streamdiff"}


@pytest.mark.parametrize("loader_bytes, advice", [(None, "link to the program"), (0, "damaged"), (8192, "damaged")])
def test_an_incomplete_copy_says_what_to_do(prefix, tmp_path, loader_bytes, advice):
    shutil.copytree(prefix / "bin", tmp_path / "bin")
    if loader_bytes is not None:
        (tmp_path / "lib/streamdiff").mkdir(parents=True)
        (tmp_path / "lib/streamdiff" / HOST.loader.name).write_bytes(HOST.loader.read_bytes()[:loader_bytes])
    done = subprocess.run([tmp_path / "bin/streamdiff"], capture_output=True, text=True)
    assert done.returncode == 127 and advice in done.stderr


def test_the_c_library_has_its_license_and_its_source():
    assert "LESSER GENERAL PUBLIC LICENSE" in library_licenses([HOST.loader])["common/LGPL-2.1"]
    assert f"{HOST.loader.name}: package libc6, source glibc=2." in library_sources({HOST.loader.name: HOST.loader})


@needs_root
def test_the_real_program_gets_its_arguments_without_proc(real_prefix):
    version = subprocess.check_output(["chroot", real_prefix, "/bin/streamdiff", "--version"], text=True)
    assert version == run("--version").stdout


@needs_root
def test_the_shared_swift_runtime_survives_a_backlog_without_proc(tmp_path):
    dispatch = runtime_directory() / "linux/libdispatch.so"
    program = tmp_path / "backlog"
    source = Path(__file__).parents[1] / "shims/dispatch_backlog.c"
    subprocess.run(["cc", source, dispatch, f"-Wl,-rpath,{dispatch.parent}", "-o", program], check=True)
    install_portable_program(tmp_path, program, loaded_libraries(program))
    assert observe("chroot", tmp_path, "/bin/streamdiff")["tasks"] == ["done"]


def test_a_server_upgrades_to_the_bundle_that_a_link_names(real_prefix, tmp_path):
    second, current = tmp_path / "second", tmp_path / "current"
    shutil.copytree(real_prefix, second, copy_function=os.link)
    current.symlink_to(real_prefix)
    program = current / "bin/streamdiff"
    with Server(tmp_path / "data", binary=program) as server:
        run("put", "key", "value", server=server, binary=program)
        current.unlink()
        current.symlink_to(second)
        signal_upgrade(server)
        mappings = Path(f"/proc/{server.pid}/maps").read_text().splitlines()
        assert library_directories(line for line in mappings if "libIPSec" not in line) == {second / "lib/streamdiff"}
        assert run("get", "key", server=server, binary=program).stdout == "value"


def test_the_wheel_describes_its_content(wheel):
    tags = {str(tag) for tag in parse_wheel_filename(wheel.name)[3]}
    assert {f"py3-none-manylinux2014_{HOST.machine}", f"py3-none-musllinux_1_1_{HOST.machine}"} <= tags
    with zipfile.ZipFile(wheel) as archive:
        files = {name: archive.read(name) for name in archive.namelist()}
    info = "streamdiff-1.2.3+4.dist-info"
    assert set(BytesParser().parsebytes(files[f"{info}/WHEEL"]).get_all("Tag")) == tags
    licenses = Metadata.from_email(files[f"{info}/METADATA"]).license_files
    assert [files[f"{info}/licenses/{name}"] for name in licenses] == [b"text"]

    record = {name: rest for name, *rest in csv.reader(files.pop(f"{info}/RECORD").decode().splitlines())}
    assert record.pop(f"{info}/RECORD") == ["", ""]
    for name, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
        assert record.pop(name) == [f"sha256={digest}", str(len(content))]
    assert not record


@pytest.mark.exhaustive
def test_pip_installs_and_removes_the_wheel(wheel, tmp_path):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path], check=True)
    pip = [*PIP, "--python", tmp_path]
    subprocess.run([*pip, "install", "--no-index", wheel], check=True)
    assert library_directories(observe(tmp_path / "bin/streamdiff")["mapping"]) == {tmp_path / "libexec/streamdiff"}
    subprocess.run([*pip, "uninstall", "--yes", "streamdiff"], check=True)
    assert not list(tmp_path.rglob("*streamdiff*"))


@pytest.mark.exhaustive
def test_pip_installs_the_wheel_for_musl_into_a_directory(wheel, tmp_path):
    flags = ["--no-index", f"--platform=musllinux_1_1_{HOST.machine}", "--only-binary=:all:", "--target", tmp_path]
    subprocess.run([*PIP, "install", *flags, wheel], check=True)
    assert observe(tmp_path / "bin/streamdiff")["name"] == ["streamdiff"]


def test_a_library_with_text_relocations_is_refused(tmp_path):
    for section in ("data", "text"):
        source = f".{section}\nhere: .quad here\n"
        command = ["cc", "-shared", "-x", "assembler", "-", "-o", tmp_path / section]
        subprocess.run(command, input=source, text=True, check=True)
    refuse_text_relocations(tmp_path / "data")
    with pytest.raises(Failure, match="has text relocations"):
        refuse_text_relocations(tmp_path / "text")
