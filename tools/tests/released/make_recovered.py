"""Writes the data directory of a cluster that 0.2.0 has recovered from the loss of its majority.

    python3 make_recovered.py PATH/TO/raftline 35f1a8a0-recovered.tar.gz

That release recorded no setback and started no era of Raft group ids. The recovery lost the coordinator's state of an
open transaction, which now hangs in `t` and in the offsets of group `g`. The topic `later` follows the recovery.

It needs confluent-kafka.
"""

import os
import pathlib
import socket
import subprocess
import sys
import tempfile
import time

from confluent_kafka import Consumer, Producer, TopicPartition

BINARY, ARCHIVE = sys.argv[1:]
CONFIRMATION = "accept data loss\n"


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


def run(line, text=""):
    """Repeats a command of the CLI until it succeeds."""
    for _ in range(60):
        done = subprocess.run([BINARY, "--brokers", grpc[0], *line.split()], input=text, text=True, check=False)
        if done.returncode == 0:
            return
        time.sleep(0.5)
    raise TimeoutError(line)


def start(node):
    directory = work / ("data" if node == 1 else f"data-{node}")
    own = [f"--node-id={node}", f"--data-dir={directory}", f"--grpc={grpc[node - 1]}", f"--kafka={kafka[node - 1]}"]
    peers = [f"--peer={peer}={address}" for peer, address in enumerate(grpc, 1)]
    unused = ["--http=127.0.0.1:0", "--etcd=127.0.0.1:0", "--redis=127.0.0.1:0"]
    return subprocess.Popen([BINARY, "broker", "--dev", "--shards=2", *own, *peers, *unused])


def open_transaction():
    producer = Producer({"bootstrap.servers": kafka[0], "transactional.id": "x", "transaction.timeout.ms": 600_000})
    consumer = Consumer({"bootstrap.servers": kafka[0], "group.id": "g"})

    producer.init_transactions()
    producer.begin_transaction()
    producer.produce("t", "hanging")
    producer.flush()
    producer.send_offsets_to_transaction([TopicPartition("t", 0, 1)], consumer.consumer_group_metadata())
    return producer


grpc = [free_address() for _ in range(3)]
kafka = [free_address() for _ in range(3)]

with tempfile.TemporaryDirectory() as folder:
    work = pathlib.Path(folder)
    brokers = [start(node) for node in (1, 2, 3)]

    try:
        run("cluster health")
        run("topic create t --partitions 1 --config retention.ms=-1")
        producer = open_transaction()
        run("produce t", "behind\n")

        # This partition stores the id `x`.
        run("partition move __transaction_state/8 --replicas 2")
        for broker in brokers[1:]:
            broker.kill()

        run("cluster recover", CONFIRMATION)
        run("partition recover __transaction_state/8 --empty", CONFIRMATION)
        run("partition recover --all", CONFIRMATION)

        run("topic create later --partitions 1 --replication 1 --config retention.ms=-1")
        run("produce later", "kept\n")
    finally:
        for broker in brokers:
            broker.kill()
            broker.wait()

    for pattern in ("*.addr", "ballast*", "clock", "lock"):
        for path in (work / "data").glob(pattern):
            path.unlink()
    subprocess.run(["tar", "-C", work, "--owner=0", "--group=0", "--sort=name", "-czf", ARCHIVE, "data"], check=True)

# The producer would wait for its brokers.
os._exit(0)
