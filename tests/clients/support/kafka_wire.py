"""Kafka requests that librdkafka does not offer: producing and fetching whole batches, quotas and reassignments."""

import struct
import time
from typing import NamedTuple

from support.harness import Reader, ServerGroup, text

PRODUCE, FETCH, INIT_PRODUCER_ID, ALTER_PARTITION_REASSIGNMENTS, ALTER_CLIENT_QUOTAS = 0, 1, 22, 45, 49
BATCH_HEADER = struct.Struct(">qiibIhiqqqhii")
# The attribute bit of a batch that belongs to a transaction.
TRANSACTIONAL = 0x10


class BatchHeader(NamedTuple):
    base_offset: int
    length: int
    leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    base_timestamp: int
    max_timestamp: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    record_count: int

    @property
    def size(self) -> int:
        return self.length + 12


def build_batch(
    values: list[bytes],
    producer_id: int = -1,
    sequence: int = -1,
    time_ms: int | None = None,
    epoch: int = 0,
    is_transactional: bool = False,
) -> bytes:
    """Builds an uncompressed batch of records without keys. Their timestamp defaults to the current time."""
    if time_ms is None:
        time_ms = int(time.time() * 1000)
    if producer_id < 0:
        epoch = -1
    attributes = TRANSACTIONAL if is_transactional else 0
    body = struct.pack(">hiqqqhii", attributes, len(values) - 1, time_ms, time_ms, producer_id, epoch, sequence, len(values))

    for delta, value in enumerate(values):
        record = b"\0\0" + varint(delta) + varint(-1) + varint(len(value)) + value + b"\0"
        body += varint(len(record)) + record

    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc32c(body)) + body


def produce_batch(cluster: ServerGroup, leader: int, topic: str, batch: bytes, partitions: int = 1, first: int = 0) -> int:
    """Appends the batch to consecutive partitions from `first` on, and returns its base offset in the last one."""
    head = struct.pack(">hhii", -1, -1, 10_000, 1) + text(topic) + struct.pack(">i", partitions)
    parts = [struct.pack(">ii", partition, len(batch)) + batch for partition in range(first, first + partitions)]
    answer = cluster.ask(leader, PRODUCE, 3, b"".join([head, *parts]))

    for _ in range(partition_count(answer)):
        partition, error, offset, _ = struct.unpack(">ihqq", answer.take(22))
        assert error == 0, f"produce to {topic}/{partition}: error {error}"
    return offset


def batch_headers(cluster: ServerGroup, topic: str, partition: int = 0) -> list[BatchHeader]:
    """Fetches a whole partition, with its control batches."""
    leader = cluster.leader(topic, partition)
    offset = cluster.begin(topic, partition)
    head = struct.pack(">iiiibiii", -1, 0, 0, 1 << 24, 0, 0, -1, 1) + text(topic)
    headers = []

    while True:
        answer = cluster.ask(leader, FETCH, 10, head + struct.pack(">iiiqqii", 1, partition, -1, offset, -1, 1 << 24, 0))
        answer.take(10)
        partition_count(answer)
        _, error, *_, size = struct.unpack(">ihqqqii", answer.take(38))
        assert error == 0, f"fetch from {topic}/{partition}: error {error}"
        if size <= 0:
            return headers

        while len(answer.rest) >= BATCH_HEADER.size:
            header = BatchHeader(*BATCH_HEADER.unpack_from(answer.take(BATCH_HEADER.size)))
            answer.take(header.size - BATCH_HEADER.size)
            headers.append(header)
            offset = header.base_offset + header.last_offset_delta + 1


def new_producer_id(cluster: ServerGroup) -> int:
    answer = cluster.ask(cluster.any_broker(), INIT_PRODUCER_ID, 0, struct.pack(">hi", -1, 60_000))
    _, error, producer_id = struct.unpack(">ihq", answer.take(14))
    assert error == 0, f"InitProducerId: error {error}"
    return producer_id


def set_quota(cluster: ServerGroup, user: str, key: str, rate: float | None) -> None:
    """Sets a user's quota, or removes it if `rate` is None."""
    entity = struct.pack(">ii", 1, 1) + text("user") + text(user)
    change = struct.pack(">i", 1) + text(key) + struct.pack(">d?", rate or 0, rate is None)
    answer = cluster.ask(cluster.any_broker(), ALTER_CLIENT_QUOTAS, 0, entity + change + b"\0")
    answer.take(8)
    assert answer.i16() == 0, answer.text()


def reassign(cluster: ServerGroup, topic: str, replicas: list[list[int]]) -> None:
    """Sets each partition's replicas. All lengths must be below 127."""
    body = struct.pack(">xiBB", 10_000, 2, len(topic) + 1) + topic.encode() + bytes([len(replicas) + 1])
    for partition, brokers in enumerate(replicas):
        body += struct.pack(f">iB{len(brokers)}ix", partition, len(brokers) + 1, *brokers)

    answer = cluster.ask(cluster.any_broker(), ALTER_PARTITION_REASSIGNMENTS, 0, body + b"\0\0")
    _, error = struct.unpack(">xih", answer.take(7))
    assert error == 0, f"reassign {topic}: error {error}"


def partition_count(answer: Reader) -> int:
    """Reads the start of a list of one topic."""
    answer.i32()
    answer.text()
    return answer.i32()


def varint(number: int) -> bytes:
    rest = (number << 1) ^ (number >> 63)
    encoded = bytearray()
    while rest > 0x7F:
        encoded.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*encoded, rest])


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return crc ^ 0xFFFFFFFF
