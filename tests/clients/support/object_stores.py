"""MinIO and Azurite on loopback with static keys, and a proxy that disturbs their requests.

    with MinIO() as store, Proxy(store) as proxy:
        cluster = Cluster(**store.flags())  # or proxy.flags()
"""

import abc
import base64
import contextlib
import email.utils
import hashlib
import hmac
import http.client
import http.server
import os
import pathlib
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
from collections.abc import Iterator
from typing import Literal, Self
from xml.etree import ElementTree

from support.harness import (
    TARGET,
    ServerGroup,
    checked,
    make_certificates,
    one_at_a_time,
    wait_for,
)

PROGRAMS = TARGET.resolve() / "object-stores"
AZURITE_VERSION = "3.38.0"
BUCKET = "records"
PREFIX = "tests"
USER = "testkey"
SECRET = "testsecret"
REGION = "us-east-1"
TIMEOUT = 60
PIECE_BYTES = 64 << 10

# `lose` stores an upload, but reports a failure. `corrupt` changes the bytes of downloaded objects.
Fault = Literal["fail", "hang", "lose", "corrupt"]


class ObjectStore(abc.ABC):
    """A server with one bucket, which runs inside a `with` block. Its objects survive `kill` and `start`."""

    scheme: str
    # The path of the endpoint's URL.
    root = ""
    # The tags of an object's key and of the next page's marker in a listing, and the query that requests one.
    key_tag: str
    marker_tag: str
    marker_parameter: str
    list_query: tuple[tuple[str, str], ...]
    create_query: tuple[tuple[str, str], ...] = ()

    def __init__(self) -> None:
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="raftline-store-"))
        self.twins: list[socket.socket] = []
        self.port: int = ServerGroup._free_ports(self, 1)[0]
        self.process: subprocess.Popen[bytes] | None = None
        self.ca: pathlib.Path | None = None
        self.url = f"{self.scheme}://{BUCKET}/{PREFIX}"

        self.credentials = self.directory / "keys"
        self.credentials.touch(0o600)
        self.write_credentials(SECRET)

    @abc.abstractmethod
    def write_credentials(self, secret: str) -> None:
        """Replaces the file from which brokers read their keys."""

    @abc.abstractmethod
    def launch_command(self) -> tuple[list[str], dict[str, str]]:
        """Installs the server if it is missing, and returns its command line and environment."""

    @abc.abstractmethod
    def signed_headers(self, method: str, path: str, query: list[tuple[str, str]], body: bytes) -> dict[str, str]:
        """Authenticates a request whose query is sorted."""

    def __enter__(self) -> Self:
        try:
            self.start()
            self.create_bucket(BUCKET)
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def start(self) -> None:
        with one_at_a_time("object-stores"):
            command, variables = self.launch_command()

        # The server inherits neither keys nor proxy settings.
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory), **variables}
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(command, cwd=self.directory, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_for("the object store is ready", self.is_ready, TIMEOUT)

    def is_ready(self) -> bool:
        assert self.process and self.process.poll() is None, (self.directory / "log").read_text()
        try:
            return self.request("GET", BUCKET, self.list_query)[0] in (200, 404)
        except OSError:
            return False

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def close(self) -> None:
        self.kill()
        for twin in self.twins:
            twin.close()
        shutil.rmtree(self.directory, ignore_errors=True)

    def flags(self, port: int | None = None) -> dict[str, str]:
        """Returns a broker's options, without their dashes."""
        endpoint = f"{'https' if self.ca else 'http'}://127.0.0.1:{port or self.port}{self.root}"
        flags = {"bucket": self.url, "bucket-endpoint": endpoint, "bucket-credentials": str(self.credentials)}
        if self.ca:
            flags["bucket-ca"] = str(self.ca)
        return flags

    def connect(self, port: int | None = None) -> http.client.HTTPConnection:
        if self.ca:
            return http.client.HTTPSConnection("127.0.0.1", port or self.port, timeout=TIMEOUT, context=ssl.create_default_context(cafile=self.ca))
        return http.client.HTTPConnection("127.0.0.1", port or self.port, timeout=TIMEOUT)

    def request(self, method: str, resource: str, query: tuple[tuple[str, str], ...] = (), body: bytes = b"", port: int | None = None, extra: dict[str, str] | None = None) -> tuple[int, bytes]:
        path = urllib.parse.quote(f"{self.root}/{resource}")
        headers = self.signed_headers(method, path, sorted(query), body) | (extra or {})

        with contextlib.closing(self.connect(port)) as connection:
            connection.request(method, f"{path}?{urllib.parse.urlencode(query)}".rstrip("?"), body, headers)
            response = connection.getresponse()
            return response.status, response.read()

    def create_bucket(self, name: str) -> None:
        successful(self.request("PUT", name, self.create_query))

    def get(self, key: str, port: int | None = None) -> bytes:
        return successful(self.request("GET", f"{BUCKET}/{key}", port=port))

    def put(self, key: str, data: bytes) -> None:
        successful(self.request("PUT", f"{BUCKET}/{key}", body=data))

    def delete(self, key: str) -> None:
        successful(self.request("DELETE", f"{BUCKET}/{key}"))

    def objects(self, prefix: str = PREFIX) -> list[str]:
        """Returns the keys that start with `prefix`, in order."""
        keys: list[str] = []
        query = first_query = (*self.list_query, ("prefix", prefix))

        while True:
            page = ElementTree.fromstring(successful(self.request("GET", BUCKET, query)))
            keys += [element.text or "" for element in page.iterfind(f".//{{*}}{self.key_tag}")]
            marker = page.findtext(f"{{*}}{self.marker_tag}")
            if not marker:
                return keys
            query = (*first_query, (self.marker_parameter, marker))


def successful(response: tuple[int, bytes]) -> bytes:
    status, body = response
    assert status < 300, response
    return body


class MinIO(ObjectStore):
    """An S3 server. With `tls`, its certificate comes from a private CA."""

    scheme = "s3"
    key_tag = "Key"
    marker_tag = "NextContinuationToken"
    marker_parameter = "continuation-token"
    list_query = (("list-type", "2"),)

    def __init__(self, tls: bool = False) -> None:
        super().__init__()
        if tls:
            certificates = make_certificates(self.directory / "certs")
            (certificates / "node-1.pem").rename(certificates / "public.crt")
            (certificates / "node-1.key").rename(certificates / "private.key")
            self.ca = certificates / "ca.pem"

    def write_credentials(self, secret: str) -> None:
        self.credentials.write_text(f"AWS_ACCESS_KEY_ID={USER}\nAWS_SECRET_ACCESS_KEY={secret}\n")

    def launch_command(self) -> tuple[list[str], dict[str, str]]:
        folder = PROGRAMS / "minio"
        program = folder / "bin/minio"
        if not program.exists():
            if not shutil.which("micromamba"):
                sys.exit(f"MinIO is missing: install micromamba, or put the server at {program}")
            checked("install MinIO", ["micromamba", "create", "--yes", "--prefix", folder, "--channel", "conda-forge", "minio-server"])

        command = [str(program), "server", "--quiet", "--address", f"127.0.0.1:{self.port}", "--certs-dir", "certs", "data"]
        offline = {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off"}
        return command, {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": SECRET, **offline}

    def signed_headers(self, method: str, path: str, query: list[tuple[str, str]], body: bytes) -> dict[str, str]:
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        digest = hashlib.sha256(body).hexdigest()
        headers = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": digest, "x-amz-date": now}
        names = ";".join(headers)
        request = "\n".join([method, path, urllib.parse.urlencode(query), *map(":".join, headers.items()), "", names, digest])

        scope = f"{now[:8]}/{REGION}/s3/aws4_request"
        message = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"
        signature = f"AWS4{SECRET}".encode()
        for part in (*scope.split("/"), message):
            signature = hmac.digest(signature, part.encode(), "sha256")

        return {**headers, "authorization": f"AWS4-HMAC-SHA256 Credential={USER}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"}


class Azurite(ObjectStore):
    """Microsoft's emulator of Azure Blob Storage."""

    scheme = "az"
    root = f"/{USER}"
    key_tag = "Name"
    marker_tag = "NextMarker"
    marker_parameter = "marker"
    create_query = (("restype", "container"),)
    list_query = (*create_query, ("comp", "list"))

    def write_credentials(self, secret: str) -> None:
        self.credentials.write_text(f"AZURE_STORAGE_ACCOUNT={USER}\nAZURE_STORAGE_KEY={base64.b64encode(secret.encode()).decode()}\n")

    def launch_command(self) -> tuple[list[str], dict[str, str]]:
        folder = PROGRAMS / f"azurite-{AZURITE_VERSION}"
        program = folder / "node_modules/.bin/azurite-blob"
        if not program.exists():
            checked("install Azurite", ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", folder, f"azurite@{AZURITE_VERSION}"])

        command = [str(program), "--blobHost", "127.0.0.1", "--blobPort", str(self.port), "--silent", "--disableTelemetry", "--skipApiVersionCheck"]
        return command, {"AZURITE_ACCOUNTS": f"{USER}:{base64.b64encode(SECRET.encode()).decode()}", "APPLICATION_INSIGHTS_NO_STATSBEAT": "true"}

    def kill(self) -> None:
        """Stops the server gracefully, because a crash would lose its latest objects."""
        if self.process:
            self.process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.process.wait(TIMEOUT)
        super().kill()

    def signed_headers(self, method: str, path: str, query: list[tuple[str, str]], body: bytes) -> dict[str, str]:
        headers = {"x-ms-blob-type": "BlockBlob"} if body else {}
        headers |= {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2023-11-03"}

        # Of the eleven standard headers that the signature covers, only Content-Length is sent.
        standard = ["", "", str(len(body) or ""), *[""] * 8]
        message = "\n".join([method, *standard, *map(":".join, headers.items()), f"/{USER}{path}", *map(":".join, query)])
        signature = base64.b64encode(hmac.digest(SECRET.encode(), message.encode(), "sha256")).decode()
        return {**headers, "authorization": f"SharedKey {USER}:{signature}"}


class Proxy(http.server.ThreadingHTTPServer):
    """A proxy for one store without TLS, which runs inside a `with` block. `requests` has each request's method and path."""

    request_queue_size = 128

    def __init__(self, store: ObjectStore) -> None:
        super().__init__(("127.0.0.1", 0), ProxyConnection)
        self.store = store
        self.port = self.server_address[1]
        self.requests: list[tuple[str, str]] = []
        self.fault: Fault | None = None
        # While it is clear, the requests that met the fault `hang` wait.
        self.released = threading.Event()
        # The bytes per second that all connections share.
        self.rate: int | None = None
        self.link = threading.Lock()

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def flags(self) -> dict[str, str]:
        return self.store.flags(self.port)

    def count(self, method: str) -> int:
        return sum(found == method for found, _ in self.requests)

    def carry(self, size: int) -> None:
        """Occupies the slow link for as long as this many bytes need."""
        if rate := self.rate:
            with self.link:
                time.sleep(size / rate)

    @contextlib.contextmanager
    def faulty(self, fault: Fault) -> Iterator[None]:
        """Applies the fault to new requests. Hanging requests reach the store afterwards, even if their sender has exited."""
        self.released.clear()
        self.fault = fault
        try:
            yield
        finally:
            self.fault = None
            self.released.set()


class ProxyConnection(http.server.BaseHTTPRequestHandler):
    server: Proxy
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        self.upstream = self.server.store.connect()

        # Tests kill the processes on both sides.
        with contextlib.closing(self.upstream), contextlib.suppress(OSError, http.client.HTTPException):
            super().handle()

    def forward(self) -> None:
        length = int(self.headers.get("Content-Length", 0))
        body = bytearray()
        while len(body) < length:
            piece = self.rfile.read(min(PIECE_BYTES, length - len(body)))
            if not piece:
                raise ConnectionError("the request is incomplete")
            self.server.carry(len(piece))
            body += piece

        fault = self.server.fault
        self.server.requests.append((self.command, self.path))
        if fault == "fail":
            return self.send_error(503)
        if fault == "hang":
            self.server.released.wait()

        self.upstream.request(self.command, self.path, body or None, dict(self.headers))
        response = self.upstream.getresponse()
        data = response.read()
        if fault == "lose" and self.command == "PUT":
            return self.send_error(503)
        if fault == "corrupt" and self.command == "GET" and "?" not in self.path:
            data = corrupted(data)

        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() == "transfer-encoding":
                self.send_header("Content-Length", str(len(data)))
            else:
                self.send_header(name, value)
        self.end_headers()
        for start in range(0, len(data), PIECE_BYTES):
            piece = data[start : start + PIECE_BYTES]
            self.server.carry(len(piece))
            self.wfile.write(piece)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward

    def log_message(self, *_: object) -> None:
        pass


def corrupted(data: bytes) -> bytes:
    """Flips one bit in the middle."""
    middle = len(data) // 2
    return data[:middle] + bytes([data[middle] ^ 1]) + data[middle + 1 :]
