"""The deletion guard of a patch gives the verdicts and counts of an earlier release, for seeded updates."""

import json
from collections import Counter
from pathlib import Path
from typing import Any

from local_files import write_tree
from route_updates import REFUSED, Files, generate
from streamdiff_tools import BINARY, Server, require, run

SEEDS = range(40)
FIELDS = ("entries_changed", "entries_deleted", "root", "patched")


def write_lines(path: Path, files: Files) -> Path:
    lines = (json.dumps({"key": name, "value": content[:20_000].hex()}) + "\n" for name, content in files.items())
    path.write_text("".join(lines))
    return path


def outcome(binary: Path, server: Server, base: Path, source: Path, name: str, flags: list[str]) -> dict[str, Any]:
    place = ["--keyspace", name, *(["--atomic"] if "--atomic" in flags else [])]
    run("push", base, *place, server=server)
    push = ["push", source, "--base", base, "--keyspace", name, "--json", *flags]
    done = run(*push, server=server, binary=binary, codes=(0, REFUSED))
    if done.returncode:
        return {"refusal": done.stderr.splitlines()[-1]}
    return {field: json.loads(done.stdout).get(field) for field in FIELDS}


def check_patched_pushes(work: Path, old: Path) -> None:
    seen: Counter[str] = Counter()
    for seed in SEEDS:
        update, folder = generate(seed), work / str(seed)
        trees = [write_tree(folder / name, getattr(update, name)) for name in ("held", "new")]
        lines = [write_lines(folder / f"{name}.ndjson", getattr(update, name)) for name in ("held", "new")]
        excluded = f"--exclude=/{sorted(update.held)[seed % len(update.held)]}"
        choices = [[], ["--atomic"], ["--no-delete"], [excluded]]
        cases = [(sources, flags) for sources in (trees, lines) for flags in choices]
        with Server(folder / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server:
            for number, ((base, source), flags) in enumerate(cases):
                before = outcome(old, server, base, source, f"old{number}", flags)
                now = outcome(BINARY, server, base, source, f"new{number}", flags)
                require(now == before, f"seed {seed}, {source.name} {flags}: {now}, and before {before}")
                seen["refused" if "refusal" in now else "patched" if now["patched"] else "compared"] += 1
    require(min(seen["refused"], seen["patched"]) >= len(SEEDS) / 2, f"the seeds miss a verdict: {seen}")
