"""The old clients. Each writes one batch per call, with default settings apart from acks, batching and the codec."""

import contextlib
import functools
import pathlib
import shutil
import tempfile
from collections.abc import Callable, Iterator
from typing import NamedTuple

import kafka
from support.drivers import Dialogue, build_go
from support.harness import ROOT, TARGET, ServerGroup
from support.java_programs import JAVA, LOGGING, build
from transfers.link_cases.sites import TIMEOUT, same

GO_BUILD = TARGET / "old-clients"


class Record(NamedTuple):
    """With a time of 0, the client uses its own clock."""

    key: str
    value: str
    time_ms: int


Writer = Callable[[ServerGroup, str, str, list[Record]], None]


@contextlib.contextmanager
def writers() -> Iterator[dict[str, Writer]]:
    """Builds and starts the clients, and yields them by name."""
    commands = {name: [GO_BUILD / "bin" / name] for name in build_go_programs()}
    commands["java-2.8"] = [*JAVA, *LOGGING, "-cp", build(["kafka-clients:2.8.2"], ["BatchWriter"]), "BatchWriter"]

    with contextlib.ExitStack() as stack:
        clients = {}
        for name, command in commands.items():
            clients[name] = functools.partial(write_with_program, stack.enter_context(Dialogue(command)))
        yield clients | {"kafka-python-2.0": write_with_kafka_python}


def build_go_programs() -> list[str]:
    packages = {"sarama-1.38": "./shopify", "sarama-1.45.0": "./sarama", "kafka-go": "./segmentio"}

    with tempfile.TemporaryDirectory() as directory:
        sources = shutil.copytree(ROOT / "tests/clients/programs/go/old_kafka", pathlib.Path(directory) / "sources")
        program = shutil.copytree(sources / "sarama", sources / "shopify") / "main.go"
        program.write_text(program.read_text().replace("github.com/IBM/", "github.com/Shopify/"))
        build_go(sources, GO_BUILD, packages)
    return list(packages)


def write_with_program(program: Dialogue, cluster: ServerGroup, topic: str, codec: str, records: list[Record]) -> None:
    words = [f"{record.key}:{record.value}:{record.time_ms}" for record in records]
    same(program.ask(" ".join([cluster.bootstrap, topic, codec, *words])), "ok")


def write_with_kafka_python(cluster: ServerGroup, topic: str, codec: str, records: list[Record]) -> None:
    compression = None if codec == "none" else codec
    producer = kafka.KafkaProducer(bootstrap_servers=cluster.bootstrap, compression_type=compression, acks="all", linger_ms=5000)

    try:
        results = [producer.send(topic, record.value.encode(), record.key.encode(), timestamp_ms=record.time_ms or None) for record in records]
        producer.flush(TIMEOUT)
        for result in results:
            result.get(TIMEOUT)
    finally:
        producer.close(TIMEOUT)
