"""The deletion guard of a patch gives the verdicts and counts of the former release, for seeded updates."""

import json
import shutil
import signal
from collections import Counter
from pathlib import Path
from typing import Any

from background_command import BackgroundCommand
from local_files import write_tree
from route_updates import REFUSED, Files, Update, generate
from stores import Redis
from streamdiff_tools import BINARY, Server, require, run, wait_until

SEEDS = range(40)
FIELDS = ("entries_changed", "entries_deleted", "root", "patched")


def write_lines(path: Path, files: Files) -> Path:
    lines = (json.dumps({"key": name, "value": content[:20_000].hex()}) + "\n" for name, content in files.items())
    path.write_text("".join(lines))
    return path


def loss_in(refusal: str) -> str:
    loss = refusal.partition("this would delete")[2].partition(";")[0]
    require(loss, f"no refusal of the guard: {refusal}")
    return loss


def outcome(binary: Path, server: Server, base: Path, source: object, name: str, flags: list[str]) -> dict[str, Any]:
    place = ["--keyspace", name, *(["--atomic"] if "--atomic" in flags else [])]
    run("push", base, *place, server=server)
    push = ["push", source, "--base", base, "--keyspace", name, "--json", *flags]
    done = run(*push, server=server, binary=binary, codes=(0, REFUSED))
    if done.returncode:
        refusal = done.stderr.splitlines()[-1]
        return {"refusal": loss_in(refusal), "is_unchanged": "nothing has been changed" in refusal}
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


def check_prefix(work: Path, old: Path) -> None:
    """Every other keyspace also has keys outside the prefix, which the push must spare."""
    seen: Counter[str] = Counter()
    with Server(work / "data") as server, Redis(work) as redis:
        for seed in SEEDS:
            update = generate(seed)
            held, new = ({f"app/{name}": value for name, value in each.items()} for each in (update.held, update.new))
            others = {f"other/{number}": b"stays" for number in range(seed % 2 * seed)}
            base = write_lines(work / f"{seed}.ndjson", held | others)
            redis.wipe()
            redis.load({name.encode(): value[:20_000].hex().encode() for name, value in new.items()})
            before = outcome(old, server, base, redis.url, f"old{seed}", ["--prefix=app/"])
            now = outcome(BINARY, server, base, redis.url, f"new{seed}", ["--prefix=app/"])
            require(now == before, f"seed {seed}: {now}, and before {before}")
            seen["refused" if "refusal" in now else "patched" if now["patched"] else "compared"] += 1
    require(len(seen) == 3, f"the seeds miss a verdict: {seen}")


def followed_outcome(binary: Path, server: Server, update: Update, folder: Path) -> dict[str, Any]:
    """The push is stopped while its source changes, so that its next round sees the whole update."""
    source = write_tree(folder, update.held)
    pushing = ["push", source, "--follow", "--keep-base", "--settle=300ms", "--json", "--keyspace", folder.name]
    with BackgroundCommand(folder.parent, *pushing, server=server, binary=binary) as push:
        push.wait_until(push.lines, "the first round")
        push.process.send_signal(signal.SIGSTOP)
        for entry in source.iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
        write_tree(source, update.new)
        push.process.send_signal(signal.SIGCONT)

        def refusals() -> list[str]:
            return [line for line in push.stderr.read_text().splitlines() if "more than half;" in line]

        wait_until(lambda: push.lines()[1:] or refusals(), 60, f"the second round in {folder}")
        if refusals():
            return {"refusal": loss_in(refusals()[0])}
        return {field: push.lines()[1].get(field) for field in FIELDS}


def check_follow(work: Path, old: Path) -> None:
    seen: Counter[str] = Counter()
    with Server(work / "data") as server:
        for seed in SEEDS:
            before = followed_outcome(old, server, generate(seed), work / f"old{seed}")
            now = followed_outcome(BINARY, server, generate(seed), work / f"new{seed}")
            require(now == before, f"seed {seed}: {now}, and before {before}")
            seen["refused" if "refusal" in now else "patched" if now["patched"] else "compared"] += 1
    require(seen["refused"] and seen["patched"], f"the seeds miss a verdict: {seen}")
