"""Resolves the names given to tools/test.

usage: selection.py tests NAME...      prints their pytest arguments, one per line
       selection.py products NAME...   prints the Swift products that they run
       selection.py targets SUITE...   prints the test targets of Swift suites, separated by commas
"""

import os
import re
import sys
from pathlib import Path

TOOLS = Path(__file__).resolve().parents[2]
IMPORT_PATH = [*TOOLS.glob("tests/*/"), *TOOLS.glob("lib/*/")]
IMPORT = re.compile(r"^(?:from|import) (\w+)", re.MULTILINE)
# Scripts find other products next to the streamdiff binary.
PRODUCT = re.compile(r'BINARY\.(?:parent / |with_name\()"([\w-]+)"')
# The arguments that select the part of a program that measures time. `test_program` runs the other parts.
TIMED = {"drain": "--timed", "hostile_peers": "--only silent_crowd", "linklab": "--timed", "proxies": "--timed"}
# Further runs of a program, each with these arguments added.
VARIANTS = {"kill9": ["--tree", "--tree --blobs"]}
# Arguments that shorten a program. `tools/test --all` also runs it without them.
FEWER_ROUNDS = {
    "bulk_memory": "--only files",
    "careful_push": "--every 8",
    "check_damage": "--flips 1",
    "damaged_state": "--births 2",
    "flipped_state": "--places 4",
    "replayed_seeds": "--histories 5 --groups 1",
    "setup": "--once",
    "simulated_groups": "--seeds 2",
}


def programs() -> dict[str, Path]:
    """The stand-alone test programs by name."""
    paths = sorted(TOOLS.glob("tests/*/*.py"))
    return {path.stem: path for path in paths if os.access(path, os.X_OK) and not path.match("test_*")}


def modules() -> dict[str, Path]:
    """The pytest modules by name, without the `test_` prefix."""
    return {path.stem.removeprefix("test_"): path for path in sorted(TOOLS.glob("tests/**/test_*.py"))}


def sources(name: str) -> list[Path]:
    """The program and the pytest module that have this name."""
    if name.removeprefix("test_") == "programs":
        return list(programs().values())
    found = [path for path in (programs().get(name), modules().get(name.removeprefix("test_"))) if path]
    if not found:
        raise LookupError(f"no test named {name!r}; choose from: {' '.join(sorted(programs() | modules()))}")
    return found


def pytest_arguments(source: Path) -> list[str]:
    if source.match("test_*"):
        return [str(source)]
    further = {"test_timed_part": TIMED, "test_more_rounds": FEWER_ROUNDS}
    tests = ["test_program", *(test for test, names in further.items() if source.stem in names)]
    cases = [f"{test}[{source.stem}]" for test in tests]
    cases += [f"test_variant[{source.stem}-{number}]" for number in range(len(VARIANTS.get(source.stem, [])))]
    return [f"{TOOLS}/tests/test_programs.py::{case}" for case in cases]


def products(paths: list[Path]) -> list[str]:
    """The products named by these files and by the modules that they import."""
    found = {"streamdiff"}
    seen = set()
    pending = list(paths)
    while pending:
        path = pending.pop()
        if path in seen or not path.exists():
            continue
        seen.add(path)
        text = path.read_text()
        found.update(PRODUCT.findall(text))
        pending += [folder / f"{module}.py" for module in IMPORT.findall(text) for folder in IMPORT_PATH]
    return sorted(found)


def targets(suite: str) -> set[str]:
    """The Swift test targets that have this name or declare a suite with this name."""
    declaration = re.compile(rf"\b(?:struct|class|actor) {re.escape(suite)}\b")
    found = {
        folder.name
        for folder in TOOLS.parent.glob("Tests/*Tests")
        if folder.name == suite or any(declaration.search(path.read_text()) for path in folder.rglob("*.swift"))
    }
    if not found:
        raise LookupError(f"no Swift suite or test target named {suite!r}; 'swift test list' shows them")
    return found


def answer(query: str, *names: str) -> str:
    if query == "targets":
        return ",".join(sorted({target for name in names for target in targets(name)}))
    paths = [path for name in names for path in sources(name)]
    arguments = [argument for path in paths for argument in pytest_arguments(path)]
    return "\n".join(products(paths) if query == "products" else arguments)


if __name__ == "__main__":
    try:
        print(answer(*sys.argv[1:]))
    except LookupError as error:
        print(f"tools/test: {error}", file=sys.stderr)
        sys.exit(os.EX_USAGE)
