"""Shared parts of the etcd checks: brokers with an etcd listener, real etcd members, and the Go programs."""

import json
import subprocess

from support.drivers import build_go
from support.harness import BROKERS, ROOT, TARGET, Cluster, ServerGroup, wait_for
from support.secured import Secured

# The default of --etcd-table.
TABLE = "etcd"
SOURCES = ROOT / "tests/clients/programs/go/etcd"
BUILD = TARGET.resolve() / "etcd-go"
PROGRAMS = BUILD / "bin"
UPSTREAM = {"etcd": "go.etcd.io/etcd/server/v3", "etcdctl": "go.etcd.io/etcd/etcdctl/v3"}


def build(*names):
    """Builds etcdctl and the named programs into PROGRAMS. A name is `etcd` or a package of SOURCES, which is linted first."""
    build_go(SOURCES, BUILD, {name: UPSTREAM.get(name, f"./{name}") for name in ("etcdctl", *names)})


class Endpoints:
    """The client side of a cluster whose servers listen for etcd clients on the ports in `etcd`."""

    etcd = ()
    programs = PROGRAMS

    @property
    def endpoints(self):
        return [f"127.0.0.1:{port}" for port in self.etcd]

    def etcdctl_command(self, *arguments, server=None):
        """Returns a command line for all endpoints, or for the one of `server`, counted from 1."""
        endpoints = ",".join(self.endpoints) if server is None else self.endpoints[server - 1]
        return [self.programs / "etcdctl", f"--endpoints={endpoints}", *map(str, arguments)]

    def etcdctl(self, *arguments, server=None, stdin=""):
        command = self.etcdctl_command(*arguments, server=server)
        return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=60, check=False)

    def wait_until_serving(self):
        """Waits until each server answers a linearizable read. The first read creates Raftline's table."""
        for server in self.processes:
            wait_for(f"server {server} answers a read", lambda at=server: self.etcdctl("get", "key", server=at).returncode == 0, 60)


class Brokers(Endpoints, Cluster):
    """Three brokers that serve etcd's API in plain text."""

    name = "Raftline"

    def __init__(self, **options):
        super().__init__(etcd=True, **options)
        self.wait_until_serving()


class SecuredBrokers(Endpoints, Secured):
    """Three brokers whose etcd listener requires TLS and a login."""

    def __init__(self):
        super().__init__(etcd=True)

    @property
    def endpoints(self):
        return [f"https://{endpoint}" for endpoint in super().endpoints]

    def etcdctl_command(self, *arguments, server=None):
        return super().etcdctl_command(f"--cacert={self.ca}", *arguments, server=server)


class EtcdMembers(Endpoints, ServerGroup):
    """A real etcd cluster."""

    name = "etcd"

    def __init__(self, *flags, size=BROKERS):
        super().__init__("etcd", size)
        self.flags = flags
        self.etcd = self._free_ports(size)
        self.peer_urls = [f"http://127.0.0.1:{port}" for port in self._free_ports(size)]
        self.launch()

    def wait_until_ready(self):
        self.wait_until_serving()

    def start(self, broker):
        client_url, peer_url = f"http://{self.endpoints[broker - 1]}", self.peer_urls[broker - 1]
        members = ",".join(f"member-{number}={url}" for number, url in enumerate(self.peer_urls, 1))
        command = [
            self.programs / "etcd",
            f"--name=member-{broker}",
            f"--data-dir={self.data_dir(broker)}",
            f"--listen-client-urls={client_url}",
            f"--advertise-client-urls={client_url}",
            f"--listen-peer-urls={peer_url}",
            f"--initial-advertise-peer-urls={peer_url}",
            f"--initial-cluster={members}",
            *self.flags,
        ]
        with open(self.log(broker), "ab") as log:
            self.processes[broker] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def leader(self, _table: str) -> int:
        def leads(member: int) -> bool:
            status = json.loads(self.etcdctl("endpoint", "status", "--write-out=json", server=member).stdout)[0]["Status"]
            return status.get("leader") == status["header"]["member_id"]

        return wait_for("a leader", lambda: next(filter(leads, self.processes), None))

    def complaints(self):
        return []
