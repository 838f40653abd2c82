"""A stock gRPC client of the Files and Backups services."""

import importlib
import sys
from pathlib import Path
from typing import Any

import grpc
from grpc_tools import protoc

from streamdiff_tools import ROOT, require

Metadata = tuple[tuple[str, str], ...]


def generate(folder: Path) -> None:
    """Generates the Python modules of all of StreamDiff's protos, and makes them importable."""
    names = map(str, ROOT.glob("Protos/streamdiff/v1/*.proto"))
    flags = [f"-I{ROOT}/Protos", f"--python_out={folder}", f"--grpc_python_out={folder}"]
    require(protoc.main(["protoc", *flags, *names]) == 0, "protoc rejected Protos/")
    sys.path.insert(0, str(folder))
    importlib.invalidate_caches()


def module(name: str) -> Any:
    return importlib.import_module(f"streamdiff.v1.{name}")


class FilesClient:
    """Keyword arguments are the fields of the request."""

    def __init__(self, channel: grpc.Channel, metadata: Metadata = ()) -> None:
        self.messages = module("files_pb2")
        self.stub = module("files_pb2_grpc").FilesStub(channel)
        self.options: dict[str, Any] = {"metadata": metadata, "timeout": 120}

    def stat(self, path: bytes, **fields: Any) -> Any:
        return self.stub.Stat(self.messages.StatRequest(path=path, **fields), **self.options)

    def pages(self, path: bytes = b"", **fields: Any) -> Any:
        return self.stub.List(self.messages.ListRequest(path=path, **fields), **self.options)

    def paths(self, path: bytes = b"", **fields: Any) -> list[bytes]:
        return [file.path for page in self.pages(path, **fields) for file in page.files]

    def parts(self, path: bytes, **fields: Any) -> Any:
        return self.stub.Read(self.messages.ReadRequest(path=path, **fields), **self.options)

    def read(self, path: bytes, **fields: Any) -> bytes:
        return b"".join(part.data for part in self.parts(path, **fields))


def report_backup(address: str, repository: str, **fields: Any) -> None:
    request = module("backups_pb2").RepositoryBackup(repository=repository, **fields)
    with grpc.insecure_channel(address) as channel:
        module("backups_pb2_grpc").BackupsStub(channel).Report(request, timeout=60, wait_for_ready=True)
