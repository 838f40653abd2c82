"""Folders of a module in their order: a file may use types of its own folder and of those before it. In Core, each layer
names the layers that it may use.

The compiler does not see folders, so names are read from the text, without comments and strings. A type declared at the
top level of a file counts as that folder's, unless it is private. A nested type of the same name hides it in its own file,
and in extensions of the enclosing type. `compiled_layers` finds the references that name no type.
"""

import os
import re

CORE = "Sources/StreamDiffCore"
FILES = "Sources/StreamDiffFiles"
# Layer -> the layers that it may use, besides Base.
LAYERS = {
    "Base": [],
    "Raft": [],
    "Content": [],
    "Codecs": ["Content"],
    "Controller": ["Content", "Codecs"],
    "State": ["Raft", "Content"],
    "Protocol": ["Content", "Codecs", "Controller", "State"],
    "Group": ["Raft", "Content", "Codecs", "Controller", "State", "Protocol"],
    "Releases": ["Raft", "Content", "State", "Protocol", "Group"],
    "Tuning": ["Raft", "Controller", "State", "Group"],
}
# Target -> its folders in order. A subfolder that is not listed counts as its parent.
FOLDERS = {
    "Sources/StreamDiffSession": ["Base", "Session", "Stored", "Client"],
    FILES: ["Machines", "Trees", "Transfer", "Receiving"],
    "Sources/StreamDiffDeploy": ["Machines", "Destination", "Rounds"],
    "Sources/StreamDiffPublish": ["Machines", "Release"],
    "Sources/StreamDiffRepository": ["Storage", "Format", "Catalog", "Reading", "Maintenance", "Writing"],
    "Sources/StreamDiffService": [
        "Replica",
        "Peers",
        "Repair",
        "Snapshots",
        "Foreign",
        "Trace",
        "Mirror",
        "Migration",
        "Status",
        "Handlers/Common",
        "Handlers/Keys",
        "Handlers/Files",
        "Handlers/History",
        "Handlers/Transfers",
        "Handlers/Administration",
        "Handlers/Rollout",
        "Handlers",
        "HTTP",
        "Server",
    ],
}
# The folders of state machines. They may use only Core and the machines of Files.
MACHINES = [f"{target}/Machines" for target, folders in FOLDERS.items() if "Machines" in folders]
# The file of a module's re-exports. It declares nothing, and so needs no folder.
EXPORTS = "Exports.swift"
ARCHITECTURE = "Sources/Documentation/Design/Architecture.md"

TYPE = re.compile(r"(?<!import )\b(?:class|struct|enum|actor|protocol|typealias)\s+([A-Z]\w*)")
PRIVATE = re.compile(r"\b(?:private|fileprivate)\b[^\n;{}]*$")
NAME = re.compile(r"(?<![\w.])[A-Z]\w*")
EXTENDED = re.compile(r"\bextension\s+(\w+)")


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


def misplaced(files: dict[str, str], usable: dict[str, list[str]]) -> list[str]:
    """Returns a line for each use of a name from a folder that the file may not use.

    `files` maps a path below the target to its text. `usable` maps each folder to those that it may use, itself included.
    """
    folders = {path: folder_of(path, usable) for path in sorted(files)}
    strays = [path for path in folders if not folders[path] and path != EXPORTS]
    remedy = "move it, or list its folder in tools/lib/checks/folder_order.py"
    faults = [f"{path}: lies in none of the folders {', '.join(usable)}; {remedy}" for path in strays]
    codes = {path: code_of(files[path]) for path in folders if folders[path]}
    types = {path: declared(code) for path, code in codes.items()}
    source = {name: path for path in codes for name in types[path][0]}
    home = {name: folders[path] for name, path in source.items()}
    for path, code in codes.items():
        folder = folders[path]
        hidden = types[path][1].union(*(types[source[name]][1] for name in EXTENDED.findall(code) if name in source))
        for match in NAME.finditer(code):
            name = match[0]
            if name not in hidden and home.get(name, folder) not in usable[folder]:
                hidden.add(name)
                line = code.count("\n", 0, match.start()) + 1
                faults.append(f"{path}:{line}: {folder} may not use {name} of {home[name]}")
    return faults


def in_order(folders: list[str]) -> dict[str, list[str]]:
    return {folder: folders[: place + 1] for place, folder in enumerate(folders)}


def in_layers(layers: dict[str, list[str]]) -> dict[str, list[str]]:
    return {layer: ["Base", *lower, layer] for layer, lower in layers.items()}


def planted():
    """The check checks itself: one use in code, beside what only looks like one."""
    files = {
        "A/B/Late.swift": "public struct Late {}\n",
        "A/Good.swift": '// Late\nlet text = "Late \\(1 + (2)) Late"\nstruct Own { enum Late {} }\nlet late: Late\n',
        "A/Planted.swift": 'let text = """\n  Late "quoted" \\(Late())\n  """\n',
    }
    found = misplaced(files, in_order(["A", "A/B"]))
    if found == ["A/Planted.swift:2: A may not use Late of A/B"]:
        return []
    return [f"tools/check does not see a planted use of a later folder's type: {found}"]


def undocumented(root):
    """- Returns: a line for each table of the architecture page that differs from `FOLDERS` or `LAYERS`."""
    with open(os.path.join(root, ARCHITECTURE), encoding="utf-8") as page:
        text = page.read()
    faults = []
    table = text.partition("| module | folder | contents |")[2].partition("\n\n")[0]
    if re.findall(r"^\|[^|]*\| `([\w/]+)` \|", table, re.MULTILINE) != sum(FOLDERS.values(), []):
        faults.append(f"{ARCHITECTURE}: the table of folders differs from FOLDERS in folder_order.py")
    table = text.partition("| folder | may also use | contents |")[2].partition("\n\n")[0]
    rows = re.findall(r"^\| `(\w+)` \|([^|]*)\|", table, re.MULTILINE)
    if [(layer, re.findall(r"\w+", lower)) for layer, lower in rows] != list(LAYERS.items()):
        faults.append(f"{ARCHITECTURE}: the table of layers differs from LAYERS in tools/lib/checks/folder_order.py")
    return faults


def check_layout(root: str) -> list[str]:
    """Finds a layer that may use a later one, and tests of Core outside the layers' folders."""
    earlier = in_order(list(LAYERS))
    cycles = [layer for layer, lower in LAYERS.items() if not set(lower) <= set(earlier[layer])]
    folders = [entry.name for entry in os.scandir(os.path.join(root, "Tests/CoreTests")) if entry.is_dir()]
    faults = [f"folder_order.py: {layer} may use only the layers before it" for layer in cycles]
    return faults + [f"Tests/CoreTests/{name}: is no layer of Core" for name in sorted(folders) if name not in LAYERS]


def check(root):
    """- Returns: faults, if a file uses a name of a later folder, or of a layer that its own may not use."""
    faults = planted() + undocumented(root) + check_layout(root)
    targets = {target: in_order(order) for target, order in FOLDERS.items()} | {CORE: in_layers(LAYERS)}
    for target, usable in targets.items():
        top = os.path.join(root, target)
        files = {}
        for folder, _, names in os.walk(top):
            for name in names:
                if name.endswith(".swift"):
                    path = os.path.join(folder, name)
                    with open(path, encoding="utf-8") as file:
                        files[os.path.relpath(path, top)] = file.read()
        faults += [f"{target}/{fault}" for fault in misplaced(files, usable)]
    return faults
