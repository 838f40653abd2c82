"""Fills in the generated tables of Reference.md, and compares the others with the sources and with real output."""

import re
from collections.abc import Iterable, Iterator, Set

import declared_names as declared
from command_tree import command_tree
from declared_names import Sources
from markdown_text import paragraph, table

GENERATED = re.compile(r"(<!-- generated: ([\w ]+) -->\n).*?(<!-- end -->)", re.DOTALL)

# What the start of a rule in `MethodRoles` requires.
RULES = {
    r"anyRole": "any role",
    r"\.nodeOrFormer|\.needs\(Permission\(\.node\)": "`node`",
    r"\.needs\(Permission\(\.(\w+)\)": "`{}` in all keyspaces",
    r"\.operatorAction|migration\(": "`operator` in all keyspaces",
    r"(?:keyed|versions|\.inKeyspace|MirrorService\.rule)\(\.(\w+)\)": "`{}` in the keyspace",
    r"\.keyspaceAction|versionAction": "`operator` in the keyspace",
    r"\.byOpening": "in the keyspace, `reader` to pull, `writer` to push, and `operator` to move a channel",
}

# The tables of values, by the title of their first column, with the file and the enum that declare them.
VALUES = {
    "role": ("Rights", "AccessRole"),
    "warning": ("MachineWarning", "Kind"),
    "problem": ("FleetProblem", "Kind"),
    "event": ("FleetEvent", "Kind"),
}


def filled(page: str, sources: Sources) -> str:
    tables = {"named commands": _named_commands(), "methods": _methods(sources), "findings": _findings(sources)}
    return GENERATED.sub(lambda found: f"{found[1]}\n{tables[found[2]]}\n\n{found[3]}", page)


def differences(page: str, sources: Sources) -> list[str]:
    """What only the sources have, and what only the page has."""
    page = GENERATED.sub("", page)
    faults = [
        *_compare("variable", declared.variables(sources), _listed(page, "variable")),
        *_compare("exit code", declared.exit_codes(sources), _listed(page, "code")),
    ]
    for title, (file, enum) in VALUES.items():
        faults += _compare(title, set(declared.enum_values(sources, file, enum)), _listed(page, title))
    fields, quoted = _listed(page, "field"), declared.possible_fields(sources)
    described = {stem for field in fields for stem in _stems(field)}
    existing = {field for field in fields if _stems(field) & quoted}
    return [*faults, *_compare("JSON field", (declared.json_fields(sources) - described) | existing, fields)]


def undescribed(page: str, printed: Iterable[str]) -> list[str]:
    """The paths, such as `status $.members[].zone`, with a field that the command's sections lack.

    A section also has the fields of those that it links to.
    """
    parts = re.split(r"(?m)^### (.*)\n", page.partition("\n## JSON fields\n")[2])
    sections = {
        re.sub(r"[^\w ]", "", title.lower()).replace(" ", "-"): text
        for title, text in zip(parts[1::2], parts[2::2], strict=True)
    }
    own: dict[str, list[str]] = {}
    for anchor, text in sections.items():
        for listed in re.findall(r"Commands: ((?:`[\w -]+`(?:,\s)?)+)", text):
            for command in re.findall(r"`(.*?)`", listed):
                own.setdefault(command, []).append(anchor)
    names: dict[str, set[str]] = {}
    for command, anchors in own.items():
        for anchor in anchors:  # The list grows while it is read.
            anchors += set(re.findall(r"\(#([\w-]+)\)", sections[anchor])) & (sections.keys() - set(anchors))
        cells = [cell for anchor in anchors for cell in _first_cells(sections[anchor], "field")]
        names[command] = set(re.findall(r"`(\w+(?:\{\})?)", " ".join(cells)))

    def is_described(line: str) -> bool:
        command, _, path = line.partition(" $")
        known = names.get(command.partition(" --")[0], set())
        for field in re.findall(r"[^.\[\]]+", path):
            if f"{field}{{}}" in known and not path.partition(field)[2].startswith("["):
                return True
            if field not in known:
                return False
        return True

    return sorted(line for line in printed if ": " not in line and not is_described(line))


def _stems(field: str) -> set[str]:
    return {field, *(field.removesuffix(suffix) for suffix in declared.FIELD_SUFFIXES)}


def _compare(kind: str, in_sources: Set[str], on_page: Set[str]) -> Iterator[str]:
    yield from (f"Reference.md lacks the {kind} {name}" for name in sorted(in_sources - on_page))
    yield from (f"Reference.md has the {kind} {name}, which the sources lack" for name in sorted(on_page - in_sources))


def _first_cells(page: str, title: str) -> list[str]:
    """The first column of each table that has this title there."""
    bodies = re.findall(rf"(?m)^\| {title} \|.*\n\|---.*\n((?:\|.*\n)+)", page)
    return re.findall(r"(?m)^\| (.*?) \|", "".join(bodies))


def _listed(page: str, title: str) -> set[str]:
    return set(re.findall(r"\w+", " ".join(_first_cells(page, title))))


def _named_commands() -> str:
    as_argument, as_option = [], []
    for command in command_tree().walk():
        if command.takes_name and command.name != "invite":  # It needs no token.
            as_argument.append(f"`{command.name}`")
        elif any("--in" in each.flags for each in command.arguments):
            as_option.append(f"`{command.name}`")
    return table(["form", "commands"], [("NAME", ", ".join(as_argument)), ("`--in NAME`", ", ".join(as_option))])


def _methods(sources: Sources) -> str:
    by_role: dict[str, list[str]] = {}
    for method, rule in declared.method_rules(sources).items():
        roles = [
            role.format(*filter(None, found.groups()))
            for start, role in RULES.items()
            if (found := re.match(start, rule))
        ]
        if not roles:
            raise RuntimeError(f"cannot read the rule of {method}; describe it in RULES in {__file__}")
        by_role.setdefault(roles[0], []).append(f"`{method.removeprefix('streamdiff.v1.')}`")
    return table(["needs", "methods"], [(role, ", ".join(methods)) for role, methods in by_role.items()])


def _findings(sources: Sources) -> str:
    kinds = ", ".join(f"`{kind}`" for kind in declared.enum_values(sources, "ReleaseFinding", "Kind"))
    return paragraph(f"The kinds of findings are {kinds}.")
