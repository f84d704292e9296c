"""A slow link to the store, and more stalled consumers than the broker has memory for."""

import contextlib
import os
import socket
import struct

from confluent_kafka import Producer
from support.harness import text
from support.kafka_wire import FETCH
from support.object_stores import MinIO

from transfers.backup_cases.sites import restore_into
from transfers.link_cases.sites import TIMEOUT, eventually, same

from .sites import TOPIC, TieredSite, proxied_site
from .wire import FETCH_VERSION

MEMORY_CAP = 2 << 30
BATCH_BYTES = 900_000


def write_large(site: TieredSite, partitions: int, count: int) -> None:
    """Writes `count` incompressible batches to each partition."""
    producer = Producer({**site.client_settings(), "enable.idempotence": True})
    for partition in range(partitions):
        for _ in range(count):
            producer.produce(TOPIC, os.urandom(BATCH_BYTES), partition=partition)
        same(producer.flush(TIMEOUT), 0)


def slow_link() -> None:
    """Together, the objects need twice as long as one may take at the usual speed."""
    partitions, count = 16, 2

    with proxied_site() as (site, proxy):
        site.ok(f"topic create {TOPIC} -p {partitions}")
        write_large(site, partitions, count)

        proxy.rate = 1 << 20
        site.alter(raftline_backup="true")
        site.ok("backup create")
        uploads = [path for method, path in proxy.requests if method == "PUT" and path.endswith(".batches")]
        same(len(uploads), partitions)

        flags = proxy.flags()
        restored = TieredSite(flags)
        options = " ".join(f"--{name} {value}" for name, value in flags.items() if name != "bucket")
        restore_into(restored, flags["bucket"], options)

        proxy.rate = None
        with restored:
            same(restored.ok(f"consume {TOPIC} --until-end -f %o,").count(","), partitions * count)


def stalled_consumers_of_many_partitions() -> None:
    """Their responses would need 12 GB."""
    partitions, connections = 40, 330

    launcher = ["prlimit", f"--data={MEMORY_CAP}"]
    with MinIO() as store, TieredSite(store.flags(), launcher=launcher) as site, contextlib.ExitStack() as sockets:
        site.create_tiered(f"-p {partitions}", segment_bytes=8 << 20, local_retention_bytes=-2, local_retention_ms=3000, remote_copy_lag_ms=2000)
        write_large(site, partitions, 6)
        eventually(lambda: {part["local_start_offset"] for part in site.json(f"bucket status --topic {TOPIC}")[0]["partitions"]}, {6})

        for number in range(connections):
            body = struct.pack(">iiiibiii", -1, 500, 1, 50 << 20, 0, 0, -1, 1) + text(TOPIC) + struct.pack(">i", partitions)
            for partition in range(partitions):
                body += struct.pack(">iiqqi", partition, -1, number % 6, -1, 1 << 20)
            request = struct.pack(">hhih", FETCH, FETCH_VERSION, 7, -1) + body + struct.pack(">i", 0)

            connection = sockets.enter_context(site.connect(1))
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            connection.sendall((struct.pack(">i", len(request)) + request) * 16)

        # The CLI gives up connecting after 5 s, and a busy machine takes longer to read these requests.
        eventually(lambda: site.ok(f"consume {TOPIC} --until-end -f %o,").count(","), partitions * 6)
