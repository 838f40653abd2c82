"""Renders man pages from the description that the program gives of its commands."""

import itertools
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from target_system import HOST, Target

Node = dict[str, Any]


def escape(text: str) -> str:
    """Makes one line of text literal for roff."""
    text = text.replace("\\", r"\e").replace("-", r"\-").replace("`", r"\(ga").replace("'", r"\(aq")
    return r"\&" + text if text.startswith(".") else text


def paragraphs(text: str) -> Iterator[str]:
    """Indented lines are examples, and keep their line breaks."""
    for line in text.splitlines():
        if line.startswith(" "):
            yield f".RS 4\n{escape(line.strip())}\n.RE"
        elif line:
            yield f".PP\n{escape(line)}"


def label(argument: Node) -> str:
    value = rf"\fI{escape(argument.get('valueName', ''))}\fR" + ("..." if argument["isRepeating"] else "")
    if argument["kind"] == "positional":
        return value
    names = ", ".join(("--" if name["kind"] == "long" else "-") + name["name"] for name in argument["names"])
    return rf"\fB{escape(names)}\fR" + (f" {value}" if argument["kind"] == "option" else "")


def visible(command: Node, key: str) -> list[Node]:
    return [each for each in command.get(key, []) if each["shouldDisplay"] and each.get("commandName") != "help"]


def page(command: Node, words: list[str], version: str, date: str) -> Iterator[str]:
    name = escape("-".join(words))
    arguments, subcommands = visible(command, "arguments"), visible(command, "subcommands")
    yield f'.TH {name.upper()} 1 {date} "StreamDiff {version}" "StreamDiff Manual"\n.nh\n.ad l'
    yield f".SH NAME\n{name} \\- {escape(command['abstract'])}"
    yield f".SH SYNOPSIS\n.B {escape(' '.join(words))}"
    yield (r"\fIcommand\fR " if subcommands else "") + r"[\fIoptions\fR]"
    for argument in arguments:
        if not argument["isOptional"]:
            yield label(argument)
        elif argument["kind"] == "positional":
            yield f"[{label(argument)}]"
    yield ".SH DESCRIPTION"
    yield from paragraphs(command["abstract"] + "\n" + command.get("discussion", ""))
    if subcommands:
        yield ".SH COMMANDS"
    for each in subcommands:
        yield f".TP\n.BR {name}\\-{escape(each['commandName'])} (1)\n{escape(each['abstract'])}"
    yield ".SH OPTIONS"
    arguments.sort(key=lambda argument: "sectionTitle" in argument)
    for title, section in itertools.groupby(arguments, lambda argument: argument.get("sectionTitle")):
        if title:
            yield f".SS {escape(title)}"
        for argument in section:
            default = f" Default: {argument['defaultValue']}." if argument.get("defaultValue") else ""
            text = f"{argument.get('abstract', '')} {argument.get('discussion', '')}{default}"
            yield f".TP\n{label(argument)}\n{escape(' '.join(text.split()))}"
    yield ".SH SEE ALSO"
    if words[:-1]:
        yield f".BR {escape('-'.join(words[:-1]))} (1),"
    yield ".I /usr/share/doc/streamdiff/manual"


def man_pages(binary: Path, version: str, date: str, target: Target = HOST) -> dict[str, str]:
    """One page per command, by name: streamdiff, streamdiff-member, streamdiff-member-add."""
    pages = {}

    def add(command: Node, parents: list[str]) -> None:
        words = [*parents, command["commandName"]]
        pages["-".join(words)] = "\n".join(page(command, words, version, date)) + "\n"
        for each in visible(command, "subcommands"):
            add(each, words)

    add(json.loads(target.run(binary, "--experimental-dump-help"))["command"], [])
    return pages
