"""Runs the programs in programs/applications/ and programs/go/redis/rueidis, which use Redis libraries as their manuals describe.

A program gets the variables PORT and NAME, and appends lines of the form `EVENT NAME VALUE` to the file `events`.
A producer reads job names from its input, pauses for PAUSE seconds after each, and reports `enqueued` or `refused`. A worker
reports `done`. Two kinds of job are special:

- `awaited-N` uses the library's results or its scheduler.
- `stuck-N` reports `stuck` and never ends, if the file `trap` exists. It deletes that file, so a second attempt succeeds.
"""

import itertools
import os
import pathlib
from collections.abc import Sequence
from typing import NamedTuple

from support.application_runs import (
    PATIENCE_SECONDS,
    Processes,
    cached,
    node_modules,
    python_with,
)
from support.harness import ROOT, checked, needs_program
from support.java import fetched_class_path, needs_java
from support.java_programs import JAVA, LOGGING
from support.redis_cluster import build

SOURCES = ROOT / "tests/clients/programs/applications"
PYTHON_PACKAGES = ["celery[redis]==5.7.0", "rq==3.1.0", "dramatiq==2.2.1", "redis==8.2.1"]
NODE_PACKAGES = [
    "ioredis@6.2.0",
    "bullmq@6.9.14",
    "rate-limiter-flexible@11.10.0",
    "socket.io@4.8.4",
    "socket.io-client@4.8.4",
    "@socket.io/redis-adapter@8.3.0",
]
JAVA_ARTIFACTS = {
    "LockHolder": ["org.redisson:redisson:4.9.0"],
    "SessionStore": [
        "org.springframework.session:spring-session-data-redis:4.2.0",
        "org.springframework:spring-web:7.1.1",
        "io.lettuce:lettuce-core:7.9.0.RELEASE",
        "jakarta.servlet:jakarta.servlet-api:6.1.0",
    ],
}


class Commands(NamedTuple):
    worker: Sequence[object]
    producer: Sequence[object] = ()


def python(module: str) -> Commands:
    interpreter = ["env", f"PYTHONPATH={SOURCES}", "PYTHONDONTWRITEBYTECODE=1", python_with("python", PYTHON_PACKAGES)]

    return Commands(*([*interpreter, "-c", f"import {module}; {module}.{role}()"] for role in Commands._fields))


def node(file: str) -> Commands:
    command = ["env", f"NODE_PATH={node_modules(NODE_PACKAGES)}", "node", SOURCES / file]

    return Commands([*command, "worker"], [*command, "producer"])


def ruby(file: str) -> Commands:
    needs_program("sidekiq", "ruby-sidekiq")

    return Commands(["sidekiq", "--concurrency", 1, "--require", SOURCES / file], ["ruby", SOURCES / file])


def java(name: str) -> Commands:
    needs_java()
    artifacts = JAVA_ARTIFACTS[name]
    directory = cached(f"java-{name}", artifacts, lambda directory: fetched_class_path(directory, *artifacts))
    class_path = f"{(directory / 'class-path').read_text().strip()}:{directory}"
    checked(f"compile {name}", ["javac", "-proc:none", "-cp", class_path, "-d", directory, SOURCES / f"{name}.java"])

    command = [*JAVA, *LOGGING, "-cp", class_path, name]
    return Commands(command, command)


def rueidis(mode: str) -> Commands:
    return Commands([build("rueidis"), mode])


class Event(NamedTuple):
    kind: str
    process: str
    value: str


class Application(Processes):
    """The producers and workers of one application."""

    def __init__(self, commands: Commands, directory: pathlib.Path, port: int, pause: float, patience: float = PATIENCE_SECONDS) -> None:
        super().__init__(directory, patience)
        self.commands = commands
        self.variables = {"PORT": str(port), "PAUSE": str(pause)}
        self.process_numbers = itertools.count(1)
        self.job_numbers = itertools.count(1)
        (directory / "events").touch()

    def start(self, role: str, count: int = 1) -> None:
        for number in itertools.islice(self.process_numbers, count):
            name = f"{role}-{number}"
            self.spawn(name, getattr(self.commands, role), env=os.environ | self.variables | {"NAME": name})

    def names(self, role: str) -> list[str]:
        return [name for name in self.running if name.startswith(role)]

    def events(self, *kinds: str) -> list[Event]:
        complete_lines = (self.directory / "events").read_text().split("\n")[:-1]

        return [Event(*line.split()) for line in complete_lines if line.startswith(kinds)]

    def values(self, *kinds: str) -> set[str]:
        return {event.value for event in self.events(*kinds)}

    def submit(self, count: int, kind: str = "job") -> set[str]:
        """Divides new jobs among the producers, without waiting for them."""
        jobs = [f"{kind}-{number}" for number in itertools.islice(self.job_numbers, count)]
        for job, name in zip(jobs, itertools.cycle(self.names("producer"))):
            print(job, file=self.running[name].stdin, flush=True)

        return set(jobs)

    def acknowledged(self, jobs: set[str]) -> set[str]:
        """Waits for the outcome of each enqueue, and returns the jobs that were accepted."""
        self.wait_for("the producers have sent all jobs", lambda: jobs <= self.values("enqueued", "refused"))

        return jobs & self.values("enqueued")

    def complete(self, count: int, kind: str = "job") -> set[str]:
        """Submits jobs that must all be accepted and run."""
        jobs = self.submit(count, kind)
        refused = jobs - self.acknowledged(jobs)
        assert not refused, f"{len(refused)} of {count} jobs were refused"

        # RQ forks a process for each job, which is slow on a busy machine. Only a stall is a failure.
        while waiting := jobs - self.values("done"):
            self.wait_for(f"one of the last {len(waiting)} jobs is done", lambda: waiting & self.values("done"))

        return jobs

    def wait_for_workers(self) -> set[str]:
        """Submits jobs until every worker has run one of them, and returns the accepted jobs."""
        jobs: set[str] = set()

        def all_have_worked() -> bool:
            jobs.update(self.acknowledged(self.submit(3)))
            return {event.process for event in self.events("done") if event.value in jobs} >= set(self.names("worker"))

        self.wait_for("every worker runs a new job", all_have_worked)
        return jobs
