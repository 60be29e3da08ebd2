"""MirrorSourceConnector copies records that arrive at a steady rate."""

import mirror
from common import floor
from harness import Bench, Samples, task_states
from topics import delete
from worker import PHASE_SECONDS

# Thirty seconds at the rate of bench_floor.
RECORDS = 6000
FIGURES = [
    ("median", "median latency", "ms", None),
    ("p99", "99th percentile", "ms", None),
    ("median_to_records", "median relative to single records", "ratio", ("value", "<=", 1)),
]


def run(bench: Bench, name: str) -> dict[str, Samples]:
    results = {side: measure(bench, side, f"{name}-{side}") for side in bench.sides if side != "client"}
    mirror.add_ratios(results, "records", ["median"])
    return results


def measure(bench: Bench, side: str, topic: str) -> Samples:
    target = f"{side}.{topic}"
    bench.create_topic(topic)
    bench.create_topic(target)

    with bench.worker(side, topic) as worker:
        worker.create(topic, mirror.config(bench.broker, side, topic))
        worker.wait(PHASE_SECONDS, "running tasks", lambda: set(task_states(worker, topic)) == {"RUNNING"})
        count = max(100, int(RECORDS * bench.scale))
        latencies = floor("latency", bench.broker.address, topic, bench.partitions, target, count)

    delete(bench, topic)
    delete(bench, target)
    return {key: [value] for key, value in latencies.items()}
