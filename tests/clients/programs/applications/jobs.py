"""The job and the producer's loop that the Python applications share. redis_programs.py describes the events."""

import os
import pathlib
import sys
import threading
import time
import traceback
from collections.abc import Callable

NAME = os.environ["NAME"]
URL = f"redis://127.0.0.1:{os.environ['PORT']}"
RESULT_SECONDS = 30


def report(event: str, value: str) -> None:
    with open("events", "a") as events:
        events.write(f"{event} {NAME} {value}\n")


def perform(job: str) -> str:
    trap = pathlib.Path("trap")
    if job.startswith("stuck") and trap.exists():
        trap.unlink()
        report("stuck", job)
        threading.Event().wait()

    report("done", job)
    return job.upper()


def produce(enqueue: Callable[[str], None]) -> None:
    for job in map(str.strip, sys.stdin):
        try:
            enqueue(job)
        except Exception:  # noqa: BLE001 - the test decides whether a refusal is allowed
            traceback.print_exc()
            report("refused", job)
        else:
            report("enqueued", job)

        time.sleep(float(os.environ["PAUSE"]))
