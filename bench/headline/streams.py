"""The file and mirror workloads."""

import contextlib
import random
from collections.abc import Callable, Iterator
from pathlib import Path

import inputs
import mirror
import window
from context import PARTITIONS, Context, Workload
from kafka_client import Record, Topic
from results import Sample

# Every round must include offset commits.
SETTINGS = {"offset.flush.interval.ms": "1000"}
# On two busy cores, the JVM compiles MirrorMaker for several minutes.
WARM_UPS_MAX = 50
# The initial sizes of the backlogs.
SOURCE_LINES = 8_000_000
SINK_LINES = 10_000_000
ORDERS = 3_600_000
CHECKED_LINES = 100_000
CHUNK_BYTES = 1 << 20


@contextlib.contextmanager
def file_source(context: Context) -> Iterator[Workload]:
    backlog = context.lines
    backlog.grow_to(int(SOURCE_LINES * context.scale))

    def measure(side: str, name: str) -> Sample:
        target = Topic(context.kafka, name)
        config = {"connector.class": "FileStreamSource", "file": backlog.path, "topic": name}
        try:
            sample = window.measure(workers[side], job_into(target, name, config), backlog, context.scale)

            # An earlier loss or duplicate would shift these lines to other offsets.
            check_partition(target, 0, max(target.end_offsets()[0] - CHECKED_LINES, 0), inputs.line)
            return sample
        finally:
            target.delete()

    with context.workers("file-source", SETTINGS) as workers:
        yield Workload(context.sides, measure, WARM_UPS_MAX)


@contextlib.contextmanager
def file_sink(context: Context) -> Iterator[Workload]:
    backlog = inputs.TopicBacklog(Topic(context.kafka, "lines"), inputs.line, "none")
    backlog.grow_to(int(SINK_LINES * context.scale))

    def measure(side: str, name: str) -> Sample:
        target = context.work / f"{name}.txt"
        target.touch()
        config = {"connector.class": "FileStreamSink", "file": target, "topics": backlog.topic.name}

        def count() -> int:
            return target.stat().st_size // inputs.LINE_BYTES

        try:
            sample = window.measure(workers[side], window.Job(name, config, count, count), backlog, context.scale)

            context.lines.grow_to(backlog.records)
            check_prefix(target, context.lines.path)
            return sample
        finally:
            target.unlink()

    with context.workers("file-sink", SETTINGS) as workers:
        yield Workload(context.sides, measure, WARM_UPS_MAX)

    backlog.topic.delete()


@contextlib.contextmanager
def mirror_topic(context: Context, exactly_once: bool) -> Iterator[Workload]:
    backlog = context.orders
    backlog.grow_to(int(ORDERS * context.scale))

    support = "enabled" if exactly_once else "disabled"
    config = mirror.config(context.broker, "native", backlog.topic.name)
    config["producer.override.compression.type"] = context.compression
    if exactly_once:
        config |= {"exactly.once.support": "required", "source.consumer.isolation.level": "read_committed"}

    def measure(side: str, name: str) -> Sample:
        target = Topic(context.kafka, f"{name}.{backlog.topic.name}", PARTITIONS)

        # The target's alias names the offset syncs topic. A shared one would grow, and be read again in every round.
        aliases = {"source.cluster.alias": name, "target.cluster.alias": f"{name}_target"}
        job = job_into(target, name, config | aliases)
        try:
            sample = window.measure(workers[side], job, backlog, context.scale)

            ends = target.end_offsets(committed=True)
            busier = [partition for partition, end in enumerate(ends) if 2 * end > max(ends)]
            check_partition(target, random.choice(busier), 0, inputs.order)
            return sample
        finally:
            target.delete()

    with context.workers(f"mirror-{support}", SETTINGS | {"exactly.once.source.support": support}) as workers:
        yield Workload(context.sides, measure, WARM_UPS_MAX)


def job_into(target: Topic, name: str, config: dict[str, object]) -> window.Job:
    return window.Job(name, config, lambda: sum(target.end_offsets()), lambda: sum(target.end_offsets(committed=True)))


def check_partition(topic: Topic, partition: int, start: int, record: Callable[[int], Record]) -> None:
    position = start
    for actual in topic.read(partition, start):
        expected = record(position * topic.partitions + partition)
        if actual != expected:
            raise RuntimeError(f"record {position} of {topic.name}-{partition} is {actual}, expected {expected}")
        position += 1

    if position == start:
        raise RuntimeError(f"{topic.name}-{partition} has no committed records")


def check_prefix(copy: Path, original: Path) -> None:
    with copy.open("rb") as actual, original.open("rb") as expected:
        while chunk := actual.read(CHUNK_BYTES):
            if chunk != expected.read(len(chunk)):
                raise RuntimeError(f"{copy} differs from {original} before byte {actual.tell()}")
