"""Operators' mistakes in a link's workload of plain and compacted topics, deletes and a consumer group.

The rule: if health is clean and the commands succeed, a promotion gives every selected record and revives no deleted key.
Each round makes one mistake, promotes the standby, checks the rule, and reverses the link for the next round. When a
promotion is refused, the operator follows its advice.
"""

import contextlib
import json
import random
import re
import time

from transfers.backup_cases.sites import BucketSite, RestoredSite, selecting
from transfers.link_cases.sites import COMPACTED, TIMEOUT, Link, Site, same

ROUNDS = 3
PLAIN_TOPICS = ("orders", "payments")
COMPACTED_TOPIC = "prices"
GROUP = "billing"
SELECTION = f"--topics '{'|'.join(PLAIN_TOPICS)}' --topics {COMPACTED_TOPIC} --groups {GROUP}"
KEYS = [f"key-{number}" for number in range(20)]
TOMBSTONE_RETENTION_MS = 3000


class Scenario:
    """Two clusters, the link between them, and the data that the primary has acknowledged."""

    def __init__(self, seed: int, stack: contextlib.ExitStack) -> None:
        self.random = random.Random(seed)
        self.stack = stack
        self.records: dict[str, list[str]] = {topic: [] for topic in PLAIN_TOPICS}
        self.keys: dict[str, str] = {}
        self.offsets: dict[str, int] = {}
        # The arguments of the ACLs that hide something from the link.
        self.denials: list[str] = []

        primary, standby = self.start(BucketSite()), self.start(BucketSite())
        primary.ok(f"topic create {' '.join(PLAIN_TOPICS)}")
        primary.ok(f"topic create {COMPACTED_TOPIC} {COMPACTED} -c delete.retention.ms={TOMBSTONE_RETENTION_MS}")
        self.link = Link(primary, standby, SELECTION)

    @property
    def primary(self) -> BucketSite:
        return self.link.source

    @property
    def standby(self) -> BucketSite:
        return self.link.target

    def start(self, site: BucketSite) -> BucketSite:
        return self.stack.enter_context(site.with_acls())

    def work(self, site: Site) -> None:
        """Appends records, changes and deletes keys, and moves the group."""
        for topic in PLAIN_TOPICS:
            self.append(site, topic, self.random.randint(5, 50))
            self.commit(site, topic, self.random.randrange(len(self.records[topic])))

        self.put(site, {key: self.value() for key in self.random.sample(KEYS, 12)})
        self.put(site, dict.fromkeys(self.random.sample(KEYS, 3)))

    def value(self) -> str:
        return f"{self.random.getrandbits(32):08x}"

    def append(self, site: Site, topic: str, count: int) -> None:
        values = [self.value() for _ in range(count)]
        site.produce(topic, *values)
        self.records[topic] += values

    def commit(self, site: Site, topic: str, offset: int) -> None:
        site.commit(GROUP, topic, offset)
        self.offsets[topic] = offset

    def put(self, site: Site, changes: dict[str, str | None]) -> None:
        site.put(COMPACTED_TOPIC, changes)
        self.keys = {key: value for key, value in (self.keys | changes).items() if value is not None}

    def promote(self, options: str = "") -> None:
        """Repeats the promotion until it succeeds, and follows the advice of each refusal."""
        deadline = time.monotonic() + TIMEOUT
        while (done := self.standby.run(f"link promote dr --wait 0 -o json {options}")).returncode != 0:
            assert time.monotonic() < deadline, f"the advice does not lead to a promotion: {done.stdout}{done.stderr}"

            blockers = json.loads(done.stdout)["blockers"] if done.stdout else []
            for blocker in blockers:
                self.follow(blocker)
            time.sleep(0.25)

    def follow(self, blocker: dict[str, str]) -> None:
        """Does what a blocker advises. The other blockers advise waiting."""
        advice = blocker["next_step"]
        if advice.startswith("Grant"):
            while self.denials:
                self.primary.ok(f"acl delete {self.denials.pop()}")
        elif re.search("raftline topic delete|Delete the (copy|local topic)", advice):
            self.standby.ok(f"topic delete {blocker['resource'].partition('/')[0]} --if-exists")

    def catch_up(self) -> None:
        """Waits until the standby has all records and the group's offsets."""
        self.promote("--dry-run")
        self.link.wait_for_offsets()

    def check(self, site: Site) -> None:
        site.wait_until_healthy()
        for topic, values in self.records.items():
            same(site.records(topic), [f"{offset}:{value}" for offset, value in enumerate(values)])

        same(site.live_keys(COMPACTED_TOPIC), self.keys)
        self.check_group(site, self.offsets)

    def check_group(self, site: Site, offsets: dict[str, int]) -> None:
        same(set(site.offsets(GROUP)), {f"{topic},0,{offset}" for topic, offset in offsets.items()})


def late_reversal(scenario: Scenario) -> None:
    """The old primary returns from a failover after the new one has removed the tombstones of some of its keys."""
    old, new = scenario.primary, scenario.standby
    known_keys = [key for key in KEYS if key in scenario.keys]
    old.kill(1)
    new.ok("link failover dr --yes")

    scenario.work(new)
    scenario.put(new, dict.fromkeys(scenario.random.sample(known_keys, len(known_keys) // 2)))
    scenario.put(new, {"last": scenario.value()})
    new.wait_until_purged(COMPACTED_TOPIC)

    old.start_all()
    old.wait_until_healthy()
    scenario.link = scenario.link.reverse()


def restored_standby(scenario: Scenario) -> None:
    """The standby is restored from a backup that may leave out the linked topics."""
    lost = scenario.standby
    lost.ok(f"backup configure --all-topics {scenario.random.choice(['true', 'false'])}")
    backup = lost.back_up()
    lost.kill(1)
    scenario.work(scenario.primary)

    restored = scenario.start(RestoredSite(lost.bucket, selecting(backup)))
    restored.ok("link resume dr")
    scenario.link = Link(scenario.primary, restored, None)


def hidden_topic(scenario: Scenario) -> None:
    """The operator deletes a copy to copy it again, but the link's user can no longer see the topic."""
    topic = scenario.random.choice([*PLAIN_TOPICS, COMPACTED_TOPIC])
    scenario.work(scenario.primary)

    scenario.denials.append(f"'*' all topic:{topic} --deny")
    scenario.primary.ok(f"acl create {scenario.denials[-1]}")
    scenario.standby.ok(f"topic delete {topic}")


def recreated_topic(scenario: Scenario) -> None:
    """A topic is recreated on the primary. While the standby keeps the old records, its group must keep its place."""
    topic = scenario.random.choice(PLAIN_TOPICS)
    old_offsets = dict(scenario.offsets)
    count = len(scenario.records[topic]) + 10

    scenario.primary.ok(f"topic delete {topic}")
    scenario.primary.ok(f"topic create {topic}")
    scenario.records[topic] = []
    scenario.append(scenario.primary, topic, count)
    scenario.commit(scenario.primary, topic, count - 1)

    scenario.link.wait_for_stop(topic, "topic_recreated", f"raftline topic delete {topic}")
    scenario.link.wait_for_offsets()
    scenario.check_group(scenario.standby, old_offsets)


def repeated_link(scenario: Scenario) -> None:
    """After a failover drill, the operator creates the link again without deleting its old topics."""
    scenario.standby.ok("link failover dr --yes")
    scenario.standby.ok("link delete dr")
    scenario.link = Link(scenario.primary, scenario.standby, SELECTION)
    scenario.work(scenario.primary)


MISTAKES = [late_reversal, restored_standby, hidden_topic, recreated_topic, repeated_link]


def run(seed: int) -> None:
    """Runs the rounds that the seed chooses. Raises AssertionError if the rule is violated."""
    with contextlib.ExitStack() as stack:
        scenario = Scenario(seed, stack)
        mistakes = scenario.random.sample(MISTAKES, ROUNDS)

        for mistake in mistakes:
            try:
                scenario.work(scenario.primary)
                scenario.catch_up()
                mistake(scenario)

                scenario.promote()
                scenario.check(scenario.standby)
                if mistake is not mistakes[-1]:
                    scenario.link = scenario.link.reverse()
            except AssertionError as error:
                error.add_note(f"seed {seed}: {mistake.__name__} in {[chosen.__name__ for chosen in mistakes]}")
                raise
