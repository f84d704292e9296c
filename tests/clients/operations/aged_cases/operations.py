"""Upgrades, moves and restores of an aged cluster."""

import contextlib
from collections.abc import Iterator

from transfers.backup_cases.sites import RestoredSite, objects, selecting
from transfers.link_cases.sites import TIMEOUT, same

from . import logs
from .sites import TABLES, AgedSite, check_contents
from .writers import writing

PAST_BATCHES = 100_000_000
TABLE_KEYS = 10_000
RECEIVED_RATIO_MAX = 10
# One header for each removed entry would take 9.6 GB.
STORED_BYTES_MAX = 64 << 20


@contextlib.contextmanager
def upgraded_site() -> Iterator[AgedSite]:
    """Yields a cluster that the previous release has filled, and whose brokers were all upgraded at once."""
    with AgedSite(is_released=True) as site:
        site.fill(TABLE_KEYS)
        site.stop_and_age(PAST_BATCHES)

        site.released_brokers.clear()
        site.start_all()
        site.wait_until_loaded()
        site.ok("cluster upgrade finalize")
        yield site


def rolling_upgrade() -> None:
    with AgedSite(is_released=True) as site:
        site.fill(TABLE_KEYS)
        site.stop_and_age(PAST_BATCHES)

        # This shows that the generated logs have the release's format.
        site.start_all()
        site.wait_until_loaded()
        check_contents(site, PAST_BATCHES, TABLE_KEYS)

        with writing(site) as writers:
            site.roll()
            site.ok("cluster upgrade finalize")

        check_contents(site, PAST_BATCHES, TABLE_KEYS)
        for table, writer in writers.items():
            stored = site.ok(f"table scan {table} --prefix live: --keys-only").split()
            same(writer.acknowledged.keys() - stored, set())


def moves() -> None:
    with upgraded_site() as site:
        site.ok("cluster balancer off")
        joined = site.join()

        for partition in site.aged_groups:
            ratio = site.move_to(joined, partition)
            assert ratio < RECEIVED_RATIO_MAX, f"the new replica of {partition} received {ratio:.1f} times the log's size"
        for table in TABLES:
            site.ok(f"partition move {table}/0 --replicas {joined},1,2 --timeout {TIMEOUT}")
        check_contents(site, PAST_BATCHES, TABLE_KEYS)

        site.kill(joined)
        site.start(joined)
        site.wait_until_loaded()
        site.stop(1)
        check_contents(site, PAST_BATCHES, TABLE_KEYS)


def returning_replica() -> None:
    with AgedSite(is_released=True) as site:
        site.fill(TABLE_KEYS)
        site.stop_and_age(PAST_BATCHES, absent_broker=3)

        site.released_brokers.clear()
        site.start_all()
        site.wait_until_loaded()

        size = sum(logs.log_bytes(site.data_dir(1), group) for group in site.aged_groups.values())
        ratio = site.appended_bytes(3) / size
        assert ratio < RECEIVED_RATIO_MAX, f"the broker received {ratio:.1f} times the size of the logs"

        site.ok(f"partition move settings/0 --replicas 3,1,2 --timeout {TIMEOUT}")
        site.stop(1)
        check_contents(site, PAST_BATCHES, TABLE_KEYS)


def restore_from_bucket() -> None:
    with upgraded_site() as site:
        backup = site.json("backup create")

    stored_bytes = sum(path.stat().st_size for path in objects(site.bucket.path))
    assert stored_bytes < STORED_BYTES_MAX, stored_bytes

    with RestoredSite(site.bucket, selecting(backup), size=3) as restored:
        check_contents(restored, PAST_BATCHES, TABLE_KEYS)


def restore_from_data_directories() -> None:
    with upgraded_site() as site:
        site.restore()
        check_contents(site, PAST_BATCHES, TABLE_KEYS)
