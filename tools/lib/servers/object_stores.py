"""Servers for repositories, on loopback: MinIO (moto where MinIO is not installed), rclone and nginx.

Importing this module removes the user's AWS settings from the environment, and points the endpoints of S3 and STS at
a closed loopback port. No command that a test starts can reach a real bucket.
"""

import contextlib
import dataclasses
import hashlib
import hmac
import http.client
import json
import os
import secrets
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Self
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from certificates import Identity
from streamdiff_tools import ROOT, Failure, free_port, require, wait_until

PROGRAMS = ROOT / ".conda-tools/bin"
MOTO = ROOT / ".venv-moto/bin/python"
ACCESS_KEY, SECRET_KEY = "streamdiff-test", "test/secret+key#1"
REGION = "us-east-1"


def isolate_environment() -> None:
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]
    os.environ["AWS_ENDPOINT_URL"] = os.environ["AWS_ENDPOINT_URL_STS"] = f"http://127.0.0.1:{free_port()}"
    os.environ["AWS_CONFIG_FILE"] = os.environ["AWS_SHARED_CREDENTIALS_FILE"] = os.devnull
    exempt = os.environ.get("no_proxy") or os.environ.get("NO_PROXY")
    os.environ["no_proxy"] = ",".join(filter(None, ["127.0.0.1,localhost", exempt]))


isolate_environment()
# Commands remember the newest head of each repository here, not in the user's home.
_state = tempfile.TemporaryDirectory(prefix="streamdiff-state-", ignore_cleanup_errors=True)
os.environ["XDG_STATE_HOME"] = _state.name


def program(name: str) -> Path | None:
    """Finds minio, rclone or restic: the one that tools/setup installed, or else one on the PATH."""
    found = shutil.which(name, path=PROGRAMS) or shutil.which(name)
    return Path(found) if found else None


def required_program(name: str) -> Path:
    if found := program(name):
        return found
    raise Failure(f"{name} is not installed; tools/setup installs it where micromamba exists")


class LoopbackServer:
    """A server process that runs inside a `with` block. Its files and its output are in `directory`."""

    scheme = "http"

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.port = free_port()

    @property
    def url(self) -> str:
        return f"{self.scheme}://127.0.0.1:{self.port}"

    def _command(self) -> Sequence[str | Path]:
        raise NotImplementedError

    def _environment(self) -> dict[str, str]:
        return {}

    def _is_ready(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def __enter__(self) -> Self:
        self.directory.mkdir(parents=True, exist_ok=True)
        output = self.directory / "output"
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory), **self._environment()}
        with output.open("ab") as log:
            self.process = subprocess.Popen(self._command(), stdout=log, stderr=log, env=environment)
        with contextlib.ExitStack() as failure:
            failure.push(self.__exit__)
            what = type(self).__name__
            wait_until(lambda: self.process.poll() is not None or self._is_ready(), 120, what, pause=0.02)
            require(self.process.poll() is None, f"{what} ended: {output.read_text()[-2000:]}")
            failure.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()


class S3Server(LoopbackServer):
    """Has a client of its own, so that tests see a bucket without relying on the product."""

    @property
    def environment(self) -> dict[str, str]:
        """The variables with which a command reaches this server."""
        return {"AWS_ENDPOINT_URL": self.url, "AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}

    def new_bucket(self, prefix: str = "repo") -> "Bucket":
        name = f"bucket-{secrets.token_hex(6)}"
        self.request("PUT", f"/{name}")
        return Bucket(self, name, prefix)

    def request(
        self, method: str, path: str, body: bytes = b"", query: Mapping[str, str] | None = None, service: str = "s3"
    ) -> tuple[bytes, http.client.HTTPMessage]:
        """Sends a request with a Signature Version 4, and returns the body and headers of a successful response."""
        path, parameters = quote(path), urlencode(sorted((query or {}).items()), quote_via=quote)
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": digest, "x-amz-date": now}
        lines, names = "".join(f"{name}:{value}\n" for name, value in headers.items()), ";".join(headers)
        canonical = hashlib.sha256("\n".join([method, path, parameters, lines, names, digest]).encode()).hexdigest()
        scope = f"{now[:8]}/{REGION}/{service}/aws4_request"
        signature = f"AWS4{SECRET_KEY}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{canonical}"]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        headers["authorization"] = (
            f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        )
        headers["content-type"] = f"application/{'x-www-form-urlencoded' if service == 'sts' else 'octet-stream'}"
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=120)) as connection:
            connection.request(method, f"{path}?{parameters}" if parameters else path, body, headers)
            response = connection.getresponse()
            content = response.read()
        require(response.status < 300, f"{method} {path}: {response.status} {content[:500]!r}")
        return content, response.headers

    def _is_ready(self) -> bool:
        try:
            return bool(self.request("GET", "/"))
        except (OSError, Failure, http.client.HTTPException):
            return False


class MinIO(S3Server):
    def _command(self) -> Sequence[str | Path]:
        address = f"127.0.0.1:{self.port}"
        return [required_program("minio"), "server", self.directory / "data", "--address", address, "--quiet"]

    def _environment(self) -> dict[str, str]:
        keys = {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY}
        return keys | {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_SITE_REGION": REGION}

    def temporary_credentials(self, *actions: str) -> dict[str, str]:
        """The variables of a session that may do only `actions`, such as s3:GetObject."""
        policy = {
            "Version": "2012-10-17",
            "Statement": [{"Effect": "Allow", "Action": actions, "Resource": "arn:aws:s3:::*"}],
        }
        form = urlencode({"Action": "AssumeRole", "Version": "2011-06-15", "Policy": json.dumps(policy)})
        document = ElementTree.fromstring(self.request("POST", "/", form.encode(), service="sts")[0])
        fields = {
            "AWS_ACCESS_KEY_ID": "AccessKeyId",
            "AWS_SECRET_ACCESS_KEY": "SecretAccessKey",
            "AWS_SESSION_TOKEN": "SessionToken",
        }
        return {name: document.findtext(f".//{{*}}{field}", "") for name, field in fields.items()}


class Moto(S3Server):
    """A simulation of S3. It checks neither signatures nor rights."""

    def _command(self) -> Sequence[str | Path]:
        return [MOTO, "-m", "moto.server", "--host", "127.0.0.1", "--port", str(self.port)]


class Rclone(S3Server):
    """Ignores the conditions of a put, and answers a request for a range with status 200."""

    def _command(self) -> Sequence[str | Path]:
        (self.directory / "data").mkdir(exist_ok=True)
        flags = ["--addr", f"127.0.0.1:{self.port}", "--auth-key", f"{ACCESS_KEY},{SECRET_KEY}"]
        return [required_program("rclone"), "serve", "s3", self.directory / "data", *flags]


def s3_server(directory: Path) -> S3Server:
    """MinIO if it is installed, or else moto."""
    if program("minio"):
        return MinIO(directory)
    require(MOTO.exists(), "neither MinIO nor moto is installed; run tools/setup")
    return Moto(directory)


@dataclasses.dataclass(frozen=True)
class Bucket:
    """The objects below one prefix of a bucket. Names are relative to the prefix."""

    server: S3Server
    name: str
    prefix: str

    @property
    def url(self) -> str:
        return f"s3://{self.name}/{self.prefix}"

    def _key(self, name: str) -> str:
        return f"{self.prefix}/{name}" if self.prefix else name

    def read(self, name: str) -> bytes:
        return self.server.request("GET", f"/{self.name}/{self._key(name)}")[0]

    def headers(self, name: str) -> http.client.HTTPMessage:
        return self.server.request("HEAD", f"/{self.name}/{self._key(name)}")[1]

    def write(self, name: str, content: bytes) -> None:
        self.server.request("PUT", f"/{self.name}/{self._key(name)}", content)

    def delete(self, name: str) -> None:
        self.server.request("DELETE", f"/{self.name}/{self._key(name)}")

    def names(self) -> list[str]:
        found: list[str] = []
        query = {"list-type": "2", "prefix": self._key("")}
        while True:
            page = ElementTree.fromstring(self.server.request("GET", f"/{self.name}", query=query)[0])
            found += [(key.text or "").removeprefix(self._key("")) for key in page.iterfind("{*}Contents/{*}Key")]
            if page.findtext("{*}IsTruncated") != "true":
                return sorted(found)
            query["continuation-token"] = page.findtext("{*}NextContinuationToken", "")

    def make_public(self) -> None:
        """Lets anybody read the objects of the whole bucket, but not list them."""
        objects = f"arn:aws:s3:::{self.name}/*"
        statement = {"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": ["s3:GetObject"], "Resource": [objects]}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        self.server.request("PUT", f"/{self.name}", policy.encode(), query={"policy": ""})

    def copy(self, prefix: str) -> "Bucket":
        """Copies the objects to another prefix of the bucket."""
        other = dataclasses.replace(self, prefix=prefix)
        for name in self.names():
            other.write(name, self.read(name))
        return other


@dataclasses.dataclass(frozen=True)
class WebRequest:
    method: str
    path: str
    status: int
    body_bytes: int
    connection: int


NGINX = """
daemon off;
master_process off;
pid pid;
events {{ worker_connections 4096; }}
http {{
  log_format fields '$request_method $request_uri $status $body_bytes_sent $connection';
  access_log access fields;
  client_body_temp_path temporary;
  proxy_temp_path temporary;
  fastcgi_temp_path temporary;
  uwsgi_temp_path temporary;
  scgi_temp_path temporary;
  sendfile on;
  {shared}
  server {{
    listen 127.0.0.1:{port} backlog=1024 {ssl};
    root "{root}";
    {directives}
  }}
}}
"""


class Nginx(LoopbackServer):
    """Serves the directory `root`. `directives` are added to its server block."""

    _http_directives = ""

    def __init__(self, directory: Path, root: Path, tls: Identity | None = None, directives: str = "") -> None:
        super().__init__(directory)
        self.root, self.tls, self.directives = root, tls, directives
        self.scheme = "https" if tls else "http"
        self._reported: dict[str, int] = {}

    def _command(self) -> Sequence[str | Path]:
        directives = self.directives
        if self.tls:
            directives += f'ssl_certificate "{self.tls.certificate}"; ssl_certificate_key "{self.tls.key}";'
        ssl = "ssl" if self.tls else ""
        text = NGINX.format(
            port=self.port, ssl=ssl, root=self.root, directives=directives, shared=self._http_directives
        )
        # Without a master process, nginx keeps its user but gives its temporary folder to this one.
        (self.directory / "conf").write_text(("user root;" if os.geteuid() == 0 else "") + text)
        return ["nginx", "-p", self.directory, "-e", self.directory / "output", "-c", self.directory / "conf"]

    def take_requests(self) -> list[WebRequest]:
        """The requests that were answered since the last call."""
        return self._take_log("access")

    def _take_log(self, name: str) -> list[WebRequest]:
        # nginx logs a request after it responds. Its one process has done so by the time it answers another.
        with socket.create_connection(("127.0.0.1", self.port), timeout=60) as barrier:
            barrier.sendall(b"OPTIONS / HTTP/1.0\r\n\r\n")
            while barrier.recv(4096):
                pass
        first = self._reported.get(name, 0)
        lines = (self.directory / name).read_text().split("\n")[first:-1]
        self._reported[name] = first + len(lines)
        rows = [line.split() for line in lines if not line.startswith(("OPTIONS", "-"))]
        return [WebRequest(method, path, *map(int, numbers)) for method, path, *numbers in rows]


CACHE = """
    access_log access fields;
    access_log origin origin if=$upstream_status;
    if ($request_method = OPTIONS) {{ return 204; }}
    proxy_http_version 1.1;
    proxy_cache objects;
    proxy_cache_lock on;
    proxy_cache_lock_age 60s;
    proxy_cache_lock_timeout 60s;
    proxy_cache_revalidate on;
    # The lock covers only new entries. This keeps requests from the origin while one of them revalidates an entry.
    proxy_cache_use_stale updating;
    location / {{ proxy_pass {origin}; }}
    location ~ /head$ {{ proxy_pass {origin}; {head} }}
"""


class CachingNginx(Nginx):
    """A cache in front of the URL `origin`. Like many CDNs, it obeys the origin's Cache-Control and ignores a client's.

    With `head_lifetime`, it keeps each `head` for so many seconds, whatever the origin says.
    """

    _http_directives = """
      proxy_cache_path cache keys_zone=objects:4m inactive=1d;
      log_format origin '$request_method $request_uri $upstream_status $upstream_response_length $connection';
    """

    def __init__(
        self, directory: Path, origin: str, tls: Identity | None = None, head_lifetime: int | None = None
    ) -> None:
        head = ""
        if head_lifetime is not None:
            head = f"proxy_ignore_headers Cache-Control Expires; proxy_cache_valid 200 {head_lifetime}s;"
        super().__init__(directory, directory, tls, CACHE.format(origin=origin, head=head))

    def take_origin_requests(self) -> list[WebRequest]:
        """The requests that reached the origin since the last call, each with the origin's status and bytes."""
        return self._take_log("origin")
