"""Five brokers meet skewed load, a full disk and two kills, and no operator helps."""

import contextlib

from confluent_kafka import TopicPartition
from support.harness import wait_for
from support.measuring import MIB, judge, say
from transfers.link_cases.sites import TIMEOUT, eventually, same

from .sites import FOUNDERS, SmallDiskSite
from .traffic import (
    Reader,
    Writer,
    busiest_over_mean,
    check_records,
    create_filled,
    repeating,
    skewed_schedule,
)

PARTITIONS = 60
RECORDS_PER_SECOND = 96
FULL_BROKER = 5


def no_operator(scale: int) -> None:
    with SmallDiskSite(5, 384 * MIB * scale) as site, contextlib.ExitStack() as readers:
        archive = create_filled(site, "archive", 10 * scale, 700)
        site.ok(f"topic create orders -p {PARTITIONS * scale} -r 3 --timeout {TIMEOUT}")

        schedule = skewed_schedule(site, "orders")
        writers = [Writer(site, "orders", schedule[0::2], "even"), Writer(site, "orders", schedule[1::2], "odd")]
        fast = readers.enter_context(contextlib.closing(Reader(site, "orders", "fast")))
        slow = readers.enter_context(contextlib.closing(Reader(site, "orders", "slow")))

        with contextlib.ExitStack() as load:
            for writer in writers:
                load.enter_context(repeating(writer.send, RECORDS_PER_SECOND * scale / len(writers)))
            load.enter_context(repeating(fast.read, 50))
            load.enter_context(repeating(lambda: slow.read(scale), RECORDS_PER_SECOND / 4))
            eventually(lambda: bool(fast.seen and slow.seen))

            even_out_traffic(site)
            relieve_disk(site)
            replace_controller(site)
            survive_second_kill(site, writers, PARTITIONS * scale)

        for writer in writers:
            writer.flush()
        check_records(site, archive)
        check_records(site, *writers)

        acknowledged = {record for writer in writers for record in writer.acknowledged}
        assert len(slow.seen) < len(acknowledged) / 2, "the slow consumer did not lag"
        for reader in (fast, slow):
            finish_and_commit(site, reader, acknowledged)
        say(f"read back {len(acknowledged)} acknowledged records after {len(site.moves())} moves")


def even_out_traffic(site: SmallDiskSite) -> None:
    skew = busiest_over_mean(site, 5)
    say(f"the busiest broker at first: {skew:.2f} times the mean")
    assert skew > 1.5, skew

    site.shorten_periods()
    site.wait_until_settled()
    moves = site.moves()
    assert site.moves("traffic"), moves

    judge(f"the busiest broker after {len(moves)} moves", busiest_over_mean(site, 10), 1.15, "times the mean")
    same(site.moves()[len(moves) :], [])


def relieve_disk(site: SmallDiskSite) -> None:
    site.fill_disk(FULL_BROKER, 84)
    eventually(lambda: site.disk_percent(FULL_BROKER) < 80)

    moves = site.moves("disk")
    assert moves, "the disk use fell without a move"
    for move in moves:
        assert FULL_BROKER in set(move["details"]["from"]) - set(move["details"]["replicas"]), move
    say(f"the full disk is at {site.disk_percent(FULL_BROKER):.0f} % after {len(moves)} moves")


def replace_controller(site: SmallDiskSite) -> None:
    lost = site.controller()
    replica_count = site.replica_count(lost)
    site.kill(lost)

    # Each step has its own timeout, so a large cluster may take longer.
    while replica_count:
        eventually(lambda before=replica_count: site.replica_count(lost) < before)
        replica_count = site.replica_count(lost)

    eventually(lambda: {len(found["in_sync"]) for found in site.partitions()}, {3})
    eventually(lambda: [node["alive"] for node in site.json("cluster nodes") if node["voter"]], [True] * FOUNDERS)
    assert site.moves("lost_replica")
    say(f"broker {lost} is replaced")


def survive_second_kill(site: SmallDiskSite, writers: list[Writer], partition_count: int) -> None:
    # Without the replacement, the metadata group would lose its majority with this second founder.
    site.kill(min(site.processes))
    starts = [(writer, len(writer.acknowledged)) for writer in writers]
    eventually(lambda: len({partition for writer, start in starts for partition, _ in writer.acknowledged[start:]}), partition_count)

    eventually(lambda: {found["leader"] for found in site.partitions()} <= set(site.processes))
    check_records(site, create_filled(site, "later", 3, 1))


def finish_and_commit(site: SmallDiskSite, reader: Reader, acknowledged: set[tuple[int, bytes]]) -> None:
    with repeating(reader.read, 100):
        wait_for("the consumer reaches the end", lambda: len(reader.seen) >= len(acknowledged), 3 * TIMEOUT)
    same(reader.seen, acknowledged)

    # The consumer commits automatically.
    partitions = [TopicPartition("orders", found["partition"]) for found in site.partitions("orders")]
    eventually(lambda: sum(found.offset for found in reader.consumer.committed(partitions, TIMEOUT)), len(acknowledged))
