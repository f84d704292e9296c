"""Compares two servers' observations, apart from the deliberate differences in deliberate.toml."""

import itertools
import pathlib
import re
import tomllib
from dataclasses import dataclass

type Observations = list[tuple[str, list[str]]]


@dataclass(frozen=True)
class Difference:
    number: int
    step: str
    # The rows that only this server has.
    kafka: list[str]
    raftline: list[str]

    def __str__(self) -> str:
        rows = [*(f"Kafka:    {row}" for row in self.kafka[:10]), *(f"Raftline: {row}" for row in self.raftline[:10])]
        return "\n        ".join([f"request {self.number}, {self.step}", *rows])


@dataclass(frozen=True)
class Rule:
    reason: str
    cases: str
    ignore: str | None = None
    kafka: str = ""
    raftline: str = ""

    def allows(self, difference: Difference) -> bool:
        sides = ((self.kafka, difference.kafka), (self.raftline, difference.raftline))
        return self.ignore is None and all(re.search(pattern, "\n".join(rows)) for pattern, rows in sides)


class DeliberateDifferences:
    def __init__(self) -> None:
        entries = tomllib.loads(pathlib.Path(__file__).with_name("deliberate.toml").read_text())["difference"]
        self.rules = [Rule(entry["reason"], **rule) for entry in entries for rule in entry["rules"]]
        self.unused = set(self.rules)

    def first_difference(self, title: str, kafka: Observations, raftline: Observations) -> Difference | None:
        # The variation's value is the one that a server has chosen itself, such as its first epoch.
        if not (kafka and raftline):
            return None

        rules = [rule for rule in self.rules if re.search(rule.cases, title)]
        pairs = itertools.zip_longest(kafka, raftline, fillvalue=("the end", ["no further request"]))

        for number, ((step, expected), (_, found)) in enumerate(pairs):
            sides = [set(expected), set(found)]
            for rule in rules:
                if rule.ignore is None:
                    continue

                reduced = [{re.sub(rule.ignore, "", row) for row in rows} - {""} for rows in sides]
                if len(reduced[0] ^ reduced[1]) < len(sides[0] ^ sides[1]):
                    self.unused.discard(rule)
                sides = reduced

            if sides[0] == sides[1]:
                continue

            # After different outcomes, the later requests see different states.
            difference = Difference(number, step, sorted(sides[0] - sides[1]), sorted(sides[1] - sides[0]))
            allowing = {rule for rule in rules if rule.allows(difference)}
            self.unused -= allowing
            return None if allowing else difference

        return None
