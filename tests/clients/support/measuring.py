"""What the measuring scripts share: options, figures against their bars, and what the kernel and the logs say of a broker."""

import argparse
import collections
import concurrent.futures
import contextlib
import datetime
import json
import math
import os
import re
import signal
import subprocess
import threading
import time

from support.harness import Cluster, wait_for

MIB, GIB = 1 << 20, 1 << 30
ALL = "all functions"
ALLOCATIONS = "calls that allocate"
# The functions of glibc and mimalloc that return a block, and all functions of those allocators.
ALLOCATING = re.compile(r"(malloc|calloc|realloc|memalign|posix_memalign|aligned_alloc|mi_w?(m|z|c|re|rez|rec)alloc\w*)\b")
IN_ALLOCATOR = re.compile(rf"_*mi_|_int_|_mid_memalign|{ALLOCATING.pattern}")
TICKS = os.sysconf("SC_CLK_TCK")
# Flags for a log line whenever a group opens or changes its role.
ROLES_LOGGED = {"log-level": "info,raftline_engine::threads::shard_thread=debug"}


def parse_options(description, **options):
    """Each option is given as (default, meaning)."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", help="parts of the names of the cases to run [default: all]")
    for name, (default, meaning) in options.items():
        flag = "--" + name.replace("_", "-")
        parser.add_argument(flag, type=type(default), default=default, help=f"{meaning} [default: {default}]")
    return parser.parse_args()


@contextlib.contextmanager
def own_cluster(kind=Cluster, **flags):
    """A cluster for one case, which fails if a broker complains."""
    # What a build or the last case has written is not to be measured.
    os.sync()
    with contextlib.closing(kind(**flags)) as cluster:
        yield cluster
        complaints = cluster.complaints()
        assert not complaints, "\n".join(complaints[:10])


def bench(cluster, line, seconds=180):
    """The result of `raftline bench`, which has so long for it."""
    done = cluster.cli(f"-o json bench {line}", seconds)
    assert done.returncode == 0, done.stdout[-2000:]
    return json.loads(done.stdout[done.stdout.index("{") :])


def with_stalls(work):
    """What `work` returns, and in words how often the machine itself stood still meanwhile.

    That is when a thread of real-time priority, which no process can keep from its processor, oversleeps by more than 3 ms. Needs root.
    """
    ended, began, stalls = threading.Event(), time.monotonic(), []

    def watch():
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
        due = time.monotonic() + 0.002
        while not ended.wait(0.002):
            now = time.monotonic()
            if now > due + 0.003:
                stalls.append((now, now - due))
            due = now + 0.002

    with concurrent.futures.ThreadPoolExecutor() as threads:
        watching = threads.submit(watch)
        try:
            result = work()
        finally:
            ended.set()
    if watching.exception():
        return result, f"stalls cannot be watched: {watching.exception()}"
    if len(stalls) < 2:
        return result, f"stalls: {len(stalls)}"
    ends, lengths = zip(*stalls)
    apart = percentile([later - earlier for earlier, later in zip(ends, ends[1:])], 50)
    share = sum(lengths) / (time.monotonic() - began)
    return result, f"stalls: {len(stalls)}, {share:.1%} of the time, mostly {apart * 1000:.0f} ms apart, {spread(lengths)}"


def say(line):
    print(f"        {line}", flush=True)


def judge(what, figure, bar, unit):
    line = f"{what}: {figure:.2f} {unit}, and {bar:g} {unit} are allowed"
    say(line)
    assert figure <= bar, line


def percentile(values, percent):
    """By the nearest rank."""
    return sorted(values)[math.ceil(len(values) * percent / 100) - 1]


def spread(seconds):
    ranks = {"p50": 50, "p99": 99, "max": 100}
    return ", ".join(f"{name} {percentile(seconds, percent) * 1000:.1f} ms" for name, percent in ranks.items())


def stroke(value, most, width=30):
    """One row of a plot."""
    return ("#" * round(width * value / (most or 1))).ljust(width)


def first_logged(cluster, brokers, pattern, since):
    """For each text that the pattern's group matches, the wall clock of the first such line in these brokers' logs."""
    found = {}
    for broker in brokers:
        for line in cluster.log(broker).read_text(errors="replace").splitlines():
            if match := re.search(pattern, line):
                at = datetime.datetime.fromisoformat(line.split()[0].replace("Z", "+00:00")).timestamp()
                if at >= since:
                    found[match[1]] = min(at, found.get(match[1], at))
    return found


def system_calls(cluster, work):
    """Counts the brokers' system calls by name while `work` runs. Needs strace."""
    pids, table = [it.pid for it in cluster.processes.values()], cluster.directory / "calls"
    tracer = subprocess.Popen(["strace", "-qfc", "-U", "name,calls", "-o", table, *(f"-p{pid}" for pid in pids)])
    try:
        wait_for("strace has attached", lambda: all(Process(pid).is_traced() for pid in pids))
        work()
    finally:
        tracer.send_signal(signal.SIGINT)
        tracer.wait()
    rows = [line.split() for line in table.read_text().splitlines()]
    return collections.Counter({name: int(count) for name, count in rows if count.isdigit() and name != "total"})


def count_allocations(dump: str) -> int:
    """Counts the calls that allocate in a callgrind dump. Calls within the allocator would count a block twice, and are left out."""
    allocations = 0
    for caller in dump.split("\nfn=")[1:]:
        if not IN_ALLOCATOR.match(caller):
            calls = re.findall(r"^cfn=(.*)\ncalls=(\d+)", caller, re.MULTILINE)
            allocations += sum(int(count) for callee, count in calls if ALLOCATING.match(callee))
    return allocations


class Counted(Cluster):
    """Brokers under callgrind.

    Valgrind runs one thread at a time. Without `fair`, a busy thread can starve the heartbeats and cause elections."""

    def __init__(self, fair=False, **options):
        super().__init__(start=False, **options)
        self.launcher = ["valgrind", "-q", "--tool=callgrind", "--compress-strings=no", f"--callgrind-out-file={self.directory}/counts.%p"]
        if fair:
            self.launcher.append("--fair-sched=yes")
        self.launch()

    def take_counts(self):
        """For each function, what its calls have cost since this was asked last; for `ALL`, what everything has.

        `ALLOCATIONS` holds a number of calls instead of instructions."""
        for process in self.processes.values():
            subprocess.run(["vgdb", f"--pid={process.pid}", "dump"], check=True, capture_output=True)
        costs = collections.Counter()
        for dump in self.directory.glob("counts.*.*"):
            for function, cost in re.findall(r"^cfn=(.*)\ncalls=.*\n\S+ (\d+)", dump.read_text(), re.MULTILINE):
                costs[function] += int(cost)
            costs[ALL] += int(re.search(r"^totals: (\d+)", dump.read_text(), re.MULTILINE)[1])
            costs[ALLOCATIONS] += count_allocations(dump.read_text())
            dump.unlink()
        return costs


class Process:
    def __init__(self, pid):
        self.pid = pid

    def cpu_seconds(self):
        """In its own code, and in the kernel."""
        with open(f"/proc/{self.pid}/stat") as stat:
            fields = stat.read().rsplit(")", 1)[1].split()
        return int(fields[11]) / TICKS, int(fields[12]) / TICKS

    def private_bytes(self):
        """Without what is mapped of files, which the kernel takes back as it likes."""
        return self._field("status", "RssAnon") << 10

    def resident_bytes(self):
        return self._field("status", "VmRSS") << 10

    def switches_by_thread(self):
        """Voluntary ones, of the threads that there are now, by their names without numbers."""
        found = collections.Counter()
        for thread in os.listdir(f"/proc/{self.pid}/task"):
            # A checkpoint's threads end while they are counted.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError), open(f"/proc/{self.pid}/task/{thread}/comm") as name:
                found[name.read().rstrip("-0123456789\n")] += self._field(f"task/{thread}/status", "voluntary_ctxt")
        return found

    def is_traced(self):
        threads = os.listdir(f"/proc/{self.pid}/task")
        return all(self._field(f"task/{thread}/status", "TracerPid") for thread in threads)

    def descriptors(self):
        return len(os.listdir(f"/proc/{self.pid}/fd"))

    def mappings(self):
        with open(f"/proc/{self.pid}/maps") as maps:
            return len(maps.readlines())

    def _field(self, file, name):
        with open(f"/proc/{self.pid}/{file}") as lines:
            return next(int(line.split()[1]) for line in lines if line.startswith(name))
