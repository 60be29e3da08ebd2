"""What a record costs sinks that get few of them, each from a topic of its own."""

import subprocess

from common import EXAMPLES
from records import COUNTS, RECORDS_PER_SECOND, record_us
from rest import cpu_percents
from worker import BOUND, PHASE_SECONDS

FIGURES = [
    (f"{key}_record_us", f"sinks with {RECORDS_PER_SECOND} records a second, {key} of them, CPU", "µs/record", None)
    for key, count in COUNTS.items()
]


def run(bench, name: str) -> dict:
    return bench.each_side(name, measure)


def measure(bench, side: str, name: str) -> dict:
    with bench.worker(name, side=side) as worker:
        [idle] = cpu_percents(bench.seconds, worker.process)
        results = {f"{key}_record_us": [record_us(cpu_percent(bench, worker, f"{name}-{key}", count) - idle, count)]
                   for key, count in COUNTS.items()}
    return results


def cpu_percent(bench, worker, prefix: str, count: int) -> float:
    """Of the worker while it has so many sinks."""
    command = [*BOUND, EXAMPLES / "bench_floor", "feed", bench.broker.address, prefix, count, RECORDS_PER_SECOND]
    files = {f"{prefix}-{number}": bench.work / f"{prefix}-{number}.txt" for number in range(count)}
    # The feed ends with its standard input.
    with subprocess.Popen([str(word) for word in command], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as feed:
        if feed.stdout.readline() != b"ready\n":
            raise RuntimeError("the topics of the sinks could not be made")
        for topic, file in files.items():
            worker.create(topic, {"connector.class": "FileStreamSink", "topics": topic, "file": file})
        worker.wait(PHASE_SECONDS, "a line of each sink",
                    lambda: all(file.exists() and file.stat().st_size for file in files.values()))
        [busy] = cpu_percents(bench.seconds, worker.process)
        for topic in files:
            worker.delete(topic)
        feed.communicate()
    return busy
