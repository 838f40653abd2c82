"""Makes servers store pieces where old data directories have them, by denying disk space to one kind of file."""

from pathlib import Path

from broken_disk_shim import shim
from streamdiff_tools import ROOT, Server


def _refuse_files(work: Path, server: Server, name: str) -> None:
    library = shim(work, ROOT / "tools/tests/shims/no_new_files.c")
    preloaded = f"{server.environment.get('LD_PRELOAD', '')} {library}".strip()
    server.environment |= {"LD_PRELOAD": preloaded, "NO_NEW_FILES": name}


def refuse_packs(work: Path, server: Server) -> None:
    """From its next start, the server cannot create a pack. Its pieces go to blob files, as up to data format 8."""
    _refuse_files(work, server, ".pack")


def postpone_raise(work: Path, server: Server) -> None:
    """From its next start, the server cannot raise its directory, and writes in the layout that the directory has."""
    _refuse_files(work, server, "history-layout")
