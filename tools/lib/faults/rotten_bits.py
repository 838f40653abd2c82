"""Flips a bit in a server's stored copy of content that does not compress."""

from pathlib import Path

from streamdiff_tools import Server, run
from verdicts import Failure


def flip_in(data_dir: Path, content: bytes) -> Path:
    """Changes a stopped server's state near the middle of `content`, and returns the file."""
    # The first sample may span two pieces.
    for start in (len(content) // 2, len(content) // 2 + 100):
        for path in sorted(data_dir.glob("state*/*")):
            stored = path.read_bytes()
            offset = stored.find(content[start : start + 16])
            if offset >= 0:
                with path.open("r+b") as file:
                    file.seek(offset)
                    file.write(bytes([stored[offset] ^ 1]))
                return path
    raise Failure(f"{data_dir} does not hold the content")


def rot(server: Server, *contents: bytes) -> None:
    """Restarts a single server with one flipped bit in each of the contents."""
    run("compact", server=server)
    server.stop()
    for content in contents:
        flip_in(server.data_dir, content)
    server.start()
