"""Measures one row: an operation on Raftline, and the same operation on a control."""

import statistics
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

# Runs once, and returns the seconds that its caller waited for the server.
type Operation = Callable[[], float]
# Returns the CPU time so far of the processes that a row measures.
type CpuClock = Callable[[], float]

IDLE_SECONDS = 0.2


@dataclass(frozen=True)
class Contender:
    operation: Operation
    cpu_seconds: CpuClock


@dataclass(frozen=True)
class Row:
    name: str
    # Prepares Raftline's contender, and then the control's if there is one.
    prepare: Callable[[], list[Contender]]
    # The highest ratio of CPU times that meets the target.
    ratio_max: float | None = None


@dataclass(frozen=True, order=True)
class Cost:
    """The figures of one operation."""

    cpu_seconds: float
    latency_seconds: float


@dataclass(frozen=True)
class Schedule:
    rounds: int
    round_seconds: float
    warm_up_seconds: float


def cpu_clock(processes: Iterable[Any]) -> CpuClock:
    # Linux derives the id of a process's CPU clock from its process id.
    clocks = [~process.pid << 3 | 2 for process in processes]
    return lambda: sum(map(time.clock_gettime, clocks))


def measure(contenders: list[Contender], schedule: Schedule) -> list[Cost]:
    """Lets the contenders take turns. Returns Raftline's median round, and the control's cheapest."""
    for control in contenders[1:]:
        repeat(control.operation, schedule.warm_up_seconds)

    rounds = [[measure_round(contender, schedule.round_seconds) for contender in contenders] for _ in range(schedule.rounds)]
    own, *controls = (sorted(costs) for costs in zip(*rounds, strict=True))
    return [own[len(own) // 2], *(costs[0] for costs in controls)]


def measure_round(contender: Contender, seconds: float) -> Cost:
    """Subtracts the CPU time that the processes use while idle, at most half of the total."""
    idle_from = contender.cpu_seconds()
    time.sleep(IDLE_SECONDS)
    busy_from, began = contender.cpu_seconds(), time.monotonic()
    idle_cores = (busy_from - idle_from) / IDLE_SECONDS

    latencies = repeat(contender.operation, seconds)
    used = contender.cpu_seconds() - busy_from
    idle = min(idle_cores * (time.monotonic() - began), used / 2)
    return Cost((used - idle) / len(latencies), statistics.median(latencies))


def repeat(operation: Operation, seconds: float) -> list[float]:
    end = time.monotonic() + seconds
    latencies = [operation()]
    while time.monotonic() < end:
        latencies.append(operation())
    return latencies


def timed(action: Callable[[], object]) -> Operation:
    def operation() -> float:
        began = time.perf_counter()
        action()
        return time.perf_counter() - began

    return operation
