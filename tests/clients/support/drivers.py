"""Builds the Go programs that drive etcd's and Redis' clients, and exchanges lines with a running program."""

import contextlib
import os
import pathlib
import queue
import shutil
import subprocess
import sys
import threading

from support.harness import checked, one_at_a_time


def build_go(sources, build, packages):
    """Builds each named package into `build`/bin. The packages in `sources` are linted first."""
    with one_at_a_time(build.name):
        (build / "bin").mkdir(parents=True, exist_ok=True)
        # Go completes go.mod and writes go.sum, so it works on a copy.
        copy = build / "src"
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(sources, copy)
        settings = {"GOFLAGS": "-mod=mod -buildvcs=false", "GOWORK": "off", "CGO_ENABLED": "0"}
        options = {"cwd": copy, "env": os.environ | settings}
        if unformatted := checked("run gofmt", ["gofmt", "-d", "."], **options):
            sys.exit(f"The Go sources are not formatted:\n{unformatted}")
        shared = ["./common"] if (sources / "common").exists() else []
        for name, package in packages.items():
            checked(f"build {name}", ["go", "build", "-o", build / "bin" / name, package], **options)
            if package.startswith("./"):
                checked(f"vet {name}", ["go", "vet", *shared, package], **options)


class Dialogue(contextlib.AbstractContextManager):
    """A running program that exchanges lines with the script. Leaving the `with` block kills the program."""

    def __init__(self, command, **options):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self.process = subprocess.Popen([str(word) for word in command], **pipes, **options)
        self.lines = queue.SimpleQueue()
        threading.Thread(target=self._collect, daemon=True).start()

    def _collect(self):
        for line in self.process.stdout:
            self.lines.put(line.rstrip("\n"))
        self.lines.put(None)

    def read(self, seconds=30):
        """Returns the next line of output. Fails if the program exits or stays silent for `seconds`."""
        name = pathlib.Path(self.process.args[0]).name
        try:
            line = self.lines.get(timeout=seconds)
        except queue.Empty:
            raise AssertionError(f"{name} printed nothing for {seconds} s") from None
        assert line is not None, f"{name} exited with status {self.process.wait()}"
        return line

    def ask(self, line, seconds=90):
        print(line, file=self.process.stdin, flush=True)
        return self.read(seconds)

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
