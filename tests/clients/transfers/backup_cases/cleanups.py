"""The expiry of backups, and the deletion of unused objects."""

import time

from transfers.link_cases.sites import eventually, same

from .sites import BucketSite, RestoredSite, objects, selecting

RETENTION_MS = 25_000


def expiry() -> None:
    with BucketSite(backup_retention_ms=RETENTION_MS) as site:
        site.ok("topic create orders deleted")
        site.produce("orders", "expired")
        site.produce("deleted", "secret")
        first = site.back_up()
        deleted = objects(site.folder(first, "deleted"))
        unused = deleted | objects(site.folder(first, "orders"))

        site.produce("orders", "shared")
        site.ok("topic delete deleted --yes")
        same(site.json("bucket clean")["expired_backups"], 0)
        assert deleted and unused <= objects(site.bucket.path)

        site.ok("topic delete-records orders --before 1 --yes")
        last_ms = site.json("backup describe")["time_ms"]
        eventually(lambda: time.time() * 1000 > last_ms + RETENTION_MS)

        # Each backup has one record, which the topic then deletes. There are more backups than a floor has manifests.
        kept = {}
        value = "shared"
        for offset in range(1, 7):
            kept[f"{offset}:{value}"] = site.back_up()
            value = f"after-{offset}"
            site.produce("orders", value)
            site.ok(f"topic delete-records orders --before {offset + 1} --yes")

        same(site.json("bucket clean")["expired_backups"], 2)
        same([backup["id"] for backup in site.json("backup list")], [backup["id"] for backup in kept.values()])
        same(objects(site.folder(first, "deleted")), set())
        same(unused & objects(site.bucket.path), set())
        site.refuses("topic restore deleted", "no backup has")
        site.ok("bucket verify")

    for record, backup in kept.items():
        with RestoredSite(site.bucket, selecting(backup)) as new:
            same(new.records("orders"), [record])


def failing_cleanup() -> None:
    with BucketSite(bucket_cleanup_interval_ms=1000) as site:
        backup = site.back_up()
        folder = site.bucket.path / backup["cluster_id"] / "backups"
        (description,) = folder.glob(f"{backup['id']}_*")
        intact = description.read_bytes()

        description.write_bytes(intact[:-1] + bytes([intact[-1] ^ 1]))
        eventually(lambda: "clean-up" in site.health())

        description.write_bytes(intact)
        eventually(lambda: "clean-up" in site.health(), False)
