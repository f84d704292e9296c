"""The fixed load: Produce requests with one batch of one 1 KiB record for each partition. `tests/clients` must be on the import path.

A client library sends larger batches to slower brokers, which hides the cost of a batch. These requests never change.
"""

import contextlib
import struct
import time

from support.harness import Cluster, Reader, text  # type: ignore[import-not-found]

VALUE_BYTES = 1024
TIMEOUT_SECONDS = 60
PRODUCE, VERSION = 0, 7
NONE = ALL_REPLICAS = -1
CRC32C_POLYNOMIAL = 0x82F63B78


def send_rounds(cluster: Cluster, topic: str, rounds: int) -> int:
    """Returns the number of acknowledged batches. Each round sends one request to every leader, and waits for the responses."""
    leaders = cluster.metadata()[1][topic]

    with contextlib.ExitStack() as stack:
        requests = {}
        for broker in set(leaders) - {NONE}:
            connection = stack.enter_context(cluster.connect(broker))
            connection.settimeout(2 * TIMEOUT_SECONDS)
            stream = stack.enter_context(connection.makefile("rwb"))
            requests[stream] = produce_frame(topic, [index for index, leader in enumerate(leaders) if leader == broker])

        acknowledged = 0
        for _ in range(rounds):
            for stream, request in requests.items():
                stream.write(request)
                stream.flush()

            for stream in requests:
                length = Reader(stream.read(4)).i32()
                acknowledged += acknowledged_batches(Reader(stream.read(length)))

    return acknowledged


def produce_frame(topic: str, partitions: list[int]) -> bytes:
    request: bytes = struct.pack(">hhi", PRODUCE, VERSION, 0) + text("fixed")
    request += struct.pack(">hhi", NONE, ALL_REPLICAS, 1000 * TIMEOUT_SECONDS)
    request += struct.pack(">i", 1) + text(topic) + struct.pack(">i", len(partitions))

    records = with_length(batch())
    for partition in partitions:
        request += struct.pack(">i", partition) + records

    return with_length(request)


def batch() -> bytes:
    # The attributes, the time and offset deltas, no key, the value, and no headers.
    record = bytes(3) + varint(NONE) + varint(VALUE_BYTES) + bytes(VALUE_BYTES) + varint(0)

    timestamp = time.time_ns() // 1_000_000
    no_producer = struct.pack(">qhi", NONE, NONE, NONE)
    checksummed = struct.pack(">hiqq", 0, 0, timestamp, timestamp) + no_producer + struct.pack(">i", 1) + varint(len(record)) + record

    base_offset = bytes(8)
    return base_offset + with_length(struct.pack(">ibI", NONE, 2, crc32c(checksummed)) + checksummed)


def acknowledged_batches(response: Reader) -> int:
    response.take(8)  # correlation id, topics
    response.text()

    errors = []
    for _ in range(response.i32()):
        response.i32()  # partition
        errors.append(response.i16())
        response.take(24)  # base offset, append time, log start offset

    return errors.count(0)


def with_length(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def varint(value: int) -> bytes:
    zigzag = (value << 1) ^ (value >> 63)
    encoded = []
    while zigzag >= 0x80:
        encoded.append(zigzag & 0x7F | 0x80)
        zigzag >>= 7
    return bytes([*encoded, zigzag])


def crc32c(data: bytes) -> int:
    remainder = int.from_bytes(data, "little") ^ 0xFFFFFFFF
    for _ in range(8 * len(data)):
        remainder = (remainder >> 1) ^ (CRC32C_POLYNOMIAL if remainder & 1 else 0)
    return remainder ^ 0xFFFFFFFF
