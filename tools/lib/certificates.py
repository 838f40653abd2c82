"""Certificates for tests and benches, made by `streamdiff certs` or by openssl."""

import dataclasses
import ssl
import subprocess
from pathlib import Path

import grpc

from streamdiff_tools import run


def replace_file(path: Path, content: bytes) -> None:
    """Replaces a file atomically."""
    temporary = path.with_name(path.name + ".new")
    temporary.write_bytes(content)
    temporary.replace(path)


@dataclasses.dataclass(frozen=True)
class Identity:
    """The three files of a client or a server."""

    certificate: Path
    key: Path
    ca: Path

    @property
    def flags(self) -> list[str]:
        return ["--tls-cert", str(self.certificate), "--tls-key", str(self.key), "--tls-ca", str(self.ca)]

    def trusting(self, ca: Path) -> "Identity":
        return dataclasses.replace(self, ca=ca)

    def install(self, other: "Identity") -> None:
        """Replaces the certificate and the key with those of `other`."""
        replace_file(self.certificate, other.certificate.read_bytes())
        replace_file(self.key, other.key.read_bytes())

    def channel(self, address: str) -> grpc.Channel:
        files = [path.read_bytes() for path in (self.ca, self.key, self.certificate)]
        return grpc.secure_channel(address, grpc.ssl_channel_credentials(*files), [("grpc.enable_http_proxy", 0)])

    def context(self, server_side: bool = False) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server_side else ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.ca)
        context.load_cert_chain(self.certificate, self.key)
        context.set_alpn_protocols(["h2"])
        return context


class Authority:
    """A new CA in `directory`."""

    def __init__(self, directory: Path, by_openssl: bool = False) -> None:
        self.directory = directory
        self.ca = directory / "ca.crt"
        self.roles = directory / "roles.conf"
        if by_openssl:
            directory.mkdir()
            self._openssl("req -x509 -newkey rsa:2048 -nodes -subj /CN=root -days 90 -keyout ca.key -out ca.crt")
        else:
            run("certs", "init", directory)

    def __getitem__(self, name: str) -> Identity:
        return Identity(self.directory / f"{name}.crt", self.directory / f"{name}.key", self.ca)

    def node(self, name: str = "node", host: str = "127.0.0.1", valid_for: str = "365d") -> Identity:
        run("certs", "node", self.directory, host, "--name", name, "--valid-for", valid_for)
        return self[name]

    def client(self, name: str, role: str = "operator", valid_for: str = "365d") -> Identity:
        run("certs", "client", self.directory, name, "--role", role, "--valid-for", valid_for)
        return self[name]

    def issue_by_openssl(
        self, name: str, extension: str, subject: str = "", key: str = "ed25519", issuer: str = "ca", days: int = 90
    ) -> Identity:
        """Issues a certificate with one extension. Its file also holds the issuer, unless that is the root."""
        self._openssl(
            f"req -newkey {key} -nodes -subj {subject or '/CN=' + name} -addext {extension}"
            f" -keyout {name}.key -out {name}.csr"
        )
        self._openssl(
            f"x509 -req -in {name}.csr -copy_extensions copy -CA {issuer}.crt -CAkey {issuer}.key -days {days}"
            f" -out {name}.crt"
        )
        if issuer != "ca":
            with self[name].certificate.open("ab") as chain:
                chain.write(self[issuer].certificate.read_bytes())
        return self[name]

    def _openssl(self, arguments: str) -> None:
        subprocess.run(["openssl", *arguments.split()], cwd=self.directory, check=True, capture_output=True)
