"""Reads calls, constants and string literals from formatted Swift, as far as the reference of metrics needs them."""

import re
from collections.abc import Iterator


def _parentheses(depth: int) -> str:
    return r"\([^()]*\)" if depth == 1 else rf"\((?:[^()]|{_parentheses(depth - 1)})*\)"


INTERPOLATION = re.compile(r"\\" + _parentheses(5))
STRING = re.compile(rf'""".*?"""|"(?:{INTERPOLATION.pattern}|\\[^(]|[^"\\\n])*"', re.DOTALL)
TOKEN = re.compile(rf"{STRING.pattern}|.", re.DOTALL)


def without_comments(source: str) -> str:
    return re.sub(r"(?m)^ *//.*", "", source)


def calls(source: str, callee: str) -> Iterator[tuple[re.Match[str], list[str]]]:
    """Each call whose name matches the pattern, with the source of its arguments."""
    for call in re.finditer(rf"(?<!func )(?:{callee})\(", source):
        arguments, start = [], call.end()
        for token in _outer_tokens(source, start):
            if token[0] in ",)":
                arguments.append(source[start : token.start()].strip())
                start = token.end()
            if token[0] == ")":
                break
        yield call, arguments


def constant(source: str, name: str) -> str | None:
    """The expression of the last `let NAME =` in the source."""
    declarations = list(re.finditer(rf"\blet {re.escape(name)} =\s+", source))
    if not declarations:
        return None
    rest = source[declarations[-1].end() :]
    for token in _outer_tokens(rest, 0):
        if token[0] == "\n" and not rest[token.end() :].lstrip().startswith(("+", "?", ":")):
            return rest[: token.start()]
    return rest


def strings(expression: str) -> list[str]:
    """The literals outside brackets, with their interpolations. Those that `+` joins count as one."""
    found: list[str] = []
    for token in _outer_tokens(expression, 0):
        if token[0].startswith('"'):
            is_multiline = token[0].startswith('"""')
            text = re.sub(r"\\\n *", "", token[0][3:-3]).strip() if is_multiline else token[0][1:-1]
            is_joined = found and expression[: token.start()].rstrip().endswith("+")
            found.append((found.pop() if is_joined else "") + text.replace(r"\"", '"'))
    return found


def _outer_tokens(source: str, start: int) -> Iterator[re.Match[str]]:
    """Literals and single characters from `start` on, skipping each pair of brackets with its content."""
    depth = 0
    for token in TOKEN.finditer(source, start):
        if token[0] in "([{":
            depth += 1
        elif depth == 0:
            yield token
        elif token[0] in ")]}":
            depth -= 1
