"""Shared parts of the Redis checks: brokers with a Redis listener, a Valkey server, and a minimal client."""

import contextlib
import json
import pathlib
import shutil
import socket
import subprocess
import sys

from support.drivers import build_go
from support.harness import (
    ROOT,
    TARGET,
    Cluster,
    ServerGroup,
    checked,
    one_at_a_time,
    wait_for,
)

# The default of --redis-table.
TABLE = "redis"
VALKEY_VERSION = "9.1"
DURABLE = ("--appendonly", "yes", "--appendfsync", "always")
PROGRAMS = TARGET.resolve() / "redis-go/bin"


def build(name):
    """Builds a package of programs/go/redis, and returns the path of its program."""
    build_go(ROOT / "tests/clients/programs/go/redis", PROGRAMS.parent, {name: f"./{name}"})
    return PROGRAMS / name


class Error(str):
    """An error reply."""


class Connection(contextlib.AbstractContextManager):
    """A client that keeps the exact type of each reply. A RESP3 type other than an array is a pair of its marker and its content."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")

    def pipeline(self, commands):
        encoded = []
        for command in commands:
            words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
            encoded.append(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words))
        self.socket.sendall(b"".join(encoded))
        return [self.read() for _ in encoded]

    def __call__(self, *command):
        return self.pipeline([command])[0]

    def read(self):
        line = self.input.readline()
        if not line:
            raise ConnectionError("the server closed the connection")
        marker, text = line[:1].decode(), line[1:-2].decode(errors="replace")
        if marker in "$*" and text == "-1":
            return ("null", marker)
        if marker in "$=":
            return self.input.read(int(text) + 2)[:-2]
        if marker in "*~%>":
            items = [self.read() for _ in range(int(text) * (2 if marker == "%" else 1))]
            return items if marker == "*" else (marker, items)
        return {"+": str, "-": Error, ":": int}.get(marker, lambda text: (marker, text))(text)

    def __exit__(self, *_):
        self.input.close()
        self.socket.close()


class Brokers(Cluster):
    """Three brokers with a Redis listener. `create` holds options of `raftline table create`; without it, the first command creates the table."""

    def __init__(self, create=None, **options):
        super().__init__(redis=True, **options)
        if create is not None:
            self.do(f"table create {TABLE} {create}")

    @property
    def addresses(self):
        return [f"127.0.0.1:{port}" for port in self.redis]

    def regions(self):
        described = self.cli(f"table describe {TABLE} --output json")
        assert described.returncode == 0, described.stdout
        return json.loads(described.stdout)["regions"]


class Valkey(ServerGroup, contextlib.AbstractContextManager):
    """One Valkey, which comes from the PATH or else from conda-forge, or another `program`. It can take the place of `Brokers`."""

    def __init__(self, *options: str, program: str | None = None) -> None:
        self.options = options
        self.binary = program or valkey_server()
        super().__init__("valkey", size=1)
        self.redis = self._free_ports(1)
        self.port = self.redis[0]
        self.launch()

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def process(self) -> subprocess.Popen[bytes]:
        return self.processes[1]

    def start_all(self) -> None:
        self.start(1)

    def start(self, broker: int) -> None:
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(self.port), "--dir", self.directory, "--save", "", *self.options]
        with self.log(broker).open("ab") as log:
            self.processes[broker] = subprocess.Popen(command, executable=self.binary, stdout=log, stderr=log)

        wait_for("the server listens", lambda: answers(self.port))

    def leader(self, _table: str) -> int:
        return 1

    def complaints(self) -> list[str]:
        return []


def answers(port: int) -> bool:
    with contextlib.suppress(OSError), Connection(port) as connection:
        return connection("PING") == "PONG"

    return False


def valkey_server():
    installed = pathlib.Path(shutil.which("valkey-server") or TARGET / "valkey/bin/valkey-server")
    with one_at_a_time("valkey"):
        if not installed.exists():
            if not shutil.which("micromamba"):
                sys.exit(f"Valkey {VALKEY_VERSION} is missing: put valkey-server or micromamba on the PATH")
            package = f"valkey-server={VALKEY_VERSION}"
            checked("install Valkey", ["micromamba", "create", "-q", "-y", "-p", TARGET / "valkey", "-c", "conda-forge", package])
    return installed
