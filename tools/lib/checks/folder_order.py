"""Folders of a module in their order: a file may use types of its own folder and of those before it.

The compiler does not see folders, so names are read from the text, without comments and strings. A type declared at the
top level of a file counts as that folder's, unless it is private. A nested type of the same name hides it in its own file.
"""

import os
import re

# Target -> its folders in order. A subfolder that is not listed counts as its parent.
FOLDERS = {
    "Sources/StreamDiffSync": ["Platform", "Layout", "Sync", "Files", "Client", "Transfer", "Transfer/Stored", "Transfer/Mirror"],
    "Sources/StreamDiffRepository": ["Storage", "Format", "Catalog", "Reading", "Maintenance", "Writing"],
    "Sources/StreamDiffService": [
        "Replica", "Peers", "Repair", "Snapshots", "Foreign", "Trace", "Mirror", "Migration", "Status", "Handlers/Common",
        "Handlers/Keys", "Handlers/Files", "Handlers/History", "Handlers/Transfers", "Handlers/Administration",
        "Handlers/Rollout", "Handlers", "HTTP", "Server",
    ],
}
ARCHITECTURE = "Sources/StreamDiffCore/Core.docc/Architecture.md"

TYPE = re.compile(r"(?<!import )\b(?:class|struct|enum|actor|protocol|typealias)\s+([A-Z]\w*)")
PRIVATE = re.compile(r"\b(?:private|fileprivate)\b[^\n;{}]*$")
NAME = re.compile(r"(?<![\w.])[A-Z]\w*")


def code_of(text):
    """The text with its comments and strings blanked out; what a string interpolates stays, and so does each line."""
    kept = []
    # Inside a string: its delimiter. Inside an interpolation: how many parentheses are open.
    stack = []
    at = 0

    def blank(end):
        nonlocal at
        kept.append("".join("\n" if each == "\n" else " " for each in text[at:end]))
        at = end

    while at < len(text):
        if stack and isinstance(stack[-1], str):
            end, hashes = stack[-1], stack[-1].strip('"')
            if text.startswith(end, at):
                stack.pop()
                blank(at + len(end))
            elif text.startswith("\\" + hashes + "(", at):
                stack.append(0)
                blank(at + len(hashes) + 2)
            else:
                escaped = text.startswith("\\" + hashes, at)
                blank(min(len(text), at + (2 + len(hashes) if escaped else 1)))
            continue
        if text.startswith("//", at):
            end = text.find("\n", at)
            blank(len(text) if end < 0 else end)
        elif text.startswith("/*", at):
            depth, end = 0, at
            while end < len(text):
                if text.startswith("/*", end):
                    depth, end = depth + 1, end + 2
                elif text.startswith("*/", end):
                    depth, end = depth - 1, end + 2
                    if depth == 0:
                        break
                else:
                    end += 1
            blank(end)
        elif begin := re.compile(r'(#*)("""|")').match(text, at):
            stack.append(begin[2] + begin[1])
            blank(begin.end())
        else:
            each = text[at]
            if stack:
                if each == ")" and stack[-1] == 0:
                    stack.pop()
                    blank(at + 1)
                    continue
                stack[-1] += {"(": 1, ")": -1}.get(each, 0)
            kept.append(each)
            at += 1
    return "".join(kept)


def declared(code):
    """- Returns: names of types declared at the top level and not private, and names of all others."""
    top, other = set(), set()
    depth, last = 0, 0
    for match in TYPE.finditer(code):
        depth += code.count("{", last, match.start()) - code.count("}", last, match.start())
        last = match.start()
        line = code.rfind("\n", 0, match.start()) + 1
        is_private = PRIVATE.search(code[line : match.start()])
        (top if depth == 0 and not is_private else other).add(match[1])
    return top, other


def folder_of(path, order):
    """- Returns: the innermost folder of `order` that holds the file, or `None`."""
    return max((folder for folder in order if path.startswith(folder + "/")), key=len, default=None)


def misplaced(files, order):
    """- Parameter files: path below the target -> text. - Returns: a line for each use of a later folder's type."""
    faults, codes, home = [], {}, {}
    for path, text in sorted(files.items()):
        folder = folder_of(path, order)
        if folder is None:
            faults.append(f"{path}: lies in none of the folders {', '.join(order)}")
            continue
        codes[path] = code_of(text)
        for name in declared(codes[path])[0]:
            home[name] = folder
    for path, code in codes.items():
        own = order.index(folder_of(path, order))
        hidden = declared(code)[1]
        seen = set()
        for match in NAME.finditer(code):
            name = match[0]
            if name in hidden or name in seen or order.index(home.get(name, order[0])) <= own:
                continue
            seen.add(name)
            line = code.count("\n", 0, match.start()) + 1
            faults.append(f"{path}:{line}: {order[own]} may not use {name} of {home[name]}, a later folder")
    return faults


def planted():
    """The check checks itself: one use in code, beside what only looks like one."""
    files = {
        "A/B/Late.swift": "public struct Late {}\n",
        "A/Good.swift": '// Late\nlet text = "Late \\(1 + (2)) Late"\nstruct Own { enum Late {} }\nlet late: Late\n',
        "A/Planted.swift": 'let text = """\n  Late "quoted" \\(Late())\n  """\n',
    }
    found = misplaced(files, ["A", "A/B"])
    if found == ["A/Planted.swift:2: A may not use Late of A/B, a later folder"]:
        return []
    return [f"tools/check does not see a planted use of a later folder's type: {found}"]


def undocumented(root):
    """- Returns: a line if the architecture page lists other folders than `FOLDERS`, or in another order."""
    with open(os.path.join(root, ARCHITECTURE), encoding="utf-8") as page:
        table = page.read().partition("| module | folder | contents |")[2].partition("\n\n")[0]
    if re.findall(r"^\|[^|]*\| `([\w/]+)` \|", table, re.MULTILINE) == sum(FOLDERS.values(), []):
        return []
    return [f"{ARCHITECTURE}: the table of folders differs from FOLDERS in folder_order.py"]


def check(root):
    """- Returns: a line for each use of a type of a later folder."""
    faults = planted() + undocumented(root)
    for target, order in FOLDERS.items():
        top = os.path.join(root, target)
        files = {}
        for folder, _, names in os.walk(top):
            for name in names:
                if name.endswith(".swift"):
                    path = os.path.join(folder, name)
                    with open(path, encoding="utf-8") as file:
                        files[os.path.relpath(path, top)] = file.read()
        faults += [f"{target}/{fault}" for fault in misplaced(files, order)]
    return faults
