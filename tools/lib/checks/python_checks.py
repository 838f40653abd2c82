"""The ruff and mypy parts of tools/check. Each returns a list of faults."""

import subprocess
import tomllib
from pathlib import Path

TOOLS = Path(__file__).resolve().parents[2]
SETTINGS = TOOLS / "pyproject.toml"
PYTHON = TOOLS.parent / ".venv-tools/bin/python"
PROTOS = TOOLS.parent / "Protos"
EXAMPLES = PROTOS / "examples"
# pyproject.toml has this folder in `mypy_path`.
STUBS = TOOLS.parent / ".build/python-stubs"


def is_python(path: Path) -> bool:
    if path.suffix or not path.is_file():
        return path.suffix == ".py"
    with path.open("rb") as file:
        return file.readline(100).startswith(b"#!/usr/bin/env python")


def checked_files() -> list[Path]:
    """All Python under tools/, except for hidden folders and the older files that pyproject.toml lists."""
    older = set(tomllib.loads(SETTINGS.read_text())["tool"]["ruff"]["extend-exclude"])
    names = sorted(str(path.relative_to(TOOLS)) for path in TOOLS.rglob("*"))
    return [Path(name) for name in names if name not in older and "/." not in f"/{name}" and is_python(TOOLS / name)]


def faults(tool: str, *arguments: str | Path) -> list[str]:
    if not PYTHON.exists():
        return [f"{tool} is not installed; run tools/setup"]
    done = subprocess.run([PYTHON, "-m", tool, *arguments], cwd=TOOLS, capture_output=True, text=True)
    if done.returncode == 0:
        return []
    return (done.stdout + done.stderr).splitlines() or [f"{tool}: exit {done.returncode}"]


def ruff() -> list[str]:
    files = [*checked_files(), EXAMPLES]
    return faults("ruff", "check", "--quiet", "--output-format=concise", "--config", SETTINGS, *files)


def mypy() -> list[str]:
    """Tests need no annotations. Each top folder is checked separately, because file names repeat between them."""
    folders: dict[tuple[str, ...], list[Path]] = {}
    for path in checked_files():
        if path.parts[0] != "tests":
            folders.setdefault(path.parent.parts[:1], []).append(path)
    groups = [*folders.values(), sorted(EXAMPLES.glob("*.py"))]
    return generate_stubs() or [fault for paths in groups for fault in faults("mypy", "--no-error-summary", *paths)]


def generate_stubs() -> list[str]:
    """Gives mypy the types of the messages that the examples use."""
    STUBS.mkdir(parents=True, exist_ok=True)
    outputs = [f"--pyi_out={STUBS}", f"--grpc_python_out={STUBS}"]
    return faults("grpc_tools.protoc", f"-I{PROTOS}", *outputs, *PROTOS.glob("streamdiff/v1/*.proto"))
