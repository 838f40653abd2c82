"""The CRC32C that replaces RocksDB's own for the whole process, and the format of the tables."""

import ctypes
import ctypes.util
import random
import subprocess

from broken_disk_shim import shim
from bundled_libraries import loaded_libraries
from streamdiff_tools import BINARY, ROOT, Server, run

EXTEND = "_ZN7rocksdb6crc32c6ExtendEjPKcm"  # rocksdb::crc32c::Extend(uint32_t, const char *, size_t)
PERF_LEVEL = "_ZN7rocksdb10perf_levelE"


def extend_of(library):
    function = getattr(ctypes.CDLL(str(library)), EXTEND)
    function.restype = ctypes.c_uint32
    function.argtypes = [ctypes.c_uint32, ctypes.c_void_p, ctypes.c_size_t]
    return function


def address(function):
    return ctypes.cast(function, ctypes.c_void_p).value


def test_the_replacement_agrees_with_rocksdb(tmp_path):
    library = tmp_path / "checksum.so"
    source = ROOT / "Sources/CRocksDBShims/Checksum.cpp"
    subprocess.run(["clang++", "-std=c++17", "-shared", "-fPIC", "-o", library, source, "-lisal"], check=True)
    ours, theirs = extend_of(library), extend_of(ctypes.util.find_library("rocksdb"))
    assert address(ours) != address(theirs)

    numbers = random.Random(1)
    data = ctypes.create_string_buffer(numbers.randbytes(2 << 20))
    for count in [*range(600), *(numbers.randrange(1 << 20) for _ in range(100))]:
        start = ctypes.addressof(data) + numbers.randrange(64)
        for crc in (0, 0xFFFFFFFF, numbers.getrandbits(32)):
            assert ours(crc, start, count) == theirs(crc, start, count), f"{count} bytes after {crc:#x}"


def test_rocksdb_calls_the_replacement(tmp_path):
    library = shim(tmp_path, ROOT / "tools/tests/shims/watched_crc.c")
    with Server(tmp_path / "data", environment={"LD_PRELOAD": library}) as server:
        assert "ISA-L has checksummed a manifest" in server.log_text()


def test_rocksdb_uses_our_default_for_its_statistics():
    """A shared RocksDB needs the exported symbol. For a static one, the linker drops ours unless it is used."""
    is_shared = any(name.startswith("librocksdb.") for name in loaded_libraries(BINARY.resolve()))
    symbols = subprocess.check_output(["nm", *["--dynamic"] * is_shared, "--defined-only", BINARY], text=True).split()
    assert (PERF_LEVEL if is_shared else f"__wrap_{PERF_LEVEL}") in symbols


def test_tables_have_a_format_that_the_released_rocksdb_reads(tmp_path):
    with Server(tmp_path / "data") as server:
        run("put", "k", "v", server=server)
        run("compact", server=server)
    # The footer begins with the checksum type (4 is XXH3), and has the format version before the magic number.
    footers = [path.read_bytes()[-53:] for path in tmp_path.rglob("*.sst")]
    assert {(footer[0], int.from_bytes(footer[-12:-8], "little")) for footer in footers} == {(4, 5)}
