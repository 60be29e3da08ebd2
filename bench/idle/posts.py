"""How long a POST takes for somebody who creates one connector after the other."""

import statistics
import time

from worker import Worker

CONNECTORS = 200
FIGURES = [
    ("post_p50_ms", "one POST after the other, p50", "ms", ("value", "<=", 30)),
    ("post_p99_ms", "the same, p99", "ms", None),
]


def run(bench, name: str) -> dict:
    return bench.each_side(name, measure)


def measure(bench, side: str, name: str) -> dict:
    bench.broker.create_topic(name)
    file = bench.work / f"{name}.txt"
    file.touch()
    config = {"connector.class": "FileStreamSource", "topic": name, "file": file}
    with bench.worker(name, side=side) as worker:
        taken = [post_ms(worker, f"{name}-{number}", config) for number in range(CONNECTORS)]
    hundredths = statistics.quantiles(taken, n=100, method="inclusive")
    return {"post_p50_ms": [hundredths[49]], "post_p99_ms": [hundredths[98]]}


def post_ms(worker: Worker, name: str, config: dict) -> float:
    begin = time.monotonic()
    worker.create(name, config)
    return 1000 * (time.monotonic() - begin)
