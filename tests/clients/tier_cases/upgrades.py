"""Clusters of the last release whose buckets have no marker. `just long tiered_storage` builds that release."""

from backup_cases.sites import RestoredSite
from directory_bucket import DirectoryBucket
from harness import TARGET
from link_cases.sites import BROKER, FOUND_ERROR, eventually, same

from .sites import COUNT, TOPIC, TieredSite, check_values


class UpgradedSite(TieredSite):
    """A cluster whose brokers run the old release until they are upgraded."""

    def __init__(self, bucket: DirectoryBucket, size: int) -> None:
        super().__init__({"bucket": str(bucket.path)}, size)
        self.binary = "broker"

    def launcher(self) -> list[object]:
        return [] if self.binary == BROKER else [TARGET / "releases/afb9fc2e/debug/raftline"]

    def upgrade(self, broker: int, bucket: DirectoryBucket) -> None:
        self.stop(broker)
        self.binary = BROKER
        self.flags["bucket"] = str(bucket.path)
        self.start(broker)
        self.wait_until_healthy()

    def warnings(self) -> str:
        return "\n".join(self.json("cluster health")["warnings"])


def kept_bucket() -> None:
    bucket = DirectoryBucket()

    with UpgradedSite(bucket, 3) as site:
        site.fill()
        first = site.json("backup create")

        for broker in (1, 2, 3):
            site.upgrade(broker, bucket)
            site.write(range(broker * COUNT, (broker + 1) * COUNT))
            site.wait_for_upload()
            site.ok("backup create")

        # The bucket is adopted before the upgrade is finalized, and stays so afterwards.
        for step in ("bucket clean", "cluster upgrade finalize", "bucket clean"):
            site.wait_for_trim()
            site.ok(step)
        site.restart_all()
        site.wait_until_healthy()

        site.ok("bucket verify")
        site.check(range(4 * COUNT))
        same(len(list(bucket.path.glob("*/*.marker"))), 1)
        assert "bucket" not in site.warnings(), site.warnings()

    for options, count in ((f"--backup {first['id']}", COUNT), ("", 4 * COUNT)):
        with RestoredSite(bucket, f"--source-cluster {first['cluster_id']} {options}") as restored:
            check_values(restored.values(TOPIC), range(count))


def wrong_buckets() -> None:
    """Neither an empty bucket nor that of most brokers is adopted."""
    bucket, empty = DirectoryBucket(), DirectoryBucket()

    with UpgradedSite(bucket, 3) as site:
        site.fill()
        for broker in (1, 2, 3):
            site.upgrade(broker, empty)
        site.ok("cluster upgrade finalize")
        eventually(lambda: "lacks objects" in site.warnings())

        for broker in (1, 2):
            site.upgrade(broker, bucket)
        eventually(lambda: "different buckets" in site.warnings())

        local_start = site.uploads()["local_start_offset"]
        site.write(range(COUNT, 2 * COUNT))
        site.wait_for_upload()
        same(site.json("bucket clean", FOUND_ERROR)["deleted_objects"], 0)
        same(site.uploads()["local_start_offset"], local_start)
        same([*bucket.path.glob("*/*.marker"), *empty.path.glob("*/*.marker")], [])

        site.upgrade(3, bucket)
        eventually(lambda: site.json("bucket clean")["reasons"], [])
        site.wait_for_trim()
        site.check(range(2 * COUNT))
