"""Mixes operators' mistakes into a workload of backups.

After a clean-up, if health is clean and a backup succeeds, a restore must give every record from before the backup, and
no deleted key. Once the operator has followed the advice, health must become clean.
"""

import json
import random

from support.object_stores import BUCKET, MinIO, Proxy
from transfers.backup_cases.sites import EAGER_COMPACTION, restore_into
from transfers.link_cases.sites import Site, eventually, same

BROKERS = (1, 2, 3)
TOPICS = {
    "plain": "",
    "tiered": "-c remote.storage.enable=true -c local.retention.ms=1 -c remote.copy.lag.ms=1",
    "keys": f"-c cleanup.policy=compact {EAGER_COMPACTION} -c delete.retention.ms=100",
}
# These warnings say nothing about backups.
HARMLESS = {"uneven_leaders", "few_voters", "disk_slow"}


class MistakenSite(Site):
    """A cluster whose brokers may have other flags than the intended ones."""

    def __init__(self, proxy: Proxy, size: int) -> None:
        super().__init__(size)
        self.intended: dict[str, object] = {**self.flags, **proxy.flags(), "backup-interval-ms": 0, "cleanup-interval-ms": 200}
        self.flags = self.intended
        self.mistaken: set[int] = set()

    def diagnosis(self) -> str:
        return self.health()

    def restart(self, broker: int, flags: dict[str, object], switches: tuple[str, ...] = ()) -> None:
        self.stop(broker)
        self.flags = flags
        self.switches = switches
        self.start(broker)
        self.wait_until_healthy()

        self.mistaken.discard(broker)
        if flags != self.intended or switches:
            self.mistaken.add(broker)

    def warnings(self) -> list[str]:
        health = json.loads(self.run("cluster health -o json").stdout)
        return health["problems"] + [warning["message"] for warning in health["warning_details"] if warning["code"] not in HARMLESS]


class Scenario:
    def __init__(self, seed: int, site: MistakenSite, proxy: Proxy) -> None:
        self.random = random.Random(seed)
        self.site = site
        self.proxy = proxy
        self.count = 0
        self.records: dict[str, list[str]] = {"plain": [], "tiered": []}
        self.first_tiered_offset = 0
        self.keys: dict[str, str] = {}

    def write(self) -> None:
        for topic, records in self.records.items():
            values = [f"{topic}-{self.count + number}-{'x' * 2000}" for number in range(self.random.randint(5, 40))]
            self.site.produce(topic, *values)
            records += values
            self.count += len(values)

        lines = []
        for key in self.random.sample("abcdefgh", 4):
            if key in self.keys:
                del self.keys[key]
                lines.append({"key": key, "value": None})
            else:
                self.keys[key] = str(self.count)
                lines.append({"key": key, "value": self.keys[key]})
        self.site.ok("produce keys --json", "".join(f"{json.dumps(line)}\n" for line in lines))

    def misconfigure(self, flags: dict[str, object], switches: tuple[str, ...] = ()) -> None:
        """Restarts one broker with these flags, and asks it to lead."""
        broker = self.random.choice(BROKERS)
        self.site.restart(broker, flags, switches)
        for topic in TOPICS:
            self.site.run(f"partition transfer {topic}/0 --to {broker}")

    def own_objects(self) -> list[str]:
        return self.proxy.store.objects(str(self.site.intended["bucket"]).removeprefix(f"s3://{BUCKET}/") + "/")

    def wrong_bucket(self) -> None:
        self.misconfigure(self.site.intended | {"bucket": f"s3://{BUCKET}/typo-{self.count}"})

    def missing_bucket(self) -> None:
        self.misconfigure({name: value for name, value in self.site.intended.items() if not name.startswith(("bucket", "backup"))})

    def missing_selection(self) -> None:
        self.misconfigure(self.site.intended, ("--backup-all-topics=false",))

    def new_bucket(self) -> None:
        self.site.intended = self.site.intended | {"bucket": f"s3://{BUCKET}/new-{self.count}"}
        for broker in BROKERS:
            self.site.restart(broker, self.site.intended)

    def emptied_bucket(self) -> None:
        for key in self.own_objects():
            self.proxy.store.delete(key)

    def lifecycle_rule(self) -> None:
        objects = [key for key in self.own_objects() if "/topics/" in key]
        for key in self.random.sample(objects, len(objects) // 3):
            self.proxy.store.delete(key)

    def slow_bucket(self) -> None:
        self.proxy.rate = 64 << 10

    def follow_advice(self) -> None:
        site = self.site
        self.proxy.rate = None
        for broker in sorted(site.mistaken):
            site.restart(broker, site.intended)

        if "marker" in site.run("bucket clean").stderr:
            site.run("bucket adopt --accept-loss")

        # Only the bucket had these records, so a mistake may really have lost them.
        cleaned = site.run("bucket clean -o json")
        if json.loads(cleaned.stdout or "{}").get("losses"):
            end = self.first_tiered_offset + len(self.records["tiered"])
            site.ok(f"topic delete-records tiered --before {end} --yes")
            self.first_tiered_offset = end
            self.records["tiered"] = []

        site.run("backup create")

    def is_promised(self) -> bool:
        """Returns whether every tool reports success."""
        site = self.site
        return site.run("bucket clean").returncode == 0 and site.run("backup create").returncode == 0 and not site.warnings()

    def check_restore(self) -> None:
        restored = Site()
        flags = self.proxy.flags()
        options = f"--download-all --bucket-endpoint {flags['bucket-endpoint']} --bucket-credentials {flags['bucket-credentials']}"
        restore_into(restored, str(self.site.intended["bucket"]), options)

        with restored:
            for topic, records in self.records.items():
                found = restored.ok(f"consume {topic} --until-end").split()
                same([value[:12] for value in found], [value[:12] for value in records])

            keys = {}
            for line in restored.ok(r"consume keys --until-end -f '%k=%s\n'").split():
                key, value = line.split("=")
                keys[key] = value
            same({key: value for key, value in keys.items() if value.isdigit()}, self.keys)

    def run(self) -> None:
        for topic, configs in TOPICS.items():
            self.site.ok(f"topic create {topic} -p 1 --replication 3 {configs}")
        self.write()
        eventually(self.is_promised)

        mistakes = [self.wrong_bucket, self.missing_bucket, self.missing_selection, self.new_bucket, self.emptied_bucket, self.lifecycle_rule, self.slow_bucket]
        self.random.shuffle(mistakes)

        for mistake in mistakes:
            mistake()
            self.write()

            is_promised = self.is_promised()
            print(f"        {mistake.__name__}: {'every tool reports success' if is_promised else 'reported'}")
            if is_promised:
                self.check_restore()

            self.follow_advice()
            eventually(self.is_promised)
            self.check_restore()


def run(seed: int) -> None:
    with MinIO() as store, Proxy(store) as proxy, MistakenSite(proxy, len(BROKERS)) as site:
        Scenario(seed, site, proxy).run()
