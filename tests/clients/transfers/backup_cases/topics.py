"""Restores of single topics into a running cluster."""

import concurrent.futures

from transfers.link_cases.sites import TIMEOUT, eventually, same
from transfers.link_cases.tables import redis

from .sites import EAGER_COMPACTION, BucketSite

PARTITIONS = range(3)


def undone_flushall() -> None:
    with BucketSite() as site:
        same(redis(site, "SET", "count", 41, "EX", 3600), "OK")
        same(redis(site, "RPUSH", "queue", "precious", "b"), 2)
        site.ok(f"topic alter redis {EAGER_COMPACTION}")
        backup = site.back_up()

        def log_has_value() -> bool:
            # Compaction waits for the upload.
            site.back_up()
            return b"precious".hex() in site.ok("consume redis --until-end --value-decoder hex")

        assert log_has_value()
        same(redis(site, "FLUSHALL"), "OK")
        eventually(log_has_value, False)
        site.ok("bucket clean")

        line = f"topic restore redis --backup {backup['id']}"
        site.refuses(line, "never overwrites")
        site.ok(f"{line} --as fork --dry-run")
        assert "fork" not in site.ok("topic list")

        site.ok("topic delete redis --yes")
        site.ok(line)
        same(redis(site, "INCR", "count"), 42)
        same(redis(site, "LRANGE", "queue", 0, -1), [b"precious", b"b"])
        assert 0 < redis(site, "TTL", "count") <= 3600


def write_transactions(site: BucketSite) -> None:
    """Commits and aborts in turn, with an object for each pair. The last transaction stays open."""
    producer = site.open_transaction("orders", "writer")

    for number in range(7):
        for partition in PARTITIONS:
            producer.produce("orders", f"value-{number}", partition=partition)
        same(producer.flush(TIMEOUT), 0)

        if number % 2 == 0:
            producer.commit_transaction(TIMEOUT)
        else:
            producer.abort_transaction(TIMEOUT)
            site.back_up()
        producer.begin_transaction()

    producer.produce("orders", "open", partition=0)
    same(producer.flush(TIMEOUT), 0)


def undone_deletion() -> None:
    with concurrent.futures.ThreadPoolExecutor() as pool, BucketSite(3) as site:
        site.ok(f"topic create orders -p {len(PARTITIONS)}")
        write_transactions(site)
        site.commit("billing", "orders", 2)
        expected = [site.records("orders", partition) for partition in PARTITIONS]
        same([len(records) for records in expected], [5, 4, 4])

        folder = site.folder(site.json("backup describe"), "orders")
        earlier = set(folder.rglob("*.batches"))
        site.ok("topic delete orders --yes")

        # A link to itself cannot be read, so the restore stalls halfway, at the objects of the deletion's own backup.
        hidden = {path: path.rename(path.with_suffix(".hidden")) for path in set(folder.rglob("*.batches")) - earlier}
        for path in hidden:
            path.symlink_to(path)

        restoring = pool.submit(site.ok, "topic restore orders --with-groups")
        eventually(lambda: "the restore of orders is stalled" in site.health())
        assert site.end("orders") > 0
        site.refuses("produce orders", "restor", "early\n")

        with site.bucket.outage():
            for choose in (site.controller, lambda: site.leader("orders")):
                victim = choose()
                site.kill(victim)
                site.lead_elsewhere("orders", 0, victim)
                site.start(victim)
                site.wait_until_healthy()
            assert not restoring.done(), restoring.result()

        for path, hidden_path in hidden.items():
            hidden_path.rename(path)
        site.kill(site.controller())
        restoring.result()

        same([site.records("orders", partition) for partition in PARTITIONS], expected)
        same(site.offsets("billing"), ["orders,0,2"])

        # The same transactional id must not commit the record that it left open.
        values = site.values("orders")
        site.open_transaction("orders", "writer").commit_transaction(TIMEOUT)
        eventually(lambda: sorted(site.values("orders")), sorted([*values, "writer"]))
