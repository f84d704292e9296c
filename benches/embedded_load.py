"""Rounds of a load that is generated inside the servers, on each group's leader. benches/library and benches/ranges use them."""

import argparse
import collections
import contextlib
import dataclasses
import pathlib
import statistics
import time
from typing import Any

from support.harness import checked, wait_for  # type: ignore[import-not-found]
from support.java import fetched_class_path  # type: ignore[import-not-found]
from support.measuring import Process, say  # type: ignore[import-not-found]

IN_FLIGHT = 256
ROUNDS = 3
LEVEL_GAIN_MAX = 1.05
LEVEL_COMPILER_SHARE_MAX = 0.1


@dataclasses.dataclass
class Round:
    per_cpu_second: float
    per_second: float
    compiler_share: float
    # Only a load of one operation at a time is timed.
    latency_ms: float | None


class Servers:
    """The processes of one system, which answer `lead`, `start` and `stop`, and the number of operations sent to them."""

    def __init__(self, nodes: Any, groups: int) -> None:
        self.nodes = nodes
        self.groups = groups
        self.completed: collections.Counter[str] = collections.Counter()
        self.failed: collections.Counter[str] = collections.Counter()

        nodes.start_all()
        self.servers = [Process(server.pid) for server in nodes.processes.values()]
        self.compilers = [thread for server in self.servers for thread in compiler_threads(server.pid)]

    def call_all(self, line: str) -> dict[int, int]:
        return dict(self.nodes.call_each(dict.fromkeys(self.nodes.processes, line), 600))

    def leaders(self) -> list[int]:
        """Waits until all groups have leaders, and returns one node id for each group."""

        def complete_list() -> list[int]:
            leaders = list(collections.Counter(self.call_all("lead")).elements())
            return leaders if len(leaders) == self.groups else []

        return list(wait_for("a leader of every group", complete_list, 300))

    def run(self, operation: str, in_flight: int, seconds: float) -> Round | None:
        """Runs one round. Returns None if an operation failed, as SOFAJRaft's do when a leader changes."""
        leaders = self.leaders()
        shares = collections.Counter(leaders[int((slot + 0.5) * self.groups / in_flight)] for slot in range(in_flight))

        cpu_before = cpu_time(self.servers)
        compiler_before = cpu_time(self.compilers)
        began = time.monotonic()
        self.nodes.call_each({node: f"start {operation} {share}" for node, share in shares.items()})
        time.sleep(seconds)
        reports = list(self.nodes.call_each(dict.fromkeys(shares, "stop")).values())
        elapsed = time.monotonic() - began
        compiler_seconds = cpu_time(self.compilers) - compiler_before
        cpu_seconds = cpu_time(self.servers) - cpu_before

        completed = sum(report["operations"] for report in reports)
        failed = sum(report.get("failures", 0) for report in reports)
        self.completed[operation] += completed
        self.failed[operation] += failed
        if failed:
            say(f"  discarded a round in which {failed} operations failed")
            return None

        latency_ms = reports[0]["median_ns"] / 1e6 if in_flight == 1 else None
        return Round(completed / (cpu_seconds - compiler_seconds), completed / elapsed, compiler_seconds / cpu_seconds, latency_ms)

    def run_until_level(self, operation: str, in_flight: int, options: argparse.Namespace) -> list[Round]:
        """Returns the last rounds, once they are no longer clearly more efficient than the rounds before them."""
        rounds = []
        for _ in range(options.rounds_max):
            if figures := self.run(operation, in_flight, options.seconds):
                rounds.append(figures)

            # A JVM that is busy compiling has steady figures too.
            if len(rounds) < 2 * ROUNDS or median(rounds[-ROUNDS:], "compiler_share") > LEVEL_COMPILER_SHARE_MAX:
                continue

            earlier = median(rounds[-2 * ROUNDS : -ROUNDS], "per_cpu_second")
            if median(rounds[-ROUNDS:], "per_cpu_second") <= earlier * LEVEL_GAIN_MAX:
                return rounds[-ROUNDS:]

        raise AssertionError(f"the figures did not level off: raise --rounds-max. The last rounds: {rounds[-ROUNDS:]}")


def compiler_threads(pid: int) -> list[Any]:
    """Returns the threads of a JVM's JIT compilers."""
    threads = []
    for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (task / "comm").read_text().startswith(("C1 Compiler", "C2 Compiler")):
                threads.append(Process(task.relative_to("/proc")))
    return threads


def cpu_time(processes: list[Any]) -> float:
    return float(sum(sum(process.cpu_seconds()) for process in processes))


def median(rounds: list[Round], figure: str) -> float:
    return float(statistics.median(getattr(figures, figure) for figures in rounds))


def describe(rounds: list[Round]) -> str:
    each = ", ".join(f"{figures.per_cpu_second:,.0f}" for figures in rounds)
    line = f"{median(rounds, 'per_cpu_second'):,.0f} per server CPU-second ({each}), {median(rounds, 'per_second'):,.0f} per second"
    return line if rounds[0].latency_ms is None else f"{line}, median latency {median(rounds, 'latency_ms'):.3f} ms"


def build_java(folder: pathlib.Path, artifact: str, name: str) -> list[str]:
    """Compiles the class `name` of benches/ into `folder`, and returns the command that runs it."""
    class_path = fetched_class_path(folder, artifact)
    source = pathlib.Path(__file__).with_name(f"{name}.java")
    checked(f"compile {name}", ["javac", "-proc:none", "-cp", class_path, "-d", folder, source])

    opened = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("java.lang", "java.util", "java.nio", "java.math", "sun.nio.ch")]
    runtime = ["-Xms2g", "-Xmx2g", "-XX:+UseParallelGC", "-XX:-UseDynamicNumberOfCompilerThreads"]
    files = [f"-Duser.home={folder}", f"-Djava.io.tmpdir={folder}", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
    return ["java", *opened, *runtime, *files, "-Djraft.read-index.timeout=30000", "-cp", f"{class_path}:{folder}", name]
