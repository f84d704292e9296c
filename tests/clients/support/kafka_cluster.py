"""Runs Apache Kafka as a control, or as the source of a migration."""

import pathlib
import subprocess
from collections.abc import Mapping, Sequence

from support.harness import ServerGroup, checked, wait_for

JAVA = ["java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-XX:-UseDynamicNumberOfCompilerThreads"]
# The flags of Kafka's start scripts.
KAFKA_JVM_FLAGS = [
    "-Xms1G",
    "-Xmx1G",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
]
KAFKA_SETTINGS = {
    "process.roles": "broker,controller",
    "controller.listener.names": "CONTROLLER",
    "min.insync.replicas": 2,
    "transaction.state.log.replication.factor": 3,
    "transaction.state.log.min.isr": 2,
    # Raftline has the same number.
    "transaction.state.log.num.partitions": 16,
}
KAFKA_CLUSTER_ID = "cmFmdGxpbmUtY29tcGFyZQ"


class Kafka(ServerGroup):
    """Kafka brokers in KRaft mode. Their controllers use the ports that Raftline would use for gRPC.

    `settings` replace the usual ones, and `launcher` is the command that runs Java.
    """

    def __init__(
        self,
        class_path: str,
        size: int = 3,
        *,
        settings: Mapping[str, object] | None = None,
        jvm_flags: Sequence[str] = KAFKA_JVM_FLAGS,
        launcher: Sequence[str] = (),
    ) -> None:
        super().__init__("kafka", size)
        self.java = [*launcher, *JAVA, "-cp", class_path]
        self.jvm_flags = jvm_flags
        self.own_settings = settings or {}
        self.grpc = self._free_ports(size)
        self.kafka = self._free_ports(size)
        self.launch()

    def settings(self, broker: int) -> dict[str, object]:
        return {
            **KAFKA_SETTINGS,
            "node.id": broker,
            "log.dirs": self.data_dir(broker),
            "listeners": f"PLAINTEXT://127.0.0.1:{self.kafka[broker - 1]},CONTROLLER://127.0.0.1:{self.grpc[broker - 1]}",
            "controller.quorum.voters": ",".join(f"{peer}@127.0.0.1:{port}" for peer, port in enumerate(self.grpc, 1)),
            **self.own_settings,
        }

    def prepare(self, config: pathlib.Path) -> None:
        """Runs before a broker's first start."""
        storage_tool = [*self.java, "-XX:TieredStopAtLevel=1", "kafka.tools.StorageTool"]
        checked("format Kafka's data directory", [*storage_tool, "format", "-t", KAFKA_CLUSTER_ID, "-c", config])

    def start(self, broker: int) -> None:
        config = self.directory / f"broker-{broker}.properties"
        if not config.exists():
            write_properties(config, self.settings(broker))
            self.prepare(config)

        with open(self.log(broker), "ab") as log:
            command = [*self.java, *self.jvm_flags, "kafka.Kafka", config]
            self.processes[broker] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def wait_until_ready(self) -> None:
        def is_ready(broker: int) -> bool:
            assert self.processes[broker].poll() is None, f"Kafka broker {broker} exited: {self.tail(broker)}"
            try:
                return bool(len(self.metadata(broker)[0]) == self.size)
            except OSError:
                return False

        wait_for("Kafka is ready", lambda: all(map(is_ready, self.processes)), 180)


def write_properties(file: pathlib.Path, settings: Mapping[str, object]) -> pathlib.Path:
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return file
