"""Measures how fast each worker archives a backlog, with the same configuration of Aiven's S3 sink."""

import time
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

from common import patience
from context import Bench, Figure, Results, committed_records
from orders import CONVERTER, Orders
from seaweedfs import ACCESS_KEY, SECRET_KEY
from worker import PHASE_SECONDS

FILE_RECORDS = 25_000
ITEM_BYTES = 32
SAMPLE_SECONDS = 0.05
# Asking for offsets costs the worker CPU time, so it waits until no file has appeared for this long.
QUIET_SECONDS = 3
PREFIX = "data/orders-"


class Sample(NamedTuple):
    """The state just after new files have appeared."""

    seconds: float
    cpu_seconds: float
    keys: list[str]


@dataclass
class Speed:
    file_format: str
    compression: str

    FIGURES: ClassVar[list[Figure]] = [
        ("rate", "Throughput", "records/s", ("ratio", ">=", 3)),
        ("cpu", "CPU time", "s/million", ("ratio", "<=", 0.3)),
        ("memory", "Peak memory", "MiB", None),
        ("files", "Files", "files", None),
        ("size", "Size of all files", "MiB", None),
    ]

    def run(self, bench: Bench, name: str) -> Results:
        return {side: self.measure(bench, side, f"{name}-{side}") for side in bench.sides}

    def config(self, bench: Bench, topic: str, bucket: str) -> dict[str, object]:
        return {
            "connector.class": "io.aiven.kafka.connect.s3.AivenKafkaConnectS3SinkConnector",
            "topics": topic,
            "aws.s3.endpoint": bench.store.url,
            "aws.s3.region": "us-east-1",
            "aws.s3.bucket.name": bucket,
            "aws.access.key.id": ACCESS_KEY,
            "aws.secret.access.key": SECRET_KEY,
            "file.name.template": "data/{{topic}}-{{partition}}-{{start_offset}}",
            "file.max.records": FILE_RECORDS,
            "file.compression.type": self.compression,
            "format.output.type": self.file_format,
            "format.output.fields": "value",
            "format.output.envelope": "false",
            **CONVERTER,
        }

    def measure(self, bench: Bench, side: str, name: str) -> dict[str, list[float]]:
        orders = Orders(bench.records, ITEM_BYTES)
        topic = bench.topic(orders, partitions=1)
        with bench.store.bucket(name):
            with bench.worker(side, name) as worker:
                worker.create(name, self.config(bench, topic, name))
                samples = watch(bench, worker, name)
                memory = worker.process.memory_mib("VmHWM")
            files = dict(bench.store.files(name, PREFIX))
        counts = orders.verify(files.items(), self.file_format, self.compression)
        # The first half warms the worker up. The last file is left out because it waits for an offset commit.
        progress = [(sum(counts[key] for key in sample.keys), sample) for sample in samples]
        window = [point for point in progress if orders.count / 2 <= point[0] <= orders.count - FILE_RECORDS]
        if len(window) < 2:
            raise RuntimeError(f"{name} was too fast to measure; raise --records")
        (records_before, first), (records_after, last) = window[0], window[-1]
        records = records_after - records_before
        return {
            "rate": [records / (last.seconds - first.seconds)],
            "cpu": [(last.cpu_seconds - first.cpu_seconds) * 1e6 / records],
            "memory": [memory],
            "files": [len(files)],
            "size": [sum(map(len, files.values())) / 2**20],
        }


def watch(bench: Bench, worker: Any, name: str) -> list[Sample]:
    """Lists the bucket until the sink has committed all records."""
    samples = [Sample(time.monotonic(), worker.process.cpu_seconds(), [])]
    next_check = time.monotonic() + QUIET_SECONDS
    for _ in patience(PHASE_SECONDS, SAMPLE_SECONDS, f"the files of {name}"):
        worker.process.check_alive()
        keys = bench.store.keys(name, PREFIX)
        now = time.monotonic()
        if len(keys) > len(samples[-1].keys):
            samples.append(Sample(now, worker.process.cpu_seconds(), keys))
            next_check = now + QUIET_SECONDS
        elif now >= next_check:
            if committed_records(worker, name) == bench.records:
                break
            next_check = now + QUIET_SECONDS
    return samples
