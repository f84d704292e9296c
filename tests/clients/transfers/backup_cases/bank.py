"""A transactional processor that books transfers, and the audit of its output.

A record of `transfers` is `PAYER,PAYEE,AMOUNT`. One transaction writes a receipt to `receipts`, both new balances to
the compacted topic `balances`, and the group's offset.
"""

import collections
import concurrent.futures
import contextlib
import itertools
import random
import threading
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from transfers.link_cases.sites import TIMEOUT, same

from .sites import EAGER_COMPACTION, BucketSite

ABORT_EVERY = 4
SEND_OFFSETS_SECONDS = 20


def create_topics(site: BucketSite) -> None:
    site.ok("topic create transfers")
    site.ok("topic create receipts -p 3 -c remote.storage.enable=true")
    site.ok(f"topic create balances -p 3 -c cleanup.policy=compact {EAGER_COMPACTION}")


def random_transfers(rng: random.Random, count: int) -> list[str]:
    return [",".join([*rng.sample("abcdefghijkl", 2), str(rng.randint(1, 1000))]) for _ in range(count)]


def book(balances: collections.Counter[str], transfer: str) -> tuple[str, str]:
    payer, payee, amount = transfer.split(",")
    balances[payer] -= int(amount)
    balances[payee] += int(amount)
    return payer, payee


def read_balances(site: BucketSite) -> collections.Counter[str]:
    pairs = (value.split("=") for value in site.values("balances"))
    return collections.Counter({account: int(balance) for account, balance in pairs})


def audit(site: BucketSite) -> int:
    """Checks that exactly the transfers below the group's offset are booked, and returns that offset."""
    (line,) = site.offsets("teller")
    position = int(line.split(",")[-1])
    transfers = site.values("transfers")
    assert position <= len(transfers), "the group is ahead of its input"
    same(sorted(map(int, site.values("receipts"))), list(range(position)))

    expected = collections.Counter()
    for transfer in transfers[:position]:
        book(expected, transfer)

    balances = read_balances(site)
    same(balances.total(), 0)
    same(balances, expected)
    return position


class Teller:
    """The processor. `position` is the offset of its last acknowledged commit."""

    def __init__(self, site: BucketSite) -> None:
        self.site = site
        self.position = 0
        self.settings = {"bootstrap.servers": site.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 200, "retry.backoff.ms": 10}

    def run_with_restarts(self, is_finished: Callable[[], bool]) -> None:
        while not is_finished():
            with contextlib.suppress(KafkaException, TimeoutError):
                self.run(is_finished)

    def run(self, is_finished: Callable[[], bool]) -> None:
        producer = Producer({**self.settings, "transactional.id": "teller"})
        producer.list_topics(timeout=TIMEOUT)
        producer.init_transactions(TIMEOUT)
        for topic in ("receipts", "balances"):
            producer.list_topics(topic, TIMEOUT)
        balances = read_balances(self.site)

        settings = {"group.id": "teller", "enable.auto.commit": False, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50}
        with contextlib.closing(Consumer(self.settings | settings)) as consumer:
            consumer.assign([TopicPartition("transfers", 0)])
            numbers = itertools.count()

            while not is_finished():
                transfers = {message.offset(): message.value().decode() for message in consumer.consume(500, 0.01) if not message.error()}
                if not transfers:
                    continue

                if next(numbers) % ABORT_EVERY == 0:
                    prepare(producer, consumer, transfers, collections.Counter())
                    producer.abort_transaction(TIMEOUT)

                prepare(producer, consumer, transfers, balances)
                producer.commit_transaction(TIMEOUT)
                self.position = max(transfers) + 1


def prepare(producer: Producer, consumer: Consumer, transfers: dict[int, str], balances: collections.Counter[str]) -> None:
    """Books transfers, given by offset, in a transaction that stays open."""
    producer.begin_transaction()
    for offset, transfer in transfers.items():
        producer.produce("receipts", str(offset), key=str(offset))
        for account in book(balances, transfer):
            producer.produce("balances", f"{account}={balances[account]}", key=account)

    send_offset(producer, consumer, max(transfers) + 1)
    producer.flush(TIMEOUT)


def send_offset(producer: Producer, consumer: Consumer, offset: int) -> None:
    """Adds the group's offset to the transaction. Raises `TimeoutError` if the producer hangs and must be replaced.

    After a kill, librdkafka can ignore the call's own timeout: https://github.com/confluentinc/librdkafka/issues/5511
    """
    group = consumer.consumer_group_metadata()
    outcome = concurrent.futures.Future()

    def send() -> None:
        try:
            outcome.set_result(producer.send_offsets_to_transaction([TopicPartition("transfers", 0, offset)], group, TIMEOUT))
        except KafkaException as error:
            outcome.set_exception(error)

    # An executor's thread would block the script's exit.
    threading.Thread(target=send, daemon=True).start()
    outcome.result(SEND_OFFSETS_SECONDS)
