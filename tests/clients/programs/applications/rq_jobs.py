"""RQ, which keeps each job's results in a stream."""

import jobs
from redis import Redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from rq import Queue, Worker

connection = Redis.from_url(jobs.URL, retry=Retry(ConstantBackoff(0.5), 60))
queue = Queue(connection=connection)


def enqueue(job: str) -> None:
    enqueued = queue.enqueue(jobs.perform, job)
    if job.startswith("awaited"):
        assert enqueued.latest_result(timeout=jobs.RESULT_SECONDS).return_value == job.upper()


def producer() -> None:
    jobs.produce(enqueue)


def worker() -> None:
    Worker([queue], connection=connection).work(logging_level="WARNING")
