"""Compares Python plugins with a bare Kafka client, and a Rust program with the same plugins built in."""

import argparse
import json
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from common import ROOT, Broker, patience
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition  # type: ignore[import-not-found]
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[import-not-found]
from rounds import workplace
from worker import BOUND, PHASE_SECONDS, Worker

HERE = Path(__file__).resolve().parent
LINE = "x" * 200 + "\n"
POLL_SECONDS = 0.02
PYTHON_TARGET = 100_000

# The source class and the sink class of each side. The bare client has none.
SIDES = {
    "bare": ("", ""),
    "python": ("Repeat", "Count"),
    "built-in": ("FileStreamSource", "FileStreamSink"),
    "rust": ("example.FileSource", "example.FileSink"),
}


class ManagedBroker(Broker):
    def __init__(self, work: Path) -> None:
        super().__init__(work)  # type: ignore[no-untyped-call]
        self.java: list[str] = [*BOUND, *self.java]
        self.admin = AdminClient({"bootstrap.servers": self.address, "log_level": 0})

    def create_topic(self, name: str) -> None:
        self.admin.create_topics([NewTopic(name, 1, 1)])[name].result()


@dataclass
class Bench:
    node: str
    work: Path
    broker: Any
    records: int


def rate(records: int, progress: Callable[[], int]) -> float:
    """Returns the records per second from the first that was seen to the last, which excludes the startup."""
    first = None

    for _ in patience(PHASE_SECONDS, POLL_SECONDS, "the last record"):
        done = progress()
        if done >= records:
            break
        if done and not first:
            first = (done, time.monotonic())

    if not first or done != records:
        raise RuntimeError(f"{done} of {records} records arrived; if they came at once, raise --records")
    return (records - first[0]) / (time.monotonic() - first[1])


def end_offset(watcher: Any, topic: str) -> int:
    """Returns 0 while the new topic has no leader."""
    try:
        return int(watcher.get_watermark_offsets(TopicPartition(topic, 0))[1])
    except KafkaException as error:
        if error.args[0].code() in (KafkaError._UNKNOWN_PARTITION, KafkaError.NOT_LEADER_FOR_PARTITION):
            return 0
        raise


@contextmanager
def running(bench: Bench, worker: Any, name: str, config: dict[str, Any]) -> Iterator[None]:
    """Runs a connector, or the bare client with the same settings."""
    if config["connector.class"]:
        worker.create(name, config)
        yield
        worker.delete(name)
        return

    topic_and_file = [config["topics"], bench.records, config["file"]] if "topics" in config else [name, bench.records]
    command = [*BOUND, sys.executable, str(HERE / "bare.py"), bench.broker.address, *map(str, topic_and_file)]
    with subprocess.Popen(command) as client:
        try:
            yield
        finally:
            client.kill()


def measure(bench: Bench, worker: Any, side: str, topic: str) -> dict[str, float]:
    source, sink = SIDES[side]
    bench.broker.create_topic(topic)
    own_setting = {"records": bench.records} if side == "python" else {"file": bench.work / "input"}

    with (
        closing(Consumer({"bootstrap.servers": bench.broker.address, "group.id": "watcher"})) as watcher,
        running(bench, worker, topic, {"connector.class": source, "topic": topic, **own_setting}),
    ):
        written = rate(bench.records, lambda: end_offset(watcher, topic))

    output = bench.work / topic
    output.touch()
    with running(bench, worker, f"{topic}-sink", {"connector.class": sink, "topics": topic, "file": output}):
        read = rate(bench.records, lambda: output.stat().st_size // len(LINE))

    output.unlink()
    bench.broker.admin.delete_topics([topic])[topic].result()
    return {"source": written, "sink": read}


def print_table(rounds: list[dict[str, dict[str, float]]]) -> None:
    print("| Plugin | Records per second | Baseline | Ratio | Target met |\n| --- | ---: | ---: | ---: | --- |")

    for side, baseline in [("python", "bare"), ("rust", "built-in")]:
        for kind in ("source", "sink"):
            own, other = (statistics.median(results[name][kind] for results in rounds) for name in (side, baseline))
            is_met = own >= other / 2 or (side == "python" and own >= PYTHON_TARGET)
            verdict = "yes" if is_met else "no"
            print(f"| {side.capitalize()} {kind} | {own:,.0f} | {other:,.0f} | {own / other:.2f} | {verdict} |")


def install_programs(directory: Path, rust_program: Path) -> None:
    shutil.copytree(HERE / "python", directory / "python")

    (directory / "rust").mkdir()
    (directory / "rust/connect-plugin.json").write_text(json.dumps({"command": [str(rust_program.resolve())]}))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--node", type=Path, default=ROOT / "target/release/connect-node", help="the worker's binary")
    parser.add_argument("--program", type=Path, help="the example files_program; by default in examples/ beside --node")
    parser.add_argument("--records", type=int, default=3_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()

    with workplace("plugin-programs") as work, ManagedBroker(work) as broker:
        bench = Bench(str(options.node), work, broker, options.records)
        install_programs(work / "plugins", options.program or options.node.parent / "examples/files_program")
        with (work / "input").open("w") as lines:
            lines.writelines(LINE for _ in range(options.records))

        with Worker(bench, "node", "worker", {"plugin.path": work / "plugins"}) as worker:
            measure(bench, worker, "built-in", "warm-up-records")
            rounds = [
                {side: measure(bench, worker, side, f"{side}-{number}") for side in SIDES}
                for number in range(options.rounds)
            ]

    print_table(rounds)


if __name__ == "__main__":
    main()
