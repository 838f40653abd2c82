"""Certificate hierarchies as a company's issuer delivers them, with exact dates and extensions."""

import itertools
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from certificates import Identity

DAY = 86_400
EC_KEY = "ec -pkeyopt ec_paramgen_curve:P-256"
CA_EXTENSIONS = ("basicConstraints=critical,CA:TRUE", "keyUsage=keyCertSign")
CONFIGURATION = """
[ca]
default_ca = issuer
[issuer]
database = index
new_certs_dir = .
rand_serial = yes
policy = policy
[policy]
commonName = supplied
"""

_numbers = itertools.count()


class Issued:
    """A certificate and its key, in a new directory below `parent`. Without `issuer`, it signs itself.

    `valid` is the start and the end of the validity, in seconds from now. `alone` is the file with only this
    certificate, and `chain` the one that also has its intermediates.
    """

    def __init__(
        self,
        parent: Path,
        name: str,
        extensions: Sequence[str],
        issuer: "Issued | None" = None,
        valid: tuple[int, int] = (-60, 400 * DAY),
        key: str = EC_KEY,
        digest: str = "sha256",
    ) -> None:
        self.parent = parent
        directory = parent / f"{name}-{next(_numbers)}"
        directory.mkdir()
        self.alone, self.chain, self.key = directory / "alone.crt", directory / "chain.crt", directory / "private.key"
        (directory / "index").touch()
        (directory / "ca.conf").write_text(CONFIGURATION)
        (directory / "extensions").write_text("\n".join(extensions))
        start, end = (time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + offset)) for offset in valid)
        signer = ["-cert", issuer.alone, "-keyfile", issuer.key] if issuer else ["-selfsign", "-keyfile", self.key]
        request = f"req -newkey {key} -nodes -subj /CN={name} -keyout private.key -out request"
        signing = f"ca -md {digest} -batch -notext -config ca.conf -in request -extfile extensions -out alone.crt"
        for arguments in (request.split(), [*signing.split(), "-startdate", start, "-enddate", end, *map(str, signer)]):
            subprocess.run(["openssl", *arguments], cwd=directory, check=True, capture_output=True)
        self.below_root: bytes = self.alone.read_bytes() + issuer.below_root if issuer else b""
        self.chain.write_bytes(self.below_root or self.alone.read_bytes())

    @classmethod
    def root(cls, parent: Path, *extensions: str) -> "Issued":
        return cls(parent, "root", [*CA_EXTENSIONS, *extensions])

    def authority(self, *extensions: str, valid: tuple[int, int] = (-60, 400 * DAY)) -> "Issued":
        return Issued(self.parent, f"issuing{next(_numbers)}", [*CA_EXTENSIONS, *extensions], self, valid)

    def leaf(
        self,
        name: str,
        hosts: str = "IP:127.0.0.1",
        usage: str = "serverAuth,clientAuth",
        valid: tuple[int, int] = (-60, 400 * DAY),
        key: str = EC_KEY,
    ) -> "Issued":
        return Issued(self.parent, name, [f"subjectAltName={hosts}", f"extendedKeyUsage={usage}"], self, valid, key)

    def trusting(self, ca: Path) -> Identity:
        return Identity(self.chain, self.key, ca)


def bundle(*authorities: Issued) -> bytes:
    """The content of a CA file."""
    return b"".join(each.alone.read_bytes() for each in authorities)
