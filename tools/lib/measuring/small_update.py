"""A small update of a site, whose time on a long link is all round trips."""

import random
from pathlib import Path

from local_files import write_tree

PAGES = 200


def write_release(work: Path, number: int) -> Path:
    """Each release changes a line in three pages and in the script."""
    words = random.Random(0)

    def text(lines: int) -> list[bytes]:
        return [b"%x %x\n" % (words.getrandbits(64), words.getrandbits(64)) for _ in range(lines)]

    files = {f"section{page % 8}/page{page}.html": text(100) for page in range(PAGES)} | {"app.js": text(6000)}
    for name in ("section0/page0.html", "section3/page99.html", "section7/page199.html", "app.js"):
        files[name][50] = b"release %d\n" % number
    return write_tree(work / f"release-{number}", {name: b"".join(lines) for name, lines in files.items()})
