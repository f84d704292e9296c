"""Runs jobs with librdkafka's share consumer. Arguments: the brokers, the name of the topic and group, and max.poll.records.

A job's value is its duration in milliseconds, `crash`, or `release`, which releases the whole poll.
The worker prints `started KEY` before each job, `done KEY` once its accept is confirmed, and `ready -` after 25 polls.
"""

import itertools
import os
import sys
import time

from confluent_kafka import AcknowledgeType, ShareConsumer


def report(event: str, key: str) -> None:
    """Prints a line in one write, because the workers share their output file."""
    os.write(sys.stdout.fileno(), f"{event} {key}\n".encode())


bootstrap, name, records_max = sys.argv[1:]
settings = {"bootstrap.servers": bootstrap, "group.id": name, "share.acknowledgement.mode": "explicit", "max.poll.records": records_max}
consumer = ShareConsumer(settings)
consumer.subscribe([name])

for polls in itertools.count(1):
    records = list(consumer.poll(0.2))
    if polls == 25:
        report("ready", "-")

    verdict = AcknowledgeType.ACCEPT
    for record in records:
        report("started", record.key().decode())
        if record.value() == b"crash":
            os._exit(9)
        elif record.value() == b"release":
            verdict = AcknowledgeType.RELEASE
        else:
            time.sleep(int(record.value()) / 1000)

    for record in records:
        consumer.acknowledge(record, verdict)
    is_confirmed = not any(consumer.commit_sync().values())
    if is_confirmed and verdict == AcknowledgeType.ACCEPT:
        for record in records:
            report("done", record.key().decode())
