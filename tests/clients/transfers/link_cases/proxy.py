"""A source whose Kafka frames pass through a loopback proxy that can change them."""

import collections
import contextlib
import socket
import struct
import threading
from collections.abc import Callable
from typing import BinaryIO

from .sites import Site

LIST_OFFSETS = 2
OFFSET_FETCH = 9
# Positions in a record batch.
LENGTH_AT = 8
EPOCH_AT = 12
MAGIC_AT = 16
CRC_AT = 17
ATTRIBUTES_AT = 21

Rewrite = Callable[[bytes], bytes]


def unchanged(frame: bytes) -> bytes:
    return frame


def in_batch(value: bytes, change: Rewrite) -> Rewrite:
    """Returns a rewrite of the batch whose only record has this value and no headers."""

    def rewrite(frame: bytes) -> bytes:
        if value not in frame:
            return frame

        end = frame.index(value) + len(value) + 1
        for start in reversed(range(end - ATTRIBUTES_AT)):
            (length,) = struct.unpack_from(">i", frame, start + LENGTH_AT)
            if frame[start + MAGIC_AT] == 2 and start + EPOCH_AT + length == end:
                return frame[:start] + change(frame[start:end]) + frame[end:]
        raise AssertionError(f"no batch ends with {value!r}")

    return rewrite


def with_valid_crc(batch: bytes) -> bytes:
    crc = 0xFFFFFFFF
    for byte in batch[ATTRIBUTES_AT:]:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)

    return batch[:CRC_AT] + struct.pack(">I", crc ^ 0xFFFFFFFF) + batch[ATTRIBUTES_AT:]


def as_partial(batch: bytes) -> bytes:
    """Makes a batch look cut off by the response's size limit, so that its partition lags without an error."""
    return batch[:LENGTH_AT] + struct.pack(">i", 100_000) + batch[EPOCH_AT:]


def read_frame(stream: BinaryIO) -> bytes:
    size = stream.read(4)
    if len(size) < 4:
        raise ConnectionError("the connection was closed")
    return size + stream.read(int.from_bytes(size))


class ProxiedSite(Site):
    """One broker that advertises the proxy. The rewrites get whole frames, including their sizes."""

    def __init__(self) -> None:
        super().__init__()
        self.rewrite_request: Rewrite = unchanged
        self.rewrite_response: Rewrite = unchanged
        self.request_counts: collections.Counter[int] = collections.Counter()
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.flags["advertise-kafka"] = self.bootstrap
        threading.Thread(target=self._accept, daemon=True).start()

    @property
    def bootstrap(self) -> str:
        return f"127.0.0.1:{self.listener.getsockname()[1]}"

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        super().close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError), self.listener:
            while True:
                client, _ = self.listener.accept()
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, self.connect(1) as broker, client.makefile("rb") as requests, broker.makefile("rb") as responses:
            while True:
                request = read_frame(requests)
                self.request_counts[int.from_bytes(request[4:6])] += 1
                broker.sendall(self.rewrite_request(request))

                response = read_frame(responses)
                client.sendall(self.rewrite_response(response))
