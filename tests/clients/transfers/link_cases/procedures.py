"""Runs the commands of docs/disaster-recovery.md."""

import os
import pathlib
import re
import subprocess

from support.harness import CLI, ROOT, needs_program, plain_environment

from .schemas import register
from .sites import FOUND_ERROR, Site, eventually, same


def section(heading: str) -> list[str]:
    """Returns the shell blocks under a heading."""
    page = (ROOT / "docs/disaster-recovery.md").read_text()
    text = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```sh\n(.*?)```", text, re.DOTALL)


def run(east: Site, west: Site, *blocks: str, status: int = 0) -> None:
    script = "".join(blocks)
    for host, site in (("east1", east), ("west1", west)):
        for documented, ports in ((9092, site.kafka), (9192, site.grpc), (9292, site.http)):
            script = script.replace(f"{host}:{documented}", f"127.0.0.1:{ports[0]}")
    assert not re.search(r"(east|west)\d", script), script

    path = f"{pathlib.Path(CLI).resolve().parent}:{os.environ['PATH']}"
    environment = {**plain_environment(), "PATH": path, "XDG_CONFIG_HOME": str(west.directory)}
    command = ["bash", "-euo", "pipefail", "-c", script]
    done = subprocess.run(command, cwd=west.directory, env=environment, input="", capture_output=True, text=True, timeout=180, check=False)
    assert done.returncode == status, f"{script}{done.stdout}{done.stderr}"


def set_up(east: Site, west: Site) -> None:
    east.ok("topic create orders")
    east.produce("orders", "a")
    register(east, "price")

    *creation, verification = section("Setting up")
    run(east, west, *creation)
    eventually(lambda: west.records("orders"), ["0:a"])
    run(east, west, verification)


def documented_switch() -> None:
    with Site() as east, Site() as west:
        set_up(east, west)
        steps = "".join(section("A planned switch"))
        run(east, west, steps)
        west.produce("orders", "b")

        exchanged = re.sub("east|west", lambda name: "west" if name[0] == "east" else "east", steps)
        run(east, west, exchanged)
        east.produce("orders", "c")
        eventually(lambda: west.records("orders"), ["0:a", "1:b", "2:c"])


def documented_failover() -> None:
    needs_program("jq", "jq")
    with Site() as east, Site() as west:
        set_up(east, west)
        west.stop(1)
        east.produce("orders", "surplus")
        east.kill(1)
        west.start_all()

        run(east, west, *section("Failing over"))
        west.produce("orders", "b")

        east.start_all()
        preview, *steps = section("Going back")
        run(east, west, preview, status=FOUND_ERROR)
        run(east, west, *steps)
        same(west.records("orders"), ["0:a", "1:b", "2:surplus"])
        eventually(lambda: east.records("orders"), west.records("orders"))
