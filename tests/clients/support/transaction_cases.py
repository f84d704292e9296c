"""Smoke tests of transactions that any client can run: commit, abort, offsets and fencing."""

import contextlib
import json
import re
import subprocess

from support.harness import wait_for


class TransactionCases:
    """The tests for one client.

    `producer(transactional_id)` returns a producer with the methods `begin()`, `send(topic, value)`,
    `send_offset(group, topic, offset)`, `commit()`, `abort()` and `close()`. Each method waits for its result.
    `read(topic, count, committed=...)` returns a topic's first values. Values are strings, and topics have one partition.
    `fenced` is a pattern for the error that a fenced producer raises.
    """

    def __init__(self, cluster, name, producer, read, fenced):
        self.cluster = cluster
        self.name = name
        self.new_producer = producer
        self.read = read
        self.fenced = fenced

    def run_all(self, cases, expected=None, expected_when_fenced=None):
        """Runs the tests. The patterns match the warnings that the client may log."""
        prefix = f"{self.name}: transactions:"
        cases.run(f"{prefix} a commit is visible in two topics", self.commit, expected=expected)
        cases.run(f"{prefix} read_committed skips an abort", self.abort, expected=expected)
        cases.run(f"{prefix} offsets follow the outcome", self.offsets, expected=expected)
        cases.run(f"{prefix} a new producer fences the old one", self.fencing, expected=expected_when_fenced or expected)

    def commit(self):
        first, second = self.topic("commit-1"), self.topic("commit-2")
        with self.producer(first) as producer:
            producer.begin()
            producer.send(first, "a")
            producer.send(second, "b")
            producer.send(first, "c")
            producer.commit()
        self.expect(first, ["a", "c"], committed=True)
        self.expect(second, ["b"], committed=True)

    def abort(self):
        topic = self.topic("abort")
        with self.producer(topic) as producer:
            for value, end in (("before", producer.commit), ("aborted", producer.abort), ("after", producer.commit)):
                producer.begin()
                producer.send(topic, value)
                end()
        self.expect(topic, ["before", "after"], committed=True)
        self.expect(topic, ["before", "aborted", "after"], committed=False)

    def offsets(self):
        topic = group = self.topic("offsets")

        def group_offset():
            coordinator = wait_for("a group coordinator", lambda: self.cluster.coordinator(group))
            return wait_for("the group's offsets", lambda: self.cluster.committed(coordinator, group, topic, [0]))[0]

        with self.producer(topic) as producer:
            producer.begin()
            producer.send(topic, "committed")
            producer.send_offset(group, topic, 1)
            assert group_offset() == -1, "the offset of an open transaction is visible"
            producer.commit()
            wait_for("the committed offset", lambda: group_offset() == 1)

            producer.begin()
            producer.send(topic, "aborted")
            producer.send_offset(group, topic, 2)
            producer.abort()
            # The next transaction cannot write until the abort has reached the group.
            producer.begin()
            producer.send(topic, "next")
            producer.commit()
            assert group_offset() == 1, "the offset of an aborted transaction is visible"

    def fencing(self):
        topic = self.topic("fencing")
        with self.producer(topic) as old:
            old.begin()
            old.send(topic, "old")
            with self.producer(topic) as new:
                new.begin()
                new.send(topic, "new")
                try:
                    old.commit()
                except Exception as error:
                    if not re.search(self.fenced, repr(error)):
                        raise
                else:
                    raise AssertionError("the fenced producer committed")
                new.commit()
        self.expect(topic, ["new"], committed=True)
        self.expect(topic, ["old", "new"], committed=False)

    def topic(self, purpose):
        topic = f"{self.name}-transactions-{purpose}"
        self.cluster.create(topic)
        return topic

    def producer(self, transactional_id):
        return contextlib.closing(self.new_producer(transactional_id))

    def expect(self, topic, values, committed):
        found = self.read(topic, len(values), committed=committed)
        assert found == values, f"{topic} has {found}, expected {values}"


class DrivenProducer:
    """A transactional producer in the program of a `driven.Client`.

    The program's command `transact` reads one step per line, as JSON. It answers each with `{}` or `{"error": why}`.
    """

    def __init__(self, client, transactional_id):
        command = client.command("transact", transactional=transactional_id)
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def begin(self):
        self.step("begin")

    def send(self, topic, value):
        self.step("send", topic=topic, value=value)

    def send_offset(self, group, topic, offset):
        self.step("send_offset", group=group, topic=topic, offset=offset)

    def commit(self):
        self.step("commit")

    def abort(self):
        self.step("abort")

    def close(self):
        self.process.kill()
        self.process.communicate()

    def step(self, what, **arguments):
        print(json.dumps({"what": what, **arguments}), file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        assert line, f"{what}: the program exited with status {self.process.wait()}"
        if error := json.loads(line).get("error"):
            raise RuntimeError(f"{what}: {error}")


def driven_transaction_cases(client, fenced):
    """Returns the tests for a `driven.Client`."""

    def read(topic, count, committed):
        return [value.decode() for _, _, value, _ in client.consume(topic, count, committed=committed)]

    return TransactionCases(client.cluster, client.name, lambda name: DrivenProducer(client, name), read, fenced)
