"""Checks that replicas and state machines get threads, time and chance from their drivers, so that seeds replay.

A folder `Machines` must also perform no I/O. Re-exports make sessions and files visible there without an import, so
this check looks for their names. `compiled_layers` finds the rest: members of extensions, and overloads of Core's
functions.
"""

import re
from collections.abc import Iterator
from pathlib import Path

from folder_order import CORE, EXTENDED, FILES, MACHINES, code_of, declared

REPLICA = "Sources/StreamDiffReplica"
# What the re-exports make visible, besides Core.
WITH_IO = [FILES, "Sources/StreamDiffSession", "Sources/StreamDiffTransport", "Sources/StreamDiffWire"]

OUTSIDE = re.compile(
    r"\b(?:\w*Clock\.now|ContinuousClock|SuspendingClock|clock_gettime|Task|\w*Thread|Dispatch\w*|sleep|\w*RandomNumberGenerator)\b"
    r"|\brandom\(\)|\brandom\((?![^()]*using:)|\bshuffled?\(\)|\brandomElement\(\)"
)
# The formatter indents every declaration that is not at the top level.
TOP_LEVEL = re.compile(
    r"^(?:@\w+(?:\(\w+\))? )*((?:[a-z]+(?:\(\w+\))? )*?)"
    r"(?:class|struct|enum|actor|protocol|typealias|func|let|var) (\w+)",
    re.MULTILINE,
)
MEMBER = re.compile(r"\b(?:func|case|let|var) ([a-z]\w*)")
# Neither a member nor an argument label.
UNQUALIFIED = re.compile(r"(?<![\w.])(?:[A-Z]\w*|[a-z]\w*\b(?!:))")


def swift_texts(root: Path, folder: str) -> dict[str, str]:
    return {str(path.relative_to(root)): path.read_text("utf-8") for path in sorted((root / folder).rglob("*.swift"))}


def outside(path: str, code: str) -> list[str]:
    """A line for each word with which `code` would start something, read a clock or draw a number by itself."""
    return [
        f"{path}:{line}: {found[0]}: threads, time and chance must come from the driver"
        for line, content in enumerate(code.split("\n"), 1)
        for found in OUTSIDE.finditer(content)
    ]


def names_with_io(root: Path, target: str) -> dict[str, str]:
    """Maps each top-level name that a target's machines can see, but may not use, to its module."""
    homes = {"print": "Swift", "debugPrint": "Swift", "readLine": "Swift"}
    for module in (*WITH_IO, target):
        home = Path(module).name
        homes[home] = home
        for path, text in swift_texts(root, module).items():
            if path.startswith(f"{module}/Machines/"):
                continue
            for modifiers, name in TOP_LEVEL.findall(text):
                is_exported = re.search(r"\b(?:package|public|open) ", modifiers)
                if is_exported or (module == target and "private " not in modifiers):
                    homes[name] = home
    of_core = {name for text in swift_texts(root, CORE).values() for _, name in TOP_LEVEL.findall(text)}
    return {name: home for name, home in homes.items() if name[0].isupper() or name not in of_core}


def uses_of_io(codes: dict[str, str], homes: dict[str, str]) -> Iterator[str]:
    """A line for each name of `homes` in each file, unless a declaration of the machines hides it."""
    types = {path: declared(code) for path, code in codes.items()}
    nested = {name: inner for top, inner in types.values() for name in top}
    own = set(nested).union(*(MEMBER.findall(code) for code in codes.values()))
    for path, code in codes.items():
        hidden = own.union(types[path][1], *(nested.get(name, ()) for name in EXTENDED.findall(code)))
        for match in UNQUALIFIED.finditer(code):
            name = match[0]
            if name in homes and name not in hidden:
                hidden.add(name)
                line = code.count("\n", 0, match.start()) + 1
                yield f"{path}:{line}: a state machine performs no I/O, so it may not use {name} of {homes[name]}"


def planted() -> list[str]:
    """The check checks itself, with faults beside what only looks like one."""
    text = "let a = Task { }\n// Task\nlet b = Int.random(in: 0..<3, using: &seed)\nlet c = Int.random(in: 0..<3)\n"
    faults = []
    if len(outside("planted", code_of(text))) != 2:
        faults.append("tools/check does not see a planted task and an unseeded number")
    code = "let a = OpenFile(fixed: b.fixed)\nlet c = fixed(1)\n"
    if len(list(uses_of_io({"planted": code}, {"OpenFile": "Session", "fixed": "Session"}))) != 2:
        faults.append("tools/check does not see a planted type and function of Session")
    return faults


def check(root: Path) -> list[str]:
    faults = planted()
    for folder in (REPLICA, *MACHINES):
        codes = {path: code_of(text) for path, text in swift_texts(root, folder).items()}
        if not codes:
            faults.append(f"{folder} has no Swift files; update the folders in tools/lib/checks")
        for path, code in codes.items():
            faults += outside(path, code)
        if folder in MACHINES:
            faults += uses_of_io(codes, names_with_io(root, folder.removesuffix("/Machines")))
    return faults
