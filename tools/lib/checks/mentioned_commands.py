"""Parses the commands that a page mentions, by the program's own description of its arguments.

Prose names a command, or a flag of one, without its arguments. A mention must be complete only if it has an operand.
"""

import re
from collections.abc import Iterator

from command_tree import Command, command_tree

# The parts of a line that the shell handles: the end of the command, and words that are quoted or computed.
END = re.compile(r"\s(?:\||&|\d?>|<\s|<<|#)|[;)]")
OPAQUE = re.compile(r"""(?:'[^']*(?:'|$)|"[^"]*"|[$<]\(.*?\))""")
UNLISTED_FLAGS = {"--help-hidden", "--generate-completion-script"}


def faulty_commands(page: str) -> Iterator[str]:
    prose = re.sub(r"```.*?```|<!--.*?-->", "", page, flags=re.DOTALL)
    for mention in re.findall(r"`([^`]+)`", prose):
        yield from (f"`{' '.join(mention.split())}`: {fault}" for fault in _faults(mention, is_prose=True))
    for block in re.findall(r"```.*?```", page.replace("\\\n", " "), flags=re.DOTALL):
        for line in re.findall(r"(?m)^(?:\S*\$ +)?(?:sudo )?(streamdiff [a-z-].*)", block):
            yield from (f"`{line}`: {fault}" for fault in _faults(line, is_prose=False))


def _faults(mention: str, is_prose: bool) -> Iterator[str]:
    words = END.split(OPAQUE.sub("VALUE", mention.replace(r"\|", "/")))[0].removeprefix("sudo ").split()
    is_explicit = words[:1] == ["streamdiff"]
    command, words = _command(command_tree(), words[is_explicit:])
    if not (command.path or is_explicit) or "=" in words:
        return
    if command.subcommands:
        if words and re.fullmatch(r"[a-z][a-z-]+", words[0]):
            yield f"there is no command `{' '.join([*command.path, words[0]])}`"
        known = {flag for each in command.walk() for argument in each.arguments for flag in argument.flags}
        yield from (
            f"there is no {word}"
            for word in words
            if re.fullmatch(r"--[\w-]+", word) and word not in known | UNLISTED_FLAGS
        )
        return

    options = {flag: argument for argument in command.arguments for flag in argument.flags}
    operands: list[str] = []
    given: set[str] = set()
    while words:
        word = words.pop(0)
        flag, equals, value = word.partition("=")
        if word == "--":
            operands, words = operands + words, []
        elif not re.match(r"--?[a-z]", word):
            operands.append(word)
        elif flag in options:
            given.add(flag)
            if options[flag].value and not equals and words and not words[0].startswith("--"):
                value = words.pop(0)
            if re.fullmatch(r"[a-z-]+", value) and options[flag].choices and value not in options[flag].choices:
                yield f"{flag} does not take {value}"
        elif flag not in UNLISTED_FLAGS:
            yield f"`{command.name}` has no {flag}"
    # A block is run by a test, or shows a synopsis.
    if is_prose and operands and "…" not in mention:
        yield from _operand_faults(command, operands, given)


def _command(parent: Command, words: list[str]) -> tuple[Command, list[str]]:
    found = [each for each in parent.subcommands if [each.path[-1]] == words[:1]]
    return _command(found[0], words[1:]) if found else (parent, words)


def _operand_faults(command: Command, operands: list[str], given: set[str]) -> Iterator[str]:
    declared = [each for each in command.arguments if not each.flags]
    if len(operands) > len(declared) and not any(each.is_repeating for each in declared):
        yield f"`{command.name}` does not take {operands[len(declared)]}"
    if len(operands) < sum(not each.is_optional for each in declared):
        yield f"`{command.name}` needs more operands"
    if command.path[0] in ("version", "rollout") and not given & {"--in", "--keyspace"}:
        if not command.takes_name or len(operands) < len(declared):
            yield "it names no keyspace"
