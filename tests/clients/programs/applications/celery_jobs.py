"""Celery, with its queue in database 1 and its results in database 2."""

import jobs
from celery import Celery

app = Celery("jobs", broker=f"{jobs.URL}/1", backend=f"{jobs.URL}/2")
app.conf.task_acks_late = True
# A worker that starts requeues the unacknowledged jobs that are older than this.
app.conf.broker_transport_options = {"visibility_timeout": 1}
perform = app.task(jobs.perform)


def enqueue(job: str) -> None:
    result = perform.delay(job)
    if job.startswith("awaited"):
        assert result.get(timeout=jobs.RESULT_SECONDS) == job.upper()


def producer() -> None:
    jobs.produce(enqueue)


def worker() -> None:
    app.worker_main(["worker", "--concurrency=1", f"--hostname={jobs.NAME}@localhost"])
