"""Real log files as input, or generated ones where there are none."""

import os
import pathlib
import random

from support.harness import ROOT

FILES = pathlib.Path(os.environ.get("LOGHUB", ROOT.parent / "shared/data/loghub"))


def files():
    """What each file has, by its name."""
    found = sorted(FILES.glob("*.log"))
    if found:
        return {path.name: path.read_bytes() for path in found}
    print(f"THE LOG FILES ARE SKIPPED: there are none in {FILES}; 16 generated ones stand in for them", flush=True)
    return {f"generated-{number}.log": generated(random.Random(number)) for number in range(16)}


def generated(chance):
    """2,000 lines of a log that does not exist: words and numbers, most of them 80 to 200 bytes, a few long or empty."""
    words = ["INFO", "WARN", "kernel:", "[main]", "dfs.DataNode$PacketResponder:", "größer", "\t", "session", "0x7f"]
    lines = []
    for number in range(2_000):
        length = 0 if number % 500 == 499 else 2_500 if number % 701 == 700 else chance.randrange(60, 220)
        line = f"{number} {chance.randrange(1 << 40)}" if length else ""
        while len(line) < length:
            line += " " + chance.choice([*words, str(chance.random())])
        lines.append(line.encode())
    return b"\r\n".join(lines)
