"""Obeys the server's hints: the size and the compression of chunks, the credit, and the operator's limits."""

import ctypes
import ctypes.util
import re
import time

from streamdiff.v1.streamdiff_pb2 import AdaptationHint, Hello

FIRST_CHUNK_BYTES = 64 << 10
MAX_CHUNK_BYTES = 1 << 20
UNITS = {"kB": 10**3, "MB": 10**6, "GB": 10**9, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "TiB": 1 << 40}

# Python has no zstd of its own before 3.14. Without the system's library, chunks travel uncompressed.
_ZSTD = ctypes.CDLL(name) if (name := ctypes.util.find_library("zstd")) else None


class Hints:
    def __init__(self, server: Hello) -> None:
        self.chunk_bytes = FIRST_CHUNK_BYTES
        self.credit = server.credit
        self._level = 0
        self._bytes_per_second = 0
        self._next_chunk_time = 0.0

    def follow(self, hint: AdaptationHint) -> None:
        """A field that is zero is unset."""
        settings = {setting.name: _amount(setting.value) for setting in hint.settings}
        self.credit = hint.credit or self.credit
        wanted = max(hint.recommended_chunk or self.chunk_bytes, hint.chunk_min)
        self.chunk_bytes = min(filter(None, (wanted, hint.chunk_max, settings.get("chunk-max"), MAX_CHUNK_BYTES)))
        self._level = hint.recommended_level
        self._bytes_per_second = settings.get("rate-max", 0)

    def compressed(self, plain: bytes) -> bytes | None:
        """Returns one zstd frame at the recommended level, if that is smaller."""
        if not _ZSTD or not self._level:
            return None
        frame, size = ctypes.create_string_buffer(len(plain)), ctypes.c_size_t(len(plain))
        _ZSTD.ZSTD_compress.restype = ctypes.c_ssize_t  # negative if the frame does not fit
        written = _ZSTD.ZSTD_compress(frame, size, plain, size, self._level)
        return frame.raw[:written] if 0 < written < len(plain) else None

    def pace(self, payload_bytes: int) -> None:
        """Waits until `rate-max` allows the next chunk."""
        if self._bytes_per_second:
            now = time.monotonic()
            time.sleep(max(0, self._next_chunk_time - now))
            self._next_chunk_time = max(now, self._next_chunk_time) + payload_bytes / self._bytes_per_second


def _amount(text: str) -> int:
    """Reads a size such as 16KiB, or a rate such as 50MB/s. Anything else counts as zero."""
    found = re.fullmatch(r"(\d+)([A-Za-z]*)(/s)?", text)
    return int(found[1]) * UNITS.get(found[2], 1) if found else 0
