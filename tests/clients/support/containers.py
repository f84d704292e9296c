"""Runs the commands of Raftline's containers as local processes, for the tests of the Compose file and the Helm chart.

Each container gets the image's user, variables and file layout, its own host name and its own loopback address. The whole test runs
in new network, process and mount namespaces, so it needs root, can use the files' fixed ports, and leaves no process behind.
"""

import contextlib
import itertools
import json
import os
import pathlib
import re
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import IO, Any

from support.harness import (
    CLI,
    ROOT,
    TARGET,
    needs_file,
    needs_program,
    plain_environment,
    wait_for,
)

TOOLS = TARGET / "deployment-tools"
PACKAGES = ("actionlint", "docker-compose", "etcd", "kubernetes-client", "kubernetes-helm", "kubernetes-server", "prometheus")
Mount = tuple[pathlib.Path, str, bool]
"""The source, the path in the container, and whether the mount is read-only."""


def install_tools() -> None:
    if not (TOOLS / "bin/helm").exists():
        if not shutil.which("micromamba"):
            sys.exit(f"micromamba is missing: install it, or create {TOOLS} with these conda-forge packages: {' '.join(PACKAGES)}")
        subprocess.run(["micromamba", "create", "--yes", "--quiet", "--prefix", TOOLS, "--channel", "conda-forge", *PACKAGES], check=True)


def isolate() -> pathlib.Path:
    """Installs the tools, restarts the script in new namespaces, and returns its scratch directory."""
    if "DEPLOYMENT_SCRATCH" in os.environ:
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        os.environ["PATH"] = f"{TOOLS / 'bin'}:{os.environ['PATH']}"
        return pathlib.Path(os.environ["DEPLOYMENT_SCRATCH"])
    for program, package in (("kcat", "kcat"), ("ip", "iproute2"), ("openssl", "openssl")):
        needs_program(program, package)
    install_tools()
    scratch = tempfile.mkdtemp(prefix="raftline-deployment-")
    environment = {name: value for name, value in plain_environment().items() if not name.lower().endswith("_proxy")}
    command = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, *sys.argv]
    code = subprocess.run(command, env={**environment, "DEPLOYMENT_SCRATCH": scratch}, check=False).returncode
    if code and os.environ.get("KEEP"):
        print(f"logs and data are kept in {scratch}")
    else:
        shutil.rmtree(scratch)
    sys.exit(code)


def isolate_podman() -> pathlib.Path:
    """Like `isolate`, and also gives Podman a state and a network that are private to the script."""
    needs_program("busybox", "busybox-static")
    for program in ("podman", "podman-compose", "runc", "iptables"):
        needs_program(program, program)
    for helper in ("netavark", "aardvark-dns"):
        needs_file(f"/usr/lib/podman/{helper}", helper)

    scratch = isolate()
    run("mount", "-t", "tmpfs", "tmpfs", "/run")

    (scratch / "containers.conf").write_text(
        '[containers]\ndefault_ulimits = []\n[engine]\nruntime = "runc"\ncgroup_manager = "cgroupfs"\nevents_logger = "none"\n'
        f'[network]\nnetwork_backend = "netavark"\nnetwork_config_dir = "{scratch}/networks"\n'
    )
    (scratch / "storage.conf").write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{scratch}/storage"\nrunroot = "/run/storage"\n')
    os.environ.update(CONTAINERS_CONF=f"{scratch}/containers.conf", CONTAINERS_STORAGE_CONF=f"{scratch}/storage.conf")
    return scratch


def is_healthy(container: str) -> bool:
    return subprocess.run(["podman", "healthcheck", "run", container], capture_output=True, check=False).returncode == 0


def run(*command: object, stdin: str = "", cwd: pathlib.Path = ROOT, fails: bool = False) -> str:
    """Returns a command's standard output, or with `fails` its error output."""
    done = subprocess.run([*map(str, command)], input=stdin, cwd=cwd, capture_output=True, text=True, timeout=400, check=False)
    assert (done.returncode != 0) == fails, f"{command} exited with {done.returncode}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done.stderr if fails else done.stdout


def documented(page: str, words: str) -> str:
    """Returns the first command of a page that contains these words."""
    return next(command for command in re.findall(r"^\$ ((?:.*\\\n)*.*)", (ROOT / page).read_text(), re.MULTILINE) if words in command)


def final_stage(dockerfile: str) -> list[list[str]]:
    """Returns the instructions after the last FROM, each as its keyword and the rest."""
    lines = (ROOT / dockerfile).read_text().rsplit("\nFROM ", 1)[1].splitlines()[1:]
    return [line.split(" ", 1) for line in lines if line and not line.startswith("#")]


class Engine:
    """The image that the Dockerfile describes, with the binary under test, and the host names that its containers share."""

    def __init__(self, scratch: pathlib.Path) -> None:
        image = dict(final_stage("Dockerfile"))
        self.user = image["USER"]
        self.variables = dict(pair.split("=", 1) for pair in image["ENV"].split())
        self.entrypoint, self.arguments = json.loads(image["ENTRYPOINT"]), json.loads(image["CMD"])
        self.root = scratch / "image"
        for directory in ("usr/bin", "etc"):
            (self.root / directory).mkdir(parents=True)
        self.binary = shutil.copy(CLI, self.root / "usr/bin/raftline")
        self.numbers = itertools.count(1)
        self.hosts = self.root / "etc/hosts"
        self.set_hosts([])
        (self.root / "etc/host.conf").write_text("multi on\n")
        (self.root / "etc/resolv.conf").write_text("nameserver 127.0.0.1\n")
        for name in ("hosts", "resolv.conf"):
            run("mount", "--bind", self.root / "etc" / name, f"/etc/{name}")

    def new_address(self) -> str:
        return f"127.0.1.{next(self.numbers)}"

    def set_hosts(self, names: Iterable[tuple[str, str]]) -> None:
        """Publishes these pairs of address and name. One write of a fixed size keeps the file complete for readers."""
        text = "".join(f"{address} {name}\n" for address, name in [("127.0.0.1", "localhost"), *names])
        self.hosts.touch()
        with self.hosts.open("r+") as file:
            file.write(text.ljust(4095) + "\n")

    def start(
        self, command: list[str], hostname: str, variables: Mapping[str, str], mounts: Iterable[Mount], log: IO[bytes] | int, user: str = ""
    ) -> subprocess.Popen[bytes]:
        # A debug build needs the system's libraries.
        system = [(pathlib.Path(path), path, False) for path in ("/lib", "/lib64", "/proc", "/dev") if os.path.exists(path)]
        script = [f"echo {shlex.quote(hostname)} >/proc/sys/kernel/hostname"]
        for source, path, is_read_only in [*system, *mounts]:
            target = self.root / path.lstrip("/")
            target.mkdir(parents=True, exist_ok=True)
            script.append(shlex.join(["mount", "-o", "bind,ro" if is_read_only else "bind", str(source), str(target)]))
        pairs = [f"{name}={value}" for name, value in {**self.variables, **variables}.items()]
        chroot = [str(shutil.which("chroot")), f"--userspec={user or self.user}", str(self.root)]
        script.append(shlex.join(["exec", "env", "-i", *pairs, *chroot, *command]))
        launcher = ["unshare", "--uts", "--mount", "sh", "-ec", "\n".join(script)]
        return subprocess.Popen(launcher, stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT)


def finish(process: subprocess.Popen[bytes]) -> tuple[int, str]:
    """Waits for a container that writes to a pipe, and returns its exit code and output."""
    output = process.communicate(timeout=200)[0].decode()
    return process.returncode, output


def publish(port: int, destination: Callable[[], tuple[str, int]]) -> None:
    """Forwards connections from a port of 127.0.0.1, as a published port or a NodePort does."""
    listener = socket.create_server(("127.0.0.1", port))

    def copy(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def accept() -> None:
        while True:
            client = listener.accept()[0]
            try:
                server = socket.create_connection(destination())
            except (OSError, KeyError):
                client.close()
                continue
            for ends in ((client, server), (server, client)):
                threading.Thread(target=copy, args=ends, daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()


@contextlib.contextmanager
def prometheus(directory: pathlib.Path) -> Iterator[Callable[[str], Any]]:
    """Runs Prometheus with the directory's prometheus.yml, which must load alert rules. Yields a function that queries its API."""

    def query(path: str) -> Any:
        with contextlib.suppress(OSError):
            return json.load(urllib.request.urlopen(f"http://127.0.0.1:9090/api/v1/{path}"))["data"]

    server = subprocess.Popen(["prometheus", "--web.listen-address=127.0.0.1:9090", "--log.level=error"], cwd=directory)
    try:
        wait_for("Prometheus loads the rules", lambda: (query("rules") or {}).get("groups"), 60)
        yield query
    finally:
        server.kill()


def produce(bootstrap: str, topic: str, numbers: range, *options: str) -> None:
    # Without -E, kcat exits at the first refused bootstrap connection instead of retrying like other clients.
    run("kcat", "-b", bootstrap, "-t", topic, "-P", "-E", "-K:", "-X", "enable.idempotence=true", *options, stdin="".join(f"{n}:{n}\n" for n in numbers))


def assert_records(bootstrap: str, topic: str, count: int, *options: str) -> None:
    """Asserts that a Kafka client reads each of the numbers below `count` exactly once."""
    found = sorted(map(int, run("kcat", "-b", bootstrap, "-t", topic, "-C", "-e", "-q", *options).split()))
    assert found == [*range(count)], f"{len(found)} records instead of {count}"
