"""Records the history of programs/java/History.java while brokers fail, and checks it."""

import collections
import copy
import dataclasses
import random
import signal
import time

from support.harness import Cluster
from support.java_programs import running

TOPIC, PARTITIONS = "history", 4
LIVE_READERS = ("small", "follower")
FAULT_SECONDS = (1.5, 3.0)
COMMITS_BETWEEN_FAULTS = 10
COMMITS_MIN = 40


@dataclasses.dataclass
class Transaction:
    """A transaction as its producer saw it. The outcome is committed, aborted, fenced or unknown."""

    id: str
    number: int
    size: int
    has_offset: bool
    began: float
    ended: float = 0
    outcome: str = "unknown"

    def values(self):
        return [f"{self.id}/{self.number}/{at}" for at in range(self.size)]


class History:
    """The events of one run. A record is (partition, offset, value), and its value is ID/TRANSACTION/POSITION."""

    def __init__(self, lines, faults):
        self.faults = faults
        self.transactions, self.acknowledged, self.epochs, self.offsets = {}, {}, {}, []
        self.reads = collections.defaultdict(list)
        for line in lines:
            match line.split():
                case ["begin", name, number, size, has_offset, at]:
                    self.transactions[name, number] = Transaction(name, int(number), int(size), has_offset == "true", int(at) / 1000)
                case ["end", name, number, outcome, at]:
                    self.transactions[name, number].outcome = outcome
                    self.transactions[name, number].ended = int(at) / 1000
                case ["ack", value, partition, offset]:
                    self.acknowledged[value] = (int(partition), int(offset))
                case ["read", reader, partition, offset, _, value]:
                    self.reads[reader].append((int(partition), int(offset), value))
                case ["offset", name, after, offset]:
                    self.offsets.append((name, int(after), int(offset)))
                case ["epoch", name, epoch]:
                    self.epochs[name] = int(epoch)
        for records in self.reads.values():
            # The sort is stable, so each partition's records stay in the order of their arrival.
            records.sort(key=lambda record: record[0])

    def with_outcome(self, *outcomes):
        return [it for it in self.transactions.values() if it.outcome in outcomes]

    def anomalies(self):
        """Yields the kind and the subject of each violation."""
        final = self.reads["final"]
        seen = collections.Counter(value for _, _, value in final)
        sent = {value for it in self.transactions.values() for value in it.values()}
        yield from (("duplicated", value) for value, count in seen.items() if count > 1)
        yield from (("never sent", value) for value in seen if value not in sent)
        for it in self.transactions.values():
            visible = sum(value in seen for value in it.values())
            if 0 < visible < it.size:
                yield "torn", it
            if it.outcome == "committed" and visible < it.size:
                yield "lost", it
            if it.outcome in ("aborted", "fenced") and visible:
                yield "aborted but read", it
        latest = {}
        for partition, offset, value in final:
            name, *position = value.split("/")
            position = [int(part) for part in position]
            if position < latest.get((partition, name), []):
                yield "reordered", value
            latest[partition, name] = position
            if self.acknowledged.get(value) != (partition, offset):
                yield "not at its acknowledged offset", value
        for reader in LIVE_READERS:
            if self.reads[reader] != final:
                yield "live read differs", (reader, sorted(set(self.reads[reader]) ^ set(final))[:5])
        with_offsets = [it for it in self.transactions.values() if it.has_offset and it.values()[0] in seen]
        for name, after, offset in self.offsets:
            expected = max((it.number for it in with_offsets if it.id == name and it.number <= after), default=0)
            if offset != expected:
                yield "wrong group offset", f"{name} after transaction {after}: {offset} instead of {expected}"

    def interrupted(self):
        """Returns, for each fault, the number of transactions that were running when it began."""
        return [sum(it.began <= at <= it.ended for it in self.transactions.values()) for _, at in self.faults]

    def summary(self):
        seen = {value for _, _, value in self.reads["final"]}
        outcomes = collections.Counter(it.outcome for it in self.transactions.values())
        took_effect = sum(it.values()[0] in seen for it in self.with_outcome("unknown"))
        faults = ", ".join(f"{name} ({count})" for (name, _), count in zip(self.faults, self.interrupted(), strict=True))
        return (
            f"        {outcomes['committed']} committed, {outcomes['aborted']} aborted, {outcomes['fenced']} fenced, "
            f"{outcomes['unknown']} unknown ({took_effect} of them committed); {len(seen)} records read, "
            f"{len(self.reads['uncommitted']) - len(seen)} hidden, {len(self.offsets)} group offsets\n"
            f"        {len(self.faults)} faults (running transactions): {faults}"
        )

    def check(self):
        anomalies = [f"{kind}: {subject}" for kind, subject in self.anomalies()]
        assert not anomalies, "\n".join([f"{len(anomalies)} anomalies", *anomalies[:20]])
        assert len(self.with_outcome("committed")) >= COMMITS_MIN, "too few transactions committed"
        assert len(self.reads["uncommitted"]) > len(self.reads["final"]), "no aborted record reached the log"
        assert any(self.interrupted()), "no fault interrupted a transaction"
        self.check_mutants()

    def check_mutants(self):
        """Corrupts copies of this valid history, and checks that each corruption is reported."""
        key = next(key for key, it in self.transactions.items() if it.outcome == "committed" and it.has_offset)
        values, final = self.transactions[key].values(), self.reads["final"]
        mutants = [
            ("lost", "committed", [record for record in final if record[2] not in values]),
            ("torn", "unknown", [record for record in final if record[2] != values[0]]),
            ("aborted but read", "aborted", final),
            ("duplicated", "committed", final + final[-1:]),
            ("reordered", "committed", final[::-1]),
            ("live read differs", "committed", final[1:]),
            ("wrong group offset", "committed", []),
        ]
        for kind, outcome, records in mutants:
            mutant = copy.copy(self)
            mutant.transactions = {**self.transactions, key: dataclasses.replace(self.transactions[key], outcome=outcome)}
            mutant.reads = {**self.reads, "final": records}
            assert any(found == kind for found, _ in mutant.anomalies()), f"the checker missed a mutant: {kind}"


def kill(cluster, broker):
    """Starts a fault and returns the function that ends it, as do `pause`, `isolate` and `mute`."""
    cluster.kill(broker)
    return lambda: cluster.start(broker)


def pause(cluster, broker):
    cluster.processes[broker].send_signal(signal.SIGSTOP)
    return lambda: cluster.processes[broker].send_signal(signal.SIGCONT)


def isolate(cluster, broker):
    cluster.links.isolate(broker)
    return cluster.links.mend


def mute(cluster, broker):
    """Cuts only the traffic from a broker to the other brokers."""
    cluster.links.cut(*((broker, other) for other in cluster.processes if other != broker))
    return cluster.links.mend


def checked_history(class_path, seed, faults):
    """Runs the clients on a new cluster, with the faults in a random order. Checks the history and returns it."""
    chance, injected = random.Random(seed), []
    # Leaders return quickly to a recovered broker, so that the next fault finds some on every broker.
    cluster = Cluster(links=True, **{"rack": "rack-{broker}", "preferred-leader-after-ms": 1000})
    with running(cluster, class_path) as start:
        cluster.create(TOPIC, PARTITIONS)
        clients = start("History", cluster.bootstrap, TOPIC, PARTITIONS, seed)

        def commits():
            return clients.output.read_text().count(" committed ")

        def wait_for_commits():
            goal = commits() + COMMITS_BETWEEN_FAULTS
            clients.wait_for("transactions commit", lambda: commits() >= goal)

        for fault in chance.sample(faults, len(faults)):
            wait_for_commits()
            broker = chance.choice(sorted(cluster.processes))
            injected.append((f"{fault.__name__} {broker}", time.time()))
            repair = fault(cluster, broker)
            time.sleep(chance.uniform(*FAULT_SECONDS))
            repair()
        wait_for_commits()
        cluster.wait_until_ready()
        history = History(clients.finish().splitlines(), injected)
        print(history.summary(), flush=True)
        history.check()
        return history
