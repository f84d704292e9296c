"""Installs applications, and runs their processes in the background."""

import contextlib
import os
import pathlib
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from typing import Any

from support.harness import TARGET, checked, one_at_a_time, wait_for

PATIENCE_SECONDS = 60


def cached(name: str, packages: Sequence[str], install: Callable[[pathlib.Path], object]) -> pathlib.Path:
    """Returns a directory with these packages. Calls `install` only if the list has changed since the last success."""
    directory = TARGET.resolve() / "applications" / name
    receipt = directory / "installed"

    with one_at_a_time(f"applications-{name}"):
        if not receipt.exists() or receipt.read_text().split() != list(packages):
            directory.mkdir(parents=True, exist_ok=True)
            install(directory)
            receipt.write_text("\n".join(packages))

    return directory


def python_with(name: str, packages: Sequence[str], python: str = sys.executable) -> pathlib.Path:
    """Returns the interpreter of a virtual environment."""

    def install(directory: pathlib.Path) -> None:
        checked("create a virtual environment", [python, "-m", "venv", "--clear", directory])
        checked(f"install {' '.join(packages)}", [directory / "bin/pip", "install", "-q", *packages])

    return cached(name, packages, install) / "bin/python"


def node_modules(packages: Sequence[str]) -> pathlib.Path:
    command = ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", *packages, "--prefix"]

    return cached("node", packages, lambda directory: checked("install Node packages", [*command, directory])) / "node_modules"


class Processes(contextlib.AbstractContextManager):
    """Named processes, each with a log in `directory`. Leaving the `with` block kills them; after a failure it shows their logs."""

    def __init__(self, directory: pathlib.Path, patience: float = PATIENCE_SECONDS) -> None:
        self.directory = directory
        self.patience = patience
        self.running: dict[str, subprocess.Popen[str]] = {}

    def log(self, name: str) -> pathlib.Path:
        return self.directory / f"{name}.log"

    def spawn(self, name: str, command: Sequence[object], **options: Any) -> None:
        with self.log(name).open("ab") as log:
            streams = {"stdin": subprocess.PIPE, "stdout": log, "stderr": log, "text": True}
            self.running[name] = subprocess.Popen([*map(str, command)], cwd=self.directory, start_new_session=True, **streams | options)

    def kill(self, name: str) -> None:
        """Kills a process together with its process group."""
        process = self.running.pop(name)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

        process.wait()

    def wait_for(self, what: str, condition: Callable[[], Any]) -> Any:
        """Waits for a condition, and fails as soon as any process exits."""

        def check() -> Any:
            for name, process in self.running.items():
                assert process.poll() is None, f"{name} exited with status {process.returncode} before {what}"

            return condition()

        return wait_for(what, check, self.patience)

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        for name in list(self.running):
            self.kill(name)

            if failure:
                for line in self.log(name).read_text(errors="replace").splitlines()[-8:]:
                    print(f"        {name}: {line[:240]}")
