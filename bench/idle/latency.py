"""How long a line takes from a file to the topic, and to a copy of the file."""

import os
import pathlib
import random
import statistics
import time

from common import patience
from topics import Tail
from worker import PHASE_SECONDS

# The mean time between two lines.
PAUSE_SECONDS = 0.05
LOOK_SECONDS = 0.001
# In the topic and in the copy before any line is timed: that of `Tail`, and one that shows that both connectors run.
LINES_BEFORE = 2
FIGURES = [
    ("topic_p50_ms", "from a line in a file to the record in the topic, p50", "ms", None),
    ("topic_p99_ms", "the same, p99", "ms", None),
    ("copy_p50_ms", "from a line in a file to the line in the copy, p50", "ms", None),
    ("copy_p99_ms", "the same, p99", "ms", None),
]


def run(bench, name: str) -> dict:
    return bench.each_side(name, measure)


def measure(bench, side: str, name: str) -> dict:
    file, copy = bench.work / f"{name}.txt", bench.work / f"{name}-copy.txt"
    file.write_text("a line before\n", encoding="utf-8")
    copy.touch()
    with Tail(bench, name) as tail, bench.worker(name, side=side) as worker:
        worker.create(f"{name}-source", {"connector.class": "FileStreamSource", "file": file, "topic": name})
        worker.create(f"{name}-sink", {"connector.class": "FileStreamSink", "file": copy, "topics": name})
        worker.wait(PHASE_SECONDS, "the first lines", lambda: copy.read_bytes().count(b"\n") == LINES_BEFORE)
        written, copied = send(file, copy, bench.seconds)
        worker.wait(PHASE_SECONDS, "all records", lambda: len(tail.lines) == LINES_BEFORE + len(written))
    arrived = [came for came, _ in tail.lines[LINES_BEFORE:]]
    return {**percentiles("topic", written, arrived), **percentiles("copy", written, copied)}


def send(file: pathlib.Path, copy: pathlib.Path, seconds: float) -> tuple[list[float], list[float]]:
    """When each line was written, and when it was in the copy. No line waits for those before it."""
    written, copied = [], []
    due = time.monotonic()
    end = due + seconds
    with open(file, "a", encoding="utf-8", buffering=1) as lines, open(copy, "rb") as copies:
        copies.seek(0, os.SEEK_END)
        for _ in patience(seconds + PHASE_SECONDS, LOOK_SECONDS, "the last line in the copy"):
            came = copies.read().count(b"\n")
            now = time.monotonic()
            copied += [now] * came
            if now >= end and len(copied) == len(written):
                break
            if due <= now < end:
                written.append(now)
                lines.write(f"line {len(written)}\n")
                due = now + random.uniform(0, 2 * PAUSE_SECONDS)
    return written, copied


def percentiles(key: str, begins: list[float], ends: list[float]) -> dict:
    taken = [1000 * (end - begin) for begin, end in zip(begins, ends, strict=True)]
    hundredths = statistics.quantiles(taken, n=100, method="inclusive")
    return {f"{key}_p50_ms": [hundredths[49]], f"{key}_p99_ms": [hundredths[98]]}
