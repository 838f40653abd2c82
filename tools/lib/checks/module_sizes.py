"""Measures each module in characters of Swift, without comments, indentation and line ends.

Counting lines would reward dense code.
"""

import json
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
RECORDED = "module-sizes.json"
# What changes the meaning of the text after it. Interpolations, and so the string literals in them, may nest.
CODE_TOKEN = re.compile(r'//[^\n]*|/\*|(#*)("""|")|[()]')
COMMENT_TOKEN = re.compile(r"/\*|\*/")


def _end_of_comment(text: str, position: int) -> int:
    depth = 1
    for token in COMMENT_TOKEN.finditer(text, position):
        depth += 1 if token[0] == "/*" else -1
        if depth == 0:
            return token.end()
    return len(text)


def _end_of_string(text: str, position: int, hashes: str, quotes: str) -> int:
    tokens = re.compile(rf"\\{hashes}.|{quotes}{hashes}", re.DOTALL)
    while token := tokens.search(text, position):
        position = token.end()
        if not token[0].startswith("\\"):
            return position
        if token[0].endswith("("):
            position = _scan_code(text, position, [], is_interpolation=True)
    return len(text)


def _scan_code(text: str, position: int, comments: list[tuple[int, int]], is_interpolation: bool = False) -> int:
    """Adds the spans of comments to `comments`, and returns where the code ends."""
    depth = 0
    while token := CODE_TOKEN.search(text, position):
        position = token.end()
        if token[2]:
            position = _end_of_string(text, position, token[1], token[2])
        elif token[0] in "()":
            depth += 1 if token[0] == "(" else -1
            if is_interpolation and depth < 0:
                return position
        else:
            if token[0] == "/*":
                position = _end_of_comment(text, position)
            comments.append((token.start(), position))
    return len(text)


def size_of(text: str) -> int:
    comments: list[tuple[int, int]] = []
    _scan_code(text, 0, comments)
    starts = [0, *(end for _, end in comments)]
    ends = [*(start for start, _ in comments), len(text)]
    code = "".join(text[start:end] for start, end in zip(starts, ends, strict=True))
    return sum(len(line.strip()) for line in code.split("\n"))


def sizes(root: Path) -> dict[str, int]:
    found = {
        module.name: sum(size_of(path.read_text()) for path in module.rglob("*.swift"))
        for module in sorted(root.glob("Sources/*/"))
    }
    return {name: size for name, size in found.items() if size}


def table(present: dict[str, int], former: dict[str, int], release: str) -> list[str]:
    rows = [(name, present.get(name, 0), former.get(name, 0)) for name in sorted(present | former)]
    rows.append(("all", sum(present.values()), sum(former.values())))
    header = f"{'characters of Swift':<22}{'now':>11}{release:>11}{'change':>11}"
    return [header, *(f"{name:<22}{now:>11,}{then:>11,}{now - then:>+11,}" for name, now, then in rows)]


def report() -> list[str]:
    """Compares this checkout with the former release, whose recording is the only one with sizes."""
    (recorded,) = ROOT.glob(f"Tests/Fixtures/*/{RECORDED}")
    former = json.loads(recorded.read_text())
    return table(sizes(ROOT), former["modules"], former["release"])


def record(folder: Path, checkout: Path, release: str) -> None:
    (folder / RECORDED).write_text(json.dumps({"release": release, "modules": sizes(checkout)}, indent=2) + "\n")
