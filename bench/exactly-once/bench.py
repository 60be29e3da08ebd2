"""A file in bulk by sources that send exactly once, beside the same sources at least once, in either worker.

Standard library only. Start it by bench/exactly-once/run, which builds what it needs.
"""

import argparse
import contextlib
import pathlib
import statistics
import time
import types
from typing import NamedTuple

import rounds
from common import ROOT, Broker, plugin_folder
from topics import Committed, delete
from worker import PHASE_SECONDS, Worker

LINE_BYTES = 100
# Transactions end as often as offsets of the sources without transactions are committed.
INTERVAL_SECONDS = 1
WORKER = {"offset.flush.interval.ms": str(1000 * INTERVAL_SECONDS)}
# The settings that the workers and the connectors get beside that.
WAYS = {
    "at_least_once": ({}, {}),
    "interval": ({"exactly.once.source.support": "enabled"},
                 {"exactly.once.support": "required", "transaction.boundary": "interval",
                  "transaction.boundary.interval.ms": 1000 * INTERVAL_SECONDS}),
    "poll": ({"exactly.once.source.support": "enabled"},
             {"exactly.once.support": "required", "transaction.boundary": "poll"}),
}
# From the first committed record on. Java compiles its code meanwhile.
SETTLE_SECONDS = {"node": 1, "java": 10}
MEASURE_SECONDS = 10
SAMPLE_SECONDS = 0.05
FIGURES = [
    ("at_least_once_rate", "at least once", "lines/s", None),
    ("interval_rate", "exactly once, `interval`", "lines/s", None),
    ("poll_rate", "exactly once, `poll`", "lines/s", ("ratio", ">=", 3)),
    ("interval_share", "`interval` to at least once", "", ("value", ">=", 0.8)),
    ("poll_share", "`poll` to at least once", "", None),
    ("at_least_once_cpu", "at least once, CPU", "s/million", None),
    ("interval_cpu", "exactly once, `interval`, CPU", "s/million", None),
    ("poll_cpu", "exactly once, `poll`, CPU", "s/million", None),
]


class Sample(NamedTuple):
    """What there was so far at a time."""

    time: float
    records: int
    cpu_seconds: float


class Bench:
    """What all measurements share."""

    def __init__(self, options: argparse.Namespace, work: pathlib.Path, broker: Broker):
        self.node, self.lines = options.node, options.lines
        self.work, self.broker = work, broker
        self.file = work / "lines.txt"

    def worker(self, side: str, name: str, settings: dict) -> Worker:
        """connect-node has the file source itself."""
        plugins = {"plugin.path": self.work / "plugins"} if side == "java" else {}
        return Worker(self, side, name, {**WORKER, **plugins, **settings})


def main() -> None:
    options = parse_options()
    with contextlib.ExitStack() as servers:
        work = servers.enter_context(rounds.workplace("exactly-once"))
        plugin_folder(work)
        bench = Bench(options, work, servers.enter_context(rounds.broker(work)))
        write_lines(bench.file, options.lines)
        # The broker compiles its code as well. No figure shall have that.
        measure(bench, "node", "interval", "warm-up")
        scenarios = {"exactly-once": types.SimpleNamespace(FIGURES=FIGURES, run=run)}
        rounds.measure(options, bench, scenarios, {"lines": options.lines})


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/exactly-once/run", description=__doc__.splitlines()[0])
    parser.add_argument("--lines", type=int, default=15_000_000,
                        help="lines of the file: more than a worker sends in 15 s (default 15000000)")
    parser.add_argument("--rounds", type=int, default=1, help="rounds (default 1)")
    parser.add_argument("--node", default=str(ROOT / "target/release/connect-node"), help="the connect-node to measure")
    parser.add_argument("--json", default=str(ROOT / "target/exactly-once.json"), help="where all figures go")
    parser.set_defaults(scenarios=["exactly-once"])
    options = parser.parse_args()
    if options.rounds < 1 or options.lines < 1:
        parser.error("--rounds and --lines are at least 1")
    return options


def write_lines(path, count):
    filler = "x" * (LINE_BYTES - 20)
    with open(path, "w", encoding="ascii") as file:
        for start in range(0, count, 10_000):
            file.writelines(f"{number:020}{filler}\n" for number in range(start, min(start + 10_000, count)))


def run(bench: Bench, name: str) -> dict:
    return {side: run_side(bench, side, f"{name}-{side}") for side in SETTLE_SECONDS}


def run_side(bench: Bench, side: str, name: str) -> dict:
    """Each way has a worker of its own, so that no way runs in one that is warmer."""
    results = {}
    for way in WAYS:
        rate, cpu = measure(bench, side, way, f"{name}-{way}")
        results |= {f"{way}_rate": [rate], f"{way}_cpu": [cpu]}
    [at_least_once] = results["at_least_once_rate"]
    for way in ("interval", "poll"):
        results[f"{way}_share"] = [results[f"{way}_rate"][0] / at_least_once]
    return results


def measure(bench: Bench, side: str, way: str, name: str) -> tuple[float, float]:
    """Lines a second, and CPU seconds per million of them."""
    topic, (worker_settings, settings) = f"{name}-lines", WAYS[way]
    bench.broker.create_topic(topic)
    with Committed(bench.broker, topic) as committed, bench.worker(side, name, worker_settings) as worker:
        config = {"connector.class": "FileStreamSource", "file": bench.file, "topic": topic}
        worker.create(name, {**config, **settings})
        worker.wait(PHASE_SECONDS, "a committed record", committed.is_there)
        time.sleep(SETTLE_SECONDS[side])
        samples = take_samples(worker, committed)
    delete(bench, topic)
    rate, cpu = slopes(samples)
    # Lines at the end of the file wait for the end of their transaction.
    if samples[-1].records + 2 * INTERVAL_SECONDS * rate > bench.lines:
        raise RuntimeError(f"{bench.lines} lines are too few: {side} had sent them before the end; see --lines")
    return rate, cpu


def take_samples(worker: Worker, committed: Committed) -> list[Sample]:
    samples, end = [], time.monotonic() + MEASURE_SECONDS
    while time.monotonic() < end:
        samples.append(Sample(time.monotonic(), committed.records, worker.process.cpu_seconds()))
        time.sleep(SAMPLE_SECONDS)
    worker.process.check_alive()
    return samples


def slopes(samples: list[Sample]) -> tuple[float, float]:
    """Records a second, and CPU seconds per million records. Records of a transaction come all at once: a line through
    all samples tells more than the first and the last of them."""
    times, records, cpu_seconds = zip(*samples)
    rate = statistics.linear_regression(times, records).slope
    return rate, 1e6 * statistics.linear_regression(times, cpu_seconds).slope / rate


if __name__ == "__main__":
    main()
