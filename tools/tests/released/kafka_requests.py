"""Sends the Kafka requests that `make` needs, and that neither the CLI nor kcat can send.

kafka_requests.py HOST:PORT set-default NAME VALUE
kafka_requests.py HOST:PORT produce-like-sarama TOPIC PARTITION CODEC...
"""

import gzip
import pathlib
import socket
import struct
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3] / "tests/clients"))

from support.harness import Reader, text
from support.kafka_wire import PRODUCE, crc32c, partition_count, varint

INCREMENTAL_ALTER_CONFIGS = 44
BROKER_RESOURCE = 4
CODECS = {"none": 0, "gzip": 1}
BATCH_RECORDS = 10
VALUE = b"x" * 4000


def set_default(address: str, name: str, value: str) -> None:
    """Sets a cluster-wide topic default."""
    resource = struct.pack(">ib", 1, BROKER_RESOURCE) + text("")
    change = struct.pack(">i", 1) + text(name) + b"\0" + text(value)
    answer = ask(address, INCREMENTAL_ALTER_CONFIGS, 0, resource + change + b"\0")

    answer.take(8)
    assert answer.i16() == 0, answer.text()


def produce_like_sarama(address: str, topic: str, partition: str, *codecs: str) -> None:
    """Appends one batch per codec. The records are a millisecond apart, and end at the current time."""
    timestamp = int(time.time() * 1000) - len(codecs) * BATCH_RECORDS
    head = struct.pack(">hhii", -1, -1, 10_000, 1) + text(topic)

    for codec in codecs:
        batch = sarama_batch(codec, timestamp)
        timestamp += BATCH_RECORDS
        answer = ask(address, PRODUCE, 3, head + struct.pack(">iii", 1, int(partition), len(batch)) + batch)

        partition_count(answer)
        _, error = struct.unpack(">ih", answer.take(6))
        assert error == 0, f"produce to {topic}/{partition}: error {error}"


def sarama_batch(codec: str, base_timestamp: int) -> bytes:
    """Builds a batch as Sarama before 1.45.1 does: the records have times, but the header's maximum is -1."""
    records = b""
    for delta in range(BATCH_RECORDS):
        record = b"\0" + varint(delta) + varint(delta) + varint(-1) + varint(len(VALUE)) + VALUE + b"\0"
        records += varint(len(record)) + record

    if codec == "gzip":
        records = gzip.compress(records)

    header = struct.pack(">hiqqqhii", CODECS[codec], BATCH_RECORDS - 1, base_timestamp, -1, -1, -1, 0, BATCH_RECORDS)
    body = header + records
    return struct.pack(">qiibI", 0, len(body) + 9, 0, 2, crc32c(body)) + body


def ask(address: str, key: int, version: int, body: bytes) -> Reader:
    host, port = address.rsplit(":", 1)
    request = struct.pack(">hhih", key, version, 0, -1) + body

    with socket.create_connection((host, int(port)), timeout=30) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        response = connection.makefile("rb")
        size, _ = struct.unpack(">ii", response.read(8))
        return Reader(response.read(size - 4))


if __name__ == "__main__":
    commands = {"set-default": set_default, "produce-like-sarama": produce_like_sarama}
    commands[sys.argv[2]](sys.argv[1], *sys.argv[3:])
