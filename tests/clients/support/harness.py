"""What the client scripts share: a cluster of three brokers, and cases that are counted.

The brokers are real processes on free ports of 127.0.0.1, their data in a temporary directory. Everything that was
started is stopped, by its own process id, when the script ends, however it ends.
"""

import atexit
import contextlib
import fcntl
import os
import pathlib
import random
import re
import shlex
import shutil
import signal
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import time
import traceback

from support.links import Links

ROOT = pathlib.Path(__file__).resolve().parents[3]
TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
BROKERS = 3
BROKER = pathlib.Path(os.environ.get("RAFTLINED", TARGET / "debug/raftlined"))
CLI = os.environ.get("RAFTLINE", TARGET / "debug/raftline")
# librdkafka drops its bootstrap connections once it knows the brokers, and reports the requests that were still on them.
BOOTSTRAP_DROPPED = "Local: Broker handle destroyed"
CLIENT_FLAGS = {
    "auto-create-topics": "true",
    "default-partitions": "4",
    # As the clients' own suites have it: no test waits for what a person would not notice.
    "group-initial-rebalance-delay-ms": "0",
    "group-min-session-timeout-ms": "1000",
    "group-consumer-session-timeout-ms": "6000",
    "group-consumer-heartbeat-interval-ms": "1000",
}
SECURITY_FLAGS = {
    "peer-tls": "required",
    "acls": "enforce",
    "super-users": "User:admin",
    "tls-principal-rules": "RULE:^CN=([^,]*).*$/$1/L,DEFAULT",
}


def wait_for(what, condition, seconds=30):
    """Returns what `condition` returns once that is true."""
    deadline = time.monotonic() + seconds
    while True:
        found = condition()
        if found:
            return found
        if time.monotonic() > deadline:
            raise AssertionError(f"in vain for {seconds} s: {what}")
        time.sleep(0.05)


def blocks(page, language="sh"):
    """The examples of a page of the documentation."""
    return re.findall(rf"```{language}\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


def plain_environment():
    """Variables of these scripts are none of Raftline's programs', which would say so."""
    return {name: value for name, value in os.environ.items() if not name.startswith("RAFTLINE_")}


def make_certificates(directory, *clients):
    command = [CLI, "cert", "dev", "--out", directory, "--cluster=clients", "--clients", ",".join(("admin", *clients))]
    checked("make certificates", command, env=plain_environment())
    return directory


class ServerGroup:
    """The processes, ports and logs of `size` servers, which are numbered from 1. Each system has one subclass that starts them.

    The CLI's methods need ports in `grpc`, and the Kafka requests need ports in `kafka`."""

    def __init__(self, name, size):
        """Creates the temporary directory, and starts nothing."""
        self.size = size
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix=f"raftline-{name}-"))
        self.processes = {}
        self.is_kept = False
        self.deaths = []
        self.twins = []

    def start(self, broker):
        raise NotImplementedError

    def launch(self):
        """Starts all servers, and stops them when the script ends, also by a signal. Works only on the main thread."""
        atexit.register(self.close)
        for signum in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(signum, lambda *_: sys.exit(1))

        self.start_all()

    def _free_ports(self, count):
        """Ports that nobody else gets who looks for them so (broker/node/src/free_addresses.rs): the UDP twin is held. Outgoing
        connections take later ones."""
        ports = []
        for port in random.sample(range(10_000, 32_000), 1000):
            twin = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            try:
                twin.bind(("127.0.0.1", port))
                socket.create_server(("127.0.0.1", port)).close()
            except OSError:
                twin.close()
                continue
            self.twins.append(twin)
            ports.append(port)
            if len(ports) == count:
                return ports
        sys.exit("no ports are free")

    @property
    def bootstrap(self):
        return ",".join(f"127.0.0.1:{port}" for port in self.kafka)

    def data_dir(self, broker):
        return self.directory / f"broker-{broker}"

    def log(self, broker):
        return self.directory / f"broker-{broker}.log"

    def start_all(self):
        for broker in range(1, self.size + 1):
            self.start(broker)
        self.wait_until_ready()

    def wait_until_ready(self, brokers=None):
        """Waits until every running broker tells of that many, and all partitions have leaders."""

        def ready():
            for broker, process in self.processes.items():
                if process.poll() is not None:
                    raise AssertionError(f"broker {broker} ended with {process.returncode}: {self.tail(broker)}")
                try:
                    found, topics = self.metadata(broker)
                except OSError:
                    return False
                if len(found) < (brokers or self.size) or any(-1 in leaders for leaders in topics.values()):
                    return False
            return True

        wait_for("the brokers are ready", ready)

    def kill(self, broker):
        """As if its machine lost power, but for the disk."""
        process = self.processes.pop(broker)
        process.kill()
        process.wait()

    def stop(self, broker):
        process = self.processes.pop(broker)
        process.terminate()
        if process.wait(timeout=30) != 0:
            self.deaths.append(f"broker {broker} ended with {process.returncode}: {self.tail(broker)}")

    def restart_all(self):
        for broker in list(self.processes):
            self.stop(broker)
        self.start_all()

    def tail(self, broker, lines=5):
        text = self.log(broker).read_text(errors="replace")
        return "\n".join(text.splitlines()[-lines:])

    def close(self):
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait()
        self.processes = {}
        if self.is_kept:
            return
        if os.environ.get("KEEP") or isinstance(sys.exc_info()[1], Exception):
            self.is_kept = True
            print(f"        logs and data are kept in {self.directory}")
        else:
            shutil.rmtree(self.directory, ignore_errors=True)

    def cli_command(self, line):
        brokers = ",".join(f"127.0.0.1:{self.grpc[broker - 1]}" for broker in self.processes)
        return [CLI, "--brokers", brokers, *line.split()]

    def cli(self, line, seconds=180):
        caught = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.run(self.cli_command(line), env=plain_environment(), timeout=seconds, **caught)

    def do(self, line):
        done = self.cli(line)
        print(f"        $ raftline {line}", *done.stdout.splitlines()[-2:], sep="\n        ", flush=True)
        assert done.returncode == 0, done.stdout

    def run(self, line, stdin=""):
        """Runs a CLI command, split as a shell would. Unlike `cli`, it captures stdout and stderr separately."""
        command = [*self.cli_command(""), *shlex.split(line)]
        return subprocess.run(command, input=stdin, env=plain_environment(), capture_output=True, text=True, timeout=180, check=False)

    def ok(self, line, stdin="", status=0):
        """Runs a CLI command that must exit with `status`, and returns its stdout."""
        done = self.run(line, stdin)
        assert done.returncode == status, f"`{line}` exited with {done.returncode}: {done.stdout:.2000}{done.stderr}"
        return done.stdout

    def is_healthy(self):
        return self.cli("cluster health").returncode == 0

    def wait_until_healthy(self, seconds=90):
        try:
            wait_for("health", self.is_healthy, seconds)
        except AssertionError as error:
            raise AssertionError(self.cli("cluster health").stdout) from error

    # The least of Kafka's protocol that is needed to know what to do.

    def connect(self, broker):
        return socket.create_connection(("127.0.0.1", self.kafka[broker - 1]), timeout=10)

    def ask(self, broker, key, version, body):
        """One request, and the answer's body."""
        request = struct.pack(">hhih", key, version, 7, -1) + body
        with self.connect(broker) as connection:
            connection.sendall(struct.pack(">i", len(request)) + request)
            reader = connection.makefile("rb")
            header = reader.read(8)
            if len(header) < 8:
                raise ConnectionError("the broker closed the connection")
            return Reader(reader.read(struct.unpack(">i", header[:4])[0] - 4))

    def any_broker(self):
        return next(iter(self.processes))

    def metadata(self, broker=None):
        """The brokers' numbers, and the leaders of each topic's partitions."""
        brokers, _, answer = self._brokers(broker)
        topics = {}
        for _ in range(answer.i32()):
            answer.i16()
            name = answer.text()
            answer.take(1)
            leaders = {}
            for _ in range(answer.i32()):
                answer.i16()
                partition = answer.i32()
                leaders[partition] = answer.i32()
                for _ in range(2):
                    answer.take(4 * answer.i32())
            topics[name] = [leaders[partition] for partition in sorted(leaders)]
        return brokers, topics

    def controller(self):
        """The broker that leads the coordinator group."""
        return self._brokers()[1]

    def _brokers(self, broker=None):
        """The brokers' numbers, the controller's, and the rest of the answer."""
        answer = self.ask(broker or self.any_broker(), 3, 1, struct.pack(">i", -1))
        brokers = []
        for _ in range(answer.i32()):
            brokers.append(answer.i32())
            answer.text(), answer.i32(), answer.text()
        return brokers, answer.i32(), answer

    def leader(self, topic, partition=0):
        """Who leads, once the broker that is asked knows: one that has just been started does not at first."""
        return wait_for("a leader", lambda: max(self.metadata()[1][topic][partition], 0))

    def begin(self, topic, partition=0):
        """The offset of the first record that is still there."""
        return self._offset(topic, partition, -2)

    def end(self, topic, partition=0):
        """The offset after the last record that consumers see."""
        return self._offset(topic, partition, -1)

    def _offset(self, topic, partition, time):
        body = struct.pack(">ii", -1, 1) + text(topic) + struct.pack(">iiq", 1, partition, time)
        answer = self.ask(self.leader(topic, partition), 2, 1, body)
        answer.i32(), answer.text(), answer.i32(), answer.i32()
        error = answer.i16()
        assert error == 0, f"list offsets of {topic}/{partition}: error {error}"
        return struct.unpack(">qq", answer.take(16))[1]

    def coordinator(self, group):
        """The broker that coordinates a group; `None` while there is none."""
        answer = self.ask(self.any_broker(), 10, 0, text(group))
        error, broker = answer.i16(), answer.i32()
        return broker if error == 0 else None

    def committed(self, coordinator, group, topic, partitions):
        """What a group has committed, by partition, -1 for nothing; `None` if that broker does not say."""
        wanted = struct.pack(f">i{len(partitions)}i", len(partitions), *partitions)
        answer = self.ask(coordinator, 9, 1, text(group) + struct.pack(">i", 1) + text(topic) + wanted)
        answer.i32(), answer.text()
        found = {}
        for _ in range(answer.i32()):
            partition, (offset,) = answer.i32(), struct.unpack(">q", answer.take(8))
            answer.text()
            if answer.i16() != 0:
                return None
            found[partition] = offset
        return found

    def wait_for_records(self, topic, partition, count):
        """Waits until a partition has that many, through a change of leaders."""

        def there():
            try:
                return self.end(topic, partition) >= count
            except (AssertionError, KeyError, IndexError, OSError, struct.error):
                return False

        wait_for(f"{count} records in {topic}/{partition}", there, 60)

    def lead_elsewhere(self, topic, partition, dead):
        """Waits until a running broker leads a partition that `dead` led."""
        wait_for(f"a new leader of {topic}/{partition}", lambda: self.leader(topic, partition) not in (-1, dead))

    def create(self, topic, partitions=1, **configs):
        """Makes a topic with a replica on each broker; in a config's name `_` stands for a dot."""

        body = struct.pack(">i", 1) + text(topic) + struct.pack(">ihii", partitions, self.size, 0, len(configs))
        for name, value in configs.items():
            body += text(name.replace("_", ".")) + text(str(value))
        answer = self.ask(self.any_broker(), 19, 2, body + struct.pack(">ib", 10_000, 0))
        answer.i32(), answer.i32(), answer.text()
        error = answer.i16()
        assert error == 0, f"create topic {topic}: error {error}: {answer.text()}"
        wait_for(
            f"topic {topic} is known and led",
            lambda: all(
                len(leaders := self.metadata(broker)[1].get(topic, [])) == partitions and min(leaders) > 0
                for broker in self.processes
            ),
        )

    def complaints(self):
        """What the brokers' logs have that no well-behaved client should cause."""
        found = list(self.deaths)
        for broker in range(1, self.size + 1):
            for line in self.log(broker).read_text(errors="replace").splitlines():
                if re.search(r"panicked| ERROR |Kafka connection closed", line):
                    found.append(f"broker {broker}: {line}")
        return found


class Cluster(ServerGroup):
    """Raftline brokers. No other class starts them: subclasses pass options, and add a subject's helpers.

    Each broker has a gRPC and a Kafka listener. Keywords other than these options are the brokers' flags.

    size             The number of brokers.
    http, etcd, redis, sasl
                     True adds that listener. `sasl` is the Kafka listener LOGINS. The attribute of the same name holds the ports.
    secured          True requires TLS and a login on every listener, and enforces ACLs. The ports of `kafka` are then the
                     listener CERTIFIED, and the cluster's own methods act as the super user `admin`.
    certified        The names that get a client certificate besides `admin`. A certificate's user is its name in lower case.
    defaults         The flags that apply unless a keyword replaces them.
    switches         The flags without a value.
    launcher         The command that runs a broker, such as `prlimit` with its arguments.
    binary           The broker program. The default is a copy of BROKER, which a concurrent build cannot change.
    capacity         The number of brokers that get ports. The caller starts those above `size`.
    founders         The number of brokers that name each other as peers. The others join. The default is `size`.
    join_through     The brokers that a joining broker contacts. The default is the founders.
    links            True connects the brokers through the proxies in `self.links`, which can be cut and delayed.
    expected_errors  A pattern for the log lines that are no complaints.
    start            False leaves it to the caller to start and close the cluster, which then works on any thread.

    `launcher`, `binary` and a flag's value may be functions of the broker's number. In a flag, `{broker}` stands for that number.
    A change to `flags`, `switches`, `launcher` or `binary` applies from a broker's next start.
    """

    def __init__(
        self,
        size=BROKERS,
        *,
        http=False,
        etcd=False,
        redis=False,
        sasl=False,
        secured=False,
        certified=(),
        defaults=CLIENT_FLAGS,
        switches=(),
        launcher=(),
        binary=None,
        capacity=None,
        founders=None,
        join_through=None,
        links=False,
        expected_errors=None,
        start=True,
        **flags,
    ):
        super().__init__("clients", size)
        self.flags = defaults | (SECURITY_FLAGS if secured else {}) | flags
        self.switches = switches
        self.launcher = launcher
        self.binary = binary or shutil.copy(BROKER, self.directory / "raftlined")
        self.founders = founders or size
        self.join_through = join_through or range(1, self.founders + 1)
        self.expected_errors = expected_errors

        capacity = capacity or size
        self.grpc = self._free_ports(capacity)
        self.kafka = self._free_ports(capacity)
        self.http = self._free_ports(capacity) if http else []
        self.etcd = self._free_ports(capacity) if etcd else []
        self.redis = self._free_ports(capacity) if redis else []
        self.sasl = self._free_ports(capacity) if sasl else []
        self.links = Links(self.grpc) if links else None

        self.is_secured = secured
        if secured:
            self.certificates = make_certificates(self.directory / "certificates", *certified)
            self.ca = str(self.certificates / "ca.pem")

        if start:
            self.launch()

    def start(self, broker):
        command = [
            *for_broker(self.launcher, broker),
            for_broker(self.binary, broker),
            f"--node-id={broker}",
            "--cluster=clients",
            f"--data-dir={self.data_dir(broker)}",
            *self._listener_flags(broker),
            *self.switches,
            *self._peer_flags(broker),
        ]
        for name, value in {"shards": 1, **self.flags}.items():
            command.append(f"--{name}={for_broker(value, broker)}".replace("{broker}", str(broker)))

        with open(self.log(broker), "ab") as log:
            self.processes[broker] = subprocess.Popen(
                command, env=plain_environment(), stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def _listener_flags(self, broker):
        scheme = "sasl+tls://" if self.is_secured else ""
        listeners = [
            ("grpc", scheme, self.grpc),
            ("kafka", "CERTIFIED=mtls://" if self.is_secured else "", self.kafka),
            ("kafka", "LOGINS=sasl+tls://" if self.is_secured else "LOGINS=sasl://", self.sasl),
            ("http", scheme, self.http),
            ("etcd", scheme, self.etcd),
            ("redis", scheme, self.redis),
        ]
        flags = [f"--{api}={prefix}127.0.0.1:{ports[broker - 1]}" for api, prefix, ports in listeners if ports]

        if self.is_secured:
            own = self.by_certificate(f"node-{broker}")
            flags += [f"--tls-ca={self.ca}", f"--tls-cert={own['cert']}", f"--tls-key={own['key']}"]
        return flags

    def _peer_flags(self, broker):
        if broker > self.founders:
            return [f"--join=127.0.0.1:{self.grpc[member - 1]}" for member in self.join_through]

        flags = []
        for peer, port in enumerate(self.grpc[: self.founders], 1):
            if self.links and peer != broker:
                port = self.links.forward[(broker, peer)]
            flags.append(f"--peer={peer}=127.0.0.1:{port}")
        return flags

    @property
    def registries(self):
        scheme = "https" if self.is_secured else "http"
        return [f"{scheme}://127.0.0.1:{port}" for port in self.http]

    def by_certificate(self, name):
        return {"ca": self.ca, "cert": f"{self.certificates}/{name}.pem", "key": f"{self.certificates}/{name}.key"}

    def tls(self, name="admin"):
        context, login = ssl.create_default_context(cafile=self.ca), self.by_certificate(name)
        context.load_cert_chain(login["cert"], login["key"])
        return context

    def connect(self, broker, name="admin"):
        connection = super().connect(broker)
        if not self.is_secured:
            return connection

        return self.tls(name).wrap_socket(connection, server_hostname="127.0.0.1")

    def cli_command(self, line):
        command = super().cli_command(line)
        if not self.is_secured:
            return command

        admin = [] if "--username" in line else ["--client-cert", self.certificates / "admin.pem"]
        return [*command, "--ca-cert", self.ca, *admin]

    def complaints(self):
        found = super().complaints()
        if self.expected_errors is None:
            return found

        return [line for line in found if not self.expected_errors.search(line)]


def for_broker(option, broker):
    """Returns an option's value for one broker."""
    return option(broker) if callable(option) else option


def text(text):
    """As requests have it."""
    return struct.pack(">h", len(text)) + text.encode()


class Reader:
    """Takes an answer apart."""

    def __init__(self, rest):
        self.rest = memoryview(rest)

    def take(self, count):
        taken, self.rest = self.rest[:count], self.rest[count:]
        return bytes(taken)

    def i16(self):
        return struct.unpack(">h", self.take(2))[0]

    def i32(self):
        return struct.unpack(">i", self.take(4))[0]

    def text(self):
        length = self.i16()
        return self.take(length).decode() if length >= 0 else None


class StandardError:
    """Catches what this process writes to standard error, below Python, until `end`."""

    def __init__(self):
        self.caught = tempfile.TemporaryFile()
        self.before = os.dup(2)
        self.text = None
        os.dup2(self.caught.fileno(), 2)

    def end(self):
        if self.text is None:
            sys.stderr.flush()
            os.dup2(self.before, 2)
            os.close(self.before)
            self.caught.seek(0)
            self.text = self.caught.read().decode(errors="replace")
            self.caught.close()
        return self.text


class Cases:
    """Runs cases and counts them. Arguments of the script, or `chosen`, choose cases by a part of their names.

    What the client writes to standard error while a case runs fails it, if `warning` is found in a line and the
    case's own `expected` is not.
    """

    def __init__(self, warning=None, chosen=None):
        self.chosen = sys.argv[1:] if chosen is None else chosen
        self.passed = self.failed = self.skipped = 0
        self.warning = warning

    def run(self, name, case, *args, expected=None, **options):
        if self.chosen and not any(part in name for part in self.chosen):
            return
        began = time.monotonic()
        said = StandardError()
        try:
            case(*args, **options)
            warnings = self.warnings(said.end(), expected)
            assert not warnings, "\n".join(warnings[:20])
        except Exception as error:
            text = said.end()
            self.failed += 1
            print(f"FAILED  {name}: {error}", flush=True)
            traceback.print_exc()
            print(text[-4000:], file=sys.stderr)
        else:
            self.passed += 1
            print(f"ok      {name} ({time.monotonic() - began:.1f} s)", flush=True)

    def record(self, name, failure=None, seconds=None):
        """Counts a case that ran elsewhere; `failure` says what was wrong with it."""
        took = "" if seconds is None else f" ({seconds:.1f} s)"
        if failure is None:
            self.passed += 1
            print(f"ok      {name}{took}", flush=True)
        else:
            self.failed += 1
            print(f"FAILED  {name}{took}: {failure}", flush=True)

    def skip(self, name, reason):
        self.skipped += 1
        print(f"skipped {name}: {reason}", flush=True)

    def warnings(self, text, expected):
        if self.warning is None:
            return []
        lines = [line for line in text.splitlines() if self.warning.search(line) and BOOTSTRAP_DROPPED not in line]
        return [line for line in lines if expected is None or not expected.search(line)]

    def finish(self, cluster):
        complaints = cluster.complaints()
        if complaints:
            self.failed += 1
            print("FAILED  the brokers have nothing to complain of:", *complaints[:10], sep="\n        ")
        else:
            self.passed += 1
            print("ok      the brokers have nothing to complain of")
        cluster.close()
        self.end()

    def end(self):
        if self.skipped:
            print(f"{self.skipped} skipped")
        print(f"{self.passed} passed, {self.failed} failed", flush=True)
        sys.exit(1 if self.failed else 0)


def in_virtual_environment(*choices):
    """Runs the calling script again with these packages installed, once for each choice of packages, in environments
    that are deleted afterwards."""
    if os.environ.get("RAFTLINE_CLIENTS_VENV"):
        return
    passed = failed = 0
    for requirements in choices:
        directory = tempfile.mkdtemp(prefix="raftline-venv-")
        try:
            subprocess.run([sys.executable, "-m", "venv", directory], check=True)
            python = f"{directory}/bin/python"
            subprocess.run([python, "-m", "pip", "install", "-q", *requirements], check=True)
            environment = {**os.environ, "RAFTLINE_CLIENTS_VENV": directory}
            child = subprocess.Popen([python, *sys.argv], env=environment, stdout=subprocess.PIPE, text=True)
            line = ""
            for line in child.stdout:
                print(line, end="", flush=True)
            counts = re.match(r"(\d+) passed, (\d+) failed", line)
            if child.wait() in (0, 1) and counts:
                passed, failed = passed + int(counts[1]), failed + int(counts[2])
            else:
                failed += 1
                print(f"FAILED  the script itself: it ended with {child.returncode}", flush=True)
        finally:
            shutil.rmtree(directory, ignore_errors=True)
    if len(choices) > 1 or not counts:
        print(f"{passed} passed, {failed} failed", flush=True)
    sys.exit(1 if failed else 0)


def needs_program(program, package):
    """Installs a Debian package if its program is missing."""
    # While another script installs the package, the program exists before it works.
    with one_at_a_time("installs"):
        is_installed = shutil.which(program)
    if not is_installed:
        install(package)


def needs_file(path, package):
    """Installs a Debian package if a file of it is missing."""
    if not pathlib.Path(path).exists():
        install(package)


@contextlib.contextmanager
def one_at_a_time(name):
    """Scripts may run side by side, and neither apt-get nor Maven waits for another one."""
    with open(pathlib.Path(tempfile.gettempdir()) / f"raftline-{name}-{os.geteuid()}", "w") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        yield


def install(package):
    as_root = [] if os.geteuid() == 0 else ["sudo"]
    with one_at_a_time("installs"):
        try:
            # A fresh machine has no lists of packages yet.
            subprocess.run([*as_root, "apt-get", "update", "-q"], check=True, stdout=sys.stderr)
            subprocess.run([*as_root, "apt-get", "install", "-y", "-q", package], check=True, stdout=sys.stderr)
        except (OSError, subprocess.CalledProcessError) as error:
            raise SystemExit(f"{package} is missing and cannot be installed ({error}): install it by hand") from error


def checked(what, command, **options):
    """Runs a command and returns what it wrote; ends the script if it fails."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=600, **options)
    except subprocess.TimeoutExpired as error:
        raise SystemExit(f"cannot {what}: {error}") from error
    if done.returncode != 0:
        raise SystemExit(f"cannot {what}: {done.stdout}{done.stderr[-4000:]}")
    return done.stdout
