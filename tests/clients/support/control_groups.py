"""Caps the memory of a process, including its page cache."""

import contextlib
import os
import pathlib


def capped_launcher(stack: contextlib.ExitStack, node: int, bytes_max: int) -> list[str]:
    """Creates a control group within this process's own, until `stack` closes. Returns the prefix that runs a command in it."""
    own = dict(line.split(":", 2)[1:] for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines())
    parent, limit = (f"memory{own['memory']}", "memory.limit_in_bytes") if "memory" in own else (own[""], "memory.max")
    group = pathlib.Path(f"/sys/fs/cgroup/{parent}/raftline-{os.getpid()}-{node}")

    try:
        group.mkdir()
        stack.callback(group.rmdir)
        (group / limit).write_text(str(bytes_max))
    except OSError as error:
        raise AssertionError("memory cannot be capped: run this as root, or in a control group that is delegated to you") from error

    return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")]
