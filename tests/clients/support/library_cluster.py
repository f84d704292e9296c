"""A cluster of programs that take the arguments `ID DIRECTORY ADDRESS...`, and answer each line of input with one line."""

import json
import os
import pathlib
import signal
import sys
from collections.abc import Sequence
from typing import Any, Self

from support.drivers import Dialogue
from support.harness import TARGET, ServerGroup, plain_environment

EXAMPLES = pathlib.Path(os.environ.get("RAFTLINE_EXAMPLES", TARGET / "debug/examples"))


class Nodes(ServerGroup):
    """`size` founders, and a port for one more node. The caller starts them. They have no Kafka listener."""

    def __init__(self, command: Sequence[object], size: int = 3) -> None:
        super().__init__("library", size)
        self.grpc = self._free_ports(size + 1)
        self.dialogues: dict[int, Dialogue] = {}

        founders = [self.address(node) for node in range(1, size + 1)]
        self.commands = dict.fromkeys(range(1, size + 2), command)
        self.addresses = dict.fromkeys(range(1, size + 1), founders)

    def __enter__(self) -> Self:
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def address(self, node: int) -> str:
        return f"127.0.0.1:{self.grpc[node - 1]}"

    def spawn(self, node: int, command: Sequence[object]) -> None:
        with self.log(node).open("ab") as log:
            self.dialogues[node] = Dialogue(command, stderr=log, env=plain_environment())
        self.processes[node] = self.dialogues[node].process

    def start(self, *nodes: int) -> None:
        """Starts the nodes together, because each may wait for a majority."""
        for node in nodes:
            self.spawn(node, [*self.commands[node], node, self.data_dir(node), *self.addresses[node]])

        for node in nodes:
            assert self.dialogues[node].read(90) == "ready", self.tail(node)

    def start_all(self) -> None:
        self.start(*range(1, self.size + 1))

    def join(self, node: int) -> None:
        self.addresses[node] = [self.address(node), "--join", self.address(self.any_broker())]
        self.start(node)

    def stop(self, *nodes: int) -> None:
        """Ends the nodes' input, which shuts them down."""
        for node in nodes:
            self.processes[node].stdin.close()

        for node in nodes:
            assert self.processes[node].wait(60) == 0, self.tail(node)
            del self.processes[node]

    def answer(self, node: int, line: str, seconds: float = 90) -> str:
        return self.dialogues[node].ask(line, seconds)

    def call_each(self, lines: dict[int, str], seconds: float = 90) -> dict[int, Any]:
        """Lets the nodes execute their lines concurrently, and decodes the JSON answers."""
        for node, line in lines.items():
            print(line, file=self.processes[node].stdin, flush=True)

        answers = {}
        for node, line in lines.items():
            answer = self.dialogues[node].read(seconds)
            try:
                answers[node] = json.loads(answer)
            except json.JSONDecodeError:
                raise AssertionError(f"node {node} answered `{line}` with: {answer}") from None
        return answers

    def call(self, node: int, line: str) -> Any:
        return self.call_each({node: line})[node]
