"""Single Kafka requests for partition 0, whose errors and sizes a client library would hide."""

import struct
from typing import NamedTuple

from support.harness import Cluster, text
from support.kafka_wire import FETCH, partition_count

LIST_OFFSETS = 2
OFFSET_FOR_LEADER_EPOCH = 23
KAFKA_STORAGE_ERROR = 56
FETCH_VERSION = 10


class Fetched(NamedTuple):
    error: int
    batches: bytes


def fetch_body(offsets: dict[str, int], bytes_max: int) -> bytes:
    body = struct.pack(">iiiibiii", -1, 500, 1, bytes_max, 0, 0, -1, len(offsets))
    for topic, offset in offsets.items():
        body += text(topic) + struct.pack(">iiiqqi", 1, 0, -1, offset, -1, bytes_max)
    return body + struct.pack(">i", 0)


def fetch(cluster: Cluster, offsets: dict[str, int], bytes_max: int = 1 << 20) -> dict[str, Fetched]:
    """Fetches from topics that have the same leader."""
    answer = cluster.ask(cluster.leader(next(iter(offsets))), FETCH, FETCH_VERSION, fetch_body(offsets, bytes_max))
    answer.take(10)

    fetched = {}
    for _ in range(answer.i32()):
        topic = answer.text()
        _, _, error, *_, size = struct.unpack(">iihqqqii", answer.take(42))
        fetched[topic] = Fetched(error, answer.take(max(size, 0)))
    return fetched


def list_offset(cluster: Cluster, topic: str, timestamp: int) -> int:
    name = bytes([len(topic) + 1]) + topic.encode()
    body = struct.pack(">xibB", -1, 0, 2) + name + struct.pack(">Biiqxxix", 2, 0, -1, timestamp, 10_000)
    answer = cluster.ask(cluster.leader(topic), LIST_OFFSETS, 11, body)

    answer.take(7 + len(name))
    _, error, _, offset = struct.unpack(">ihqq", answer.take(22))
    assert error == 0, f"ListOffsets for {timestamp}: error {error}"
    return offset


def end_of_epoch(cluster: Cluster, topic: str, epoch: int) -> int:
    body = struct.pack(">i", 1) + text(topic) + struct.pack(">iiii", 1, 0, -1, epoch)
    answer = cluster.ask(cluster.leader(topic), OFFSET_FOR_LEADER_EPOCH, 2, body)

    answer.take(4)
    partition_count(answer)
    error, _, _, offset = struct.unpack(">hiiq", answer.take(18))
    assert error == 0, f"OffsetForLeaderEpoch for {epoch}: error {error}"
    return offset
