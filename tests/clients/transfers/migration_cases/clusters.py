"""The Kafka clusters that the cases migrate from, and the Raftline cluster that they migrate to."""

import functools
import json
import pathlib
import secrets
import subprocess
from typing import Any

from confluent_kafka.admin import AdminClient
from support.harness import Cluster, make_certificates, plain_environment
from support.java import fetched_class_path
from support.java_programs import JAVA, VERSION, build
from support.kafka_cluster import Kafka, write_properties

OLD_VERSION = "2.8.2"
PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"


@functools.cache
def class_path() -> str:
    return build([f"kafka_2.13:{VERSION}", f"kafka-streams:{VERSION}"], ["IamLoginHandler", "WordCount"])


class Target(Cluster):
    """Three Raftline brokers with a directory for credentials files."""

    def __init__(self, **options: Any) -> None:
        super().__init__(start=False, **options)
        self.secrets = self.directory / "secrets"
        self.secrets.mkdir()
        self.flags |= {"link-secrets-dir": self.secrets, "auto-create-topics": "false", "cleanup-interval-ms": 500}
        self.flags |= {"acls": "log", "super-users": "User:ANONYMOUS"}
        self.launch()

    def json(self, line: str, status: int = 0) -> Any:
        """Runs a CLI command that must exit with `status`, and returns its output."""
        command = self.cli_command(f"-o json --timeout 30 {line}")
        done = subprocess.run(command, env=plain_environment(), capture_output=True, text=True, timeout=300, check=False)
        assert done.returncode == status, f"`{line}` exited with {done.returncode}: {done.stderr}{done.stdout}"
        return json.loads(done.stdout)


class Source(Kafka):
    """Kafka 4.4 with small heaps, few threads and short timeouts."""

    def __init__(self, size: int = 3, settings: dict[str, object] | None = None) -> None:
        majority = size // 2 + 1
        usual = {
            "auto.create.topics.enable": "false",
            "broker.heartbeat.interval.ms": 500,
            "broker.session.timeout.ms": 4000,
            "group.initial.rebalance.delay.ms": 0,
            "group.share.heartbeat.interval.ms": 500,
            "group.share.min.heartbeat.interval.ms": 500,
            "log.cleaner.backoff.ms": 200,
            "log.cleaner.dedupe.buffer.size": 2 << 20,
            "log.retention.hours": 1000,
            "min.insync.replicas": majority,
            "num.io.threads": 2,
            "num.network.threads": 1,
            "share.coordinator.state.topic.min.isr": majority,
            "transaction.state.log.min.isr": majority,
        }

        for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic"):
            usual[f"{topic}.num.partitions"] = size
            usual[f"{topic}.replication.factor"] = size

        super().__init__(class_path(), size, settings=usual | (settings or {}), jvm_flags=JAVA[1:])

    @functools.cached_property
    def admin(self) -> AdminClient:
        return AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0})


class SecuredSource(Source):
    """One broker with ACLs, and listeners for SASL_SSL and mutual TLS. Clients of its plaintext listener are super users."""

    def __init__(self) -> None:
        self.password = secrets.token_hex(12)
        super().__init__(size=1)

    def start_all(self) -> None:
        self.certificates = make_certificates(self.directory / "certificates", "link")
        self.sasl_address, self.tls_address = (f"127.0.0.1:{port}" for port in self._free_ports(2))
        super().start_all()

    def key_store(self, name: str) -> pathlib.Path:
        """Writes a PEM file with a private key and its certificate."""
        store = self.certificates / f"{name}-store.pem"
        store.write_text("".join((self.certificates / f"{name}.{suffix}").read_text() for suffix in ("key", "pem")))
        return store

    def settings(self, broker: int) -> dict[str, object]:
        settings = super().settings(broker)
        return settings | {
            "listeners": f"{settings['listeners']},SASL_SSL://{self.sasl_address},SSL://{self.tls_address}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
            "listener.name.sasl_ssl.plain.sasl.jaas.config": f'{PLAIN_MODULE} required user_link="{self.password}";',
            "listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config": f"{SCRAM_MODULE} required;",
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": f"{SCRAM_MODULE} required;",
            "listener.name.ssl.ssl.client.auth": "required",
            "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.key_store("node-1"),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.certificates / "ca.pem",
        }


class ZooKeeperSource(Source):
    """One broker of Kafka 2.8. ZooKeeper listens on the port that a KRaft controller would use."""

    zookeeper = None

    def __init__(self) -> None:
        super().__init__(size=1)

    def start_all(self) -> None:
        self.java[-1] = fetched_class_path(self.directory, f"org.apache.kafka:kafka_2.13:{OLD_VERSION}")
        super().start_all()

    def settings(self, broker: int) -> dict[str, object]:
        settings = super().settings(broker)
        for name in ("process.roles", "controller.listener.names", "controller.quorum.voters", "node.id"):
            del settings[name]
        return settings | {"broker.id": broker, "listeners": f"PLAINTEXT://{self.bootstrap}", "zookeeper.connect": f"127.0.0.1:{self.grpc[0]}"}

    def prepare(self, _config: pathlib.Path) -> None:
        settings = {"dataDir": self.directory / "zookeeper", "clientPortAddress": "127.0.0.1", "clientPort": self.grpc[0], "admin.enableServer": "false"}
        config = write_properties(self.directory / "zookeeper.properties", settings)
        command = [*self.java, *self.jvm_flags, "org.apache.zookeeper.server.ZooKeeperServerMain", config]
        with open(self.directory / "zookeeper.log", "ab") as log:
            self.zookeeper = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def close(self) -> None:
        if self.zookeeper:
            self.zookeeper.kill()
            self.zookeeper.wait()
        super().close()
