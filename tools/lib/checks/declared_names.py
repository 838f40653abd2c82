"""Finds the names in the Swift sources that scripts rely on: JSON fields, variables, exit codes, roles and values.

Each function takes the texts of `swift_sources`.
"""

import re
from collections.abc import Mapping

from swift_calls import STRING, calls

Sources = Mapping[str, str]

# Pairs that look like the members of an object, in files that also write JSON.
NOT_FIELDS = {"none", "zstd"}
# The JSON in these folders belongs to stored data and to other programs.
WITHOUT_FIELDS = ("StreamDiffSession/Stored", "StreamDiffFiles/Trees", "StreamDiffStores", "StreamDiffRepository")
# The sources put some fields together from a name and one of these.
FIELD_SUFFIXES = ("_base64", "_budget_ms", "_bytes", "_ms")
# The files and the enums whose values are fields too.
COUNTED = [("RolloutStatus", "State"), ("MigrationStatus", "Outcome"), ("VersionLog", "Kind")]


def file_named(sources: Sources, name: str) -> str:
    found = [text for path, text in sources.items() if path.rpartition("/")[2] == f"{name}.swift"]
    if len(found) != 1:
        raise RuntimeError(f"{len(found)} files are called {name}.swift; update the generators in tools/lib/checks")
    return found[0]


def enum_values(sources: Sources, file: str, name: str) -> list[str]:
    """The raw values of an enum of strings."""
    body = re.search(
        rf"(?ms)^( *)[\w ]*enum {name}: String\b[^{{]*\{{(?: (.*?) \}}$|\n(.*?)^\1\}})", file_named(sources, file)
    )
    if not body:
        raise RuntimeError(f"{file}.swift has no enum {name}; update the generators in tools/lib/checks")
    declarations = ", ".join(re.findall(r"(?m)^ *case ([`\w][^:\n]*)$", body[2] or body[3]))
    return [raw or case for case, raw in re.findall(r'`?(\w+)`?(?: = "(.*?)")?', declarations)]


def json_fields(sources: Sources) -> set[str]:
    """The names in pairs for `JSON.object`, in rows and tables of the status, and in JSON that is written as text."""
    fields = set()
    for path, text in sources.items():
        if path.startswith(WITHOUT_FIELDS) or "Tracing" in path:
            continue
        if "jsonMembers" in text or ("JSON" in text and re.search(r"\bJSON\b", text)):
            fields.update(re.findall(r'(?<![\w\])>])\(\s*"([a-z]\w+)",(?!\s*"\w+"\))', text))
            fields.update(re.findall(r'\\"([a-z]\w+)\\":', text))
        for _, arguments in calls(text, r"\bStatusRow") if "StatusRow(" in text else ():
            fields.update(re.findall(r'"(\w+)": ', arguments[-1]))
        fields.update(re.findall(r'report\.table\("(\w+)"', text))
    return fields - NOT_FIELDS


def possible_fields(sources: Sources) -> set[str]:
    """Every word in quotes, and the values that also serve as the names of counts."""
    words = {word for text in sources.values() for word in re.findall(r'"(\w+)(?=\\?")', text)}
    return words.union(*(enum_values(sources, file, enum) for file, enum in COUNTED))


def variables(sources: Sources) -> set[str]:
    """Those that the program reads, and those that it gives to commands and hooks."""
    text = "\n".join(sources.values())
    literals = [literal for each in sources.values() if "STREAMDIFF_" in each for literal in STRING.findall(each)]
    names = set(re.findall(r"\bSTREAMDIFF_[A-Z0-9_]*[A-Z0-9]\b", " ".join(literals)))
    names.update(re.findall(r'"((?:AWS|XDG|CURL|SSL_CERT)_[A-Z_]*[A-Z]|[a-z]+_proxy|HTTP_PROXY)"', text))
    names.update(re.findall(r'(?:getenv\(|variable\(|absolutePath\(in: )"([A-Z_0-9]+)"', text))
    names.update(name.upper() for name in re.findall(r'value\("(aws_\w+)"', text))
    if "AWS_ENDPOINT_URL_\\(" in text:
        names.update(["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL_STS"])
    for hooks in (each for each in sources.values() if '{ "STREAMDIFF_" + $0 }' in each):
        names.update(f"STREAMDIFF_{name}" for name in re.findall(r'"([A-Z_]+)=', hooks))
    tracing = file_named(sources, "TracingSettings")
    names.update(f"OTEL_{name}" for name in re.findall(r'\["(?!EXPORTER_OTLP_TRACES_)([A-Z_]*[A-Z])"\]', tracing))
    names.update(f"OTEL_EXPORTER_OTLP_{name}" for name in re.findall(r'\bexporter\("(\w+)"', tracing))
    return names - {"HTTP_PROXY"}  # It is named only in order to ignore it.


def exit_codes(sources: Sources) -> set[str]:
    """Those of `Exit`, of wrong usage, and of the signals that end a command."""
    own = re.findall(r"ExitCode\((\d+)\)", "\n".join(sources.values()))
    return {"0", "64", "129", "130", "141", "143", *own}


def method_rules(sources: Sources) -> dict[str, str]:
    """The start of each method's rule in `MethodRoles`."""
    return dict(re.findall(r'(?m)^ *"/([\w./]+)": (.*)', file_named(sources, "MethodRoles")))
