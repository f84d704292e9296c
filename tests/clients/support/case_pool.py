"""Runs cases that have their own clusters, several at a time."""

import concurrent.futures
import signal
import sys
import time
import traceback
from collections.abc import Callable

from support.harness import Cases

CASES_AT_ONCE = 3


def timed(case: Callable[[], None]) -> float:
    began = time.monotonic()
    case()
    return time.monotonic() - began


def run_cases(cases: list[Callable[[], None]], chosen: list[str]) -> None:
    """Runs the cases whose names contain a part in `chosen`, or all of them, and exits."""
    results = Cases(chosen=chosen)
    named = {f"{case.__module__.split('.')[-1]}.{case.__name__}": case for case in cases}
    for part in results.chosen:
        if not any(part in name for name in named):
            sys.exit(f"No case matches `{part}`. The cases are: {', '.join(named)}")

    # On an exit, the running cases finish and stop their brokers.
    for signum in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(signum, lambda *_: sys.exit(1))

    pool = concurrent.futures.ThreadPoolExecutor(CASES_AT_ONCE)
    runs = {pool.submit(timed, case): name for name, case in named.items() if any(part in name for part in results.chosen or [""])}
    try:
        for run in concurrent.futures.as_completed(runs):
            if error := run.exception():
                results.record(runs[run], "".join(traceback.format_exception(error)))
            else:
                results.record(runs[run], seconds=run.result())
    finally:
        pool.shutdown(cancel_futures=True)

    results.end()
