"""Loads for measurements, written by librdkafka to a topic's partitions in turn."""

import collections
import itertools
import threading
import time

from confluent_kafka import Producer

# The times are the wall clock's, as those of the brokers' logs.
Acknowledgement = collections.namedtuple("Acknowledgement", "partition due at")


class Load:
    """Repeats `values`. Leaving its `with` block waits for all acknowledgements, and fails if one is missing."""

    def __init__(self, cluster, topic, partitions, values, **settings):
        common = {"enable.idempotence": True, "linger.ms": 1, "queue.buffering.max.kbytes": 32 << 10, "log_level": 0}
        self.producer = Producer({"bootstrap.servers": cluster.bootstrap, **common, **settings})
        self.producer.list_topics(topic, timeout=30)
        self.topic = topic
        self.records = zip(itertools.cycle(range(partitions)), itertools.cycle(values))
        self.acknowledged, self.failures, self.stopping, self.thread = [], [], False, None

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        self.stopping = True
        if self.thread:
            self.thread.join()
        if failure is None:
            assert self.producer.flush(120) == 0, "records are not acknowledged"
            assert not self.failures, self.failures[:5]
        # A producer that is left behind goes on asking the brokers.
        del self.producer

    def write(self, count):
        """As fast as the records are taken."""
        for _ in range(count):
            self._send(time.time())

    def pace(self, rate):
        """Writes `rate` records a second in the background. A record's wait counts from when it was due, so that a stall
        counts for all records that it holds up."""

        def run():
            for due in itertools.count(time.time(), 1 / rate):
                while time.time() < due:
                    self.producer.poll(0.001)
                if self.stopping:
                    return
                self._send(due)

        self.thread = threading.Thread(target=run, daemon=True)
        self.thread.start()

    def _send(self, due):
        partition, value = next(self.records)

        def delivered(error, _):
            if error is None:
                self.acknowledged.append(Acknowledgement(partition, due, time.time()))
            else:
                self.failures.append(str(error))

        while not self.stopping:
            try:
                self.producer.produce(self.topic, value, partition=partition, on_delivery=delivered)
                break
            except BufferError:
                self.producer.poll(0.001)
        self.producer.poll(0)


def create_with_records(cluster, topic, partitions, values, count):
    cluster.do(f"--timeout 150 topic create {topic} --partitions {partitions} --replication {cluster.size}")
    cluster.wait_until_healthy()
    with Load(cluster, topic, partitions, values) as load:
        load.write(count)
