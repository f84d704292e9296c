"""Clusters that have a bucket, and clusters that are restored from one."""

import json
import pathlib
import subprocess
from typing import Any

from support.directory_bucket import DirectoryBucket
from support.harness import CLI, Cluster, plain_environment

from transfers.link_cases.sites import Site

EAGER_COMPACTION = "-c min.compaction.lag.ms=0 -c max.compaction.lag.ms=100"


class BucketSite(Site):
    """A cluster that takes backups only on request. In the name of a flag, `_` stands for `-`."""

    def __init__(self, size: int = 1, bucket: DirectoryBucket | None = None, **flags: object) -> None:
        super().__init__(size)
        self.bucket = bucket or DirectoryBucket()
        self.flags |= {"bucket": self.bucket.path, "backup-interval-ms": 0, "cleanup-interval-ms": 200}
        self.flags |= {name.replace("_", "-"): value for name, value in flags.items()}

    def diagnosis(self) -> str:
        return self.health()

    def back_up(self) -> Any:
        """Takes a backup, which must be consistent."""
        return self.json("backup create")

    def values(self, topic: str) -> list[str]:
        return self.ok(f"consume {topic} --until-end --isolation read-committed").split()

    def folder(self, backup: Any, topic: str) -> pathlib.Path:
        """Returns the folder of a topic that the backup has."""
        topic_id = next(found["id"] for found in backup["topics"] if found["name"] == topic)
        return self.bucket.path / backup["cluster_id"] / "topics" / topic_id


class RestoredSite(BucketSite):
    """A new cluster from the backup that `options` select. It uses the same bucket."""

    def __init__(self, bucket: DirectoryBucket, options: str, size: int = 1) -> None:
        super().__init__(size, bucket)
        self.report = restore_into(self, bucket.path, options)


def selecting(backup: Any) -> str:
    return f"--source-cluster {backup['cluster_id']} --backup {backup['id']}"


def restore_command(url: pathlib.Path | str, options: str) -> list[Any]:
    return [CLI, "cluster", "restore", "--from-bucket", url, *options.split()]


def restore(url: pathlib.Path | str, options: str) -> str:
    done = subprocess.run(restore_command(url, options), env=plain_environment(), capture_output=True, text=True, timeout=180, check=False)
    assert done.returncode == 0, done
    return done.stdout


def restore_into(cluster: Cluster, url: pathlib.Path | str, options: str) -> Any:
    """Creates the data directories of a cluster that has not started yet, and returns the restore's report."""
    brokers = range(1, cluster.size + 1)
    report = restore(url, f"{options} --nodes {','.join(map(str, brokers))} --to {cluster.directory} -o json")

    for broker in brokers:
        (cluster.directory / f"node-{broker}").rename(cluster.data_dir(broker))
    return json.loads(report)


def objects(folder: pathlib.Path) -> set[pathlib.Path]:
    return {path for path in folder.rglob("*") if path.is_file()}
