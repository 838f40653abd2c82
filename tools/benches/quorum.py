"""tools/bench quorum DIR: our majorities against the public test cases of etcd-io/raft, read from a local copy.

DIR is the repository, or any folder above its quorum/testdata. What is compared: the last entry that a majority holds, and the
result of an election; each for one set of voters, and for two that both have to agree.
"""

import pathlib
import re
import subprocess
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from streamdiff_tools import BINARY, main, require

OUTCOMES = {"VoteWon": "won", "VotePending": "undecided", "VoteLost": "lost"}


def members(text):
    """The ids in a list such as (1, 2); none for `zero` or a missing one."""
    return re.findall(r"\d+", text or "")


def question(directive):
    """- Returns: the line for `simulate quorum` that asks the same."""
    command, _, rest = directive.partition(" ")
    arguments = dict(re.findall(r"(\w+)=(\([^)]*\)|\S+)", rest))
    voters, following = members(arguments.get("cfg")), members(arguments.get("cfgj"))
    values = re.findall(r"\w+", arguments.get("idx", arguments.get("votes", "")))
    # In order of the ids, each once; `_` is a member that said nothing.
    given = zip(dict.fromkeys(voters + following), values, strict=True)
    known = ",".join(f"{member}={value}" for member, value in given if value != "_")
    what = {"committed": "commit", "vote": "vote"}[command]
    return " ".join([what, ",".join(voters) or "-", ",".join(following) or "-", known or "-"])


def cases(file):
    """Yields each case: its line, and the last line of the result, which is the answer."""
    for block in re.split(r"\n(?=(?:committed|vote)\b)", "\n" + file.read_text()):
        if "\n----\n" not in block:
            continue
        directive, _, result = block.partition("\n----\n")
        answer = result.split("\n\n")[0].splitlines()[-1]
        yield directive.strip(), "all" if answer.endswith("∞") else OUTCOMES.get(answer, answer)


def law():
    require(len(sys.argv) == 2, __doc__)
    files = sorted(pathlib.Path(sys.argv[1]).rglob("quorum/testdata/*.txt"))
    require(files, f"{sys.argv[1]} holds no quorum/testdata/*.txt: clone https://github.com/etcd-io/raft there")
    wanted = [(file.name, *case) for file in files for case in cases(file)]
    lines = "".join(question(directive) + "\n" for _, directive, _ in wanted)
    command = [BINARY.parent / "simulate", "quorum"]
    done = subprocess.run(command, input=lines, capture_output=True, text=True)
    answers = done.stdout.splitlines()
    require(len(answers) == len(wanted), f"{len(answers)} answers to {len(wanted)} cases: {done.stderr}")
    different = [
        f"{name}: {directive}: {answer}, wanted {result}"
        for (name, directive, result), answer in zip(wanted, answers, strict=True)
        if answer != result
    ]
    require(not different, "\n".join(different))
    return f"{len(wanted)} cases of {len(files)} files give the same results"


if __name__ == "__main__":
    main(law)
