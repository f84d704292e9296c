"""Dramatiq, whose queue is one Lua script with undeclared keys."""

import threading

import dramatiq
import jobs
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

# One command in five requeues the jobs of workers that have been silent for 3 s.
broker = RedisBroker(url=jobs.URL, heartbeat_timeout=3000, maintenance_chance=200_000)
broker.add_middleware(Results(backend=RedisBackend(url=jobs.URL)))
dramatiq.set_broker(broker)
perform = dramatiq.actor(jobs.perform, store_results=True)


def enqueue(job: str) -> None:
    message = perform.send(job)
    if job.startswith("awaited"):
        assert message.get_result(block=True, timeout=jobs.RESULT_SECONDS * 1000) == job.upper()


def producer() -> None:
    jobs.produce(enqueue)


def worker() -> None:
    broker.emit_after("process_boot")
    dramatiq.Worker(broker, worker_threads=1, worker_timeout=100).start()
    threading.Event().wait()
