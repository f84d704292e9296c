"""Backups during transactional transfers, region splits and broker kills."""

import concurrent.futures
import contextlib
import dataclasses
import json
import os
import random
import threading
import time
from typing import Any

from support.directory_bucket import DirectoryBucket
from support.harness import wait_for
from support.loads import Load
from support.measuring import say
from support.redis_cluster import Connection

from transfers.link_cases.sites import FOUND_ERROR, TIMEOUT, eventually, same

from . import bank
from .sites import BucketSite, RestoredSite, selecting

BACKUPS = 20
ATTEMPTS_MAX = 40
KEYS_PER_WRITE = 5


@dataclasses.dataclass
class Sample:
    """A consistent backup, and the work that was acknowledged before it began."""

    backup: Any
    transfers: int
    booked: int
    keys: int


class KeyWriter:
    """Sets the Redis keys 0, 1, 2 and so on. The first `count` are acknowledged."""

    def __init__(self, site: BucketSite) -> None:
        self.site = site
        self.count = 0

    def run(self, stop: threading.Event) -> None:
        while not stop.wait(0.05):
            keys = range(self.count, self.count + KEYS_PER_WRITE)
            if not unanswered(self.site, {("SET", key, key): "OK" for key in keys}):
                self.count = keys.stop


def unanswered(site: BucketSite, expected: dict[tuple[object, ...], object]) -> list[tuple[object, ...]]:
    """Returns the Redis commands to which no broker gives the expected reply."""
    commands = list(expected)
    for port in site.redis:
        with contextlib.suppress(OSError), Connection(port) as connection:
            replies = connection.pipeline(commands)
            commands = [command for command, reply in zip(commands, replies, strict=True) if reply != expected[command]]
    return commands


def disturbed_backup(site: BucketSite, rng: random.Random, attempt: int) -> Any:
    """Takes a backup. Every second one races with a split, and every third one with a kill."""
    victim = None
    if attempt % 3 == 2:
        site.wait_until_healthy()
        victim = rng.choice([site.controller(), site.leader("balances"), site.leader("redis")])

    with concurrent.futures.ThreadPoolExecutor() as pool:
        if attempt % 2 == 1:
            pool.submit(site.run, f"table split redis --region {attempt // 4}")
        creation = pool.submit(site.run, "backup create -o json")

        if victim:
            concurrent.futures.wait([creation], timeout=rng.uniform(0.02, 0.2))
            site.kill(victim)
            creation.result()
            site.start(victim)

    done = creation.result()
    assert done.returncode in (0, FOUND_ERROR), done
    backup = json.loads(done.stdout)
    same(backup["consistent"], done.returncode == 0)
    same(bool(backup["inconsistencies"]), not backup["consistent"])
    return backup


def take_samples(site: BucketSite, rng: random.Random) -> list[Sample]:
    samples = []
    teller = bank.Teller(site)
    writer = KeyWriter(site)
    stop = threading.Event()

    with contextlib.ExitStack() as stack:
        load = stack.enter_context(Load(site, "transfers", 1, bank.random_transfers(rng, 1000), **teller.settings))
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor())
        stack.callback(stop.set)
        load.pace(50)
        workers = [pool.submit(teller.run_with_restarts, stop.is_set), pool.submit(writer.run, stop)]

        for attempt in range(ATTEMPTS_MAX):
            wait_for("a commit", lambda last=teller.position: teller.position > last or workers[0].done(), TIMEOUT)
            wait_for("new keys", lambda last=writer.count: writer.count > last or workers[1].done(), TIMEOUT)
            acknowledged = (len(load.acknowledged), teller.position, writer.count)

            backup = disturbed_backup(site, rng, attempt)
            if backup["consistent"]:
                samples.append(Sample(backup, *acknowledged))
            else:
                say(f"backup {backup['id']} is not consistent: {'; '.join(backup['inconsistencies'])}")

            if len(samples) == BACKUPS:
                break

    for worker in workers:
        worker.result()
    return samples


def check_restore(bucket: DirectoryBucket, sample: Sample, size: int, new_transfers: list[str]) -> int:
    """Restores a backup, and continues the transfers. Returns the number of abort markers that the restore wrote."""
    with RestoredSite(bucket, selecting(sample.backup), size) as site:
        same((site.report["left_out"], site.report["missing_slots"]), ([], []))
        assert site.end("transfers") >= sample.transfers
        assert bank.audit(site) >= sample.booked
        eventually(lambda: unanswered(site, {("GET", key): b"%d" % key for key in range(sample.keys)}), [])

        site.produce("transfers", *new_transfers)
        end = site.end("transfers")
        deadline = time.monotonic() + TIMEOUT
        teller = bank.Teller(site)
        teller.run(lambda: teller.position == end or time.monotonic() > deadline)
        eventually(lambda: bank.audit(site), end)

        return site.report["abort_markers"]


def twenty_backups() -> None:
    seed = int(os.environ.get("SEED", random.getrandbits(32)))
    say(f"SEED={seed}")
    rng = random.Random(seed)

    with BucketSite(3) as site:
        bank.create_topics(site)
        site.ok("table create redis --sharded --regions 2")
        samples = take_samples(site, rng)
        splits = len(site.json("table describe redis")["regions"]) - 2

    same(len(samples), BACKUPS)
    say(f"{BACKUPS} consistent backups span {samples[-1].booked} transfers, {samples[-1].keys} keys and {splits} splits")
    assert splits >= 5

    abort_markers = 0
    for number, sample in enumerate(samples, 1):
        size = 3 if number % 10 == 0 else 1
        abort_markers += check_restore(site.bucket, sample, size, bank.random_transfers(rng, 10))
    assert abort_markers > 0, "no backup had an open transaction"
