"""Measures the peak memory of connect-node with 1,000 open files, for a backlog and for one ten times as large."""

from dataclasses import dataclass
from typing import ClassVar

from common import patience
from context import Bench, Figure, Results, committed_records
from orders import CONVERTER, CUSTOMERS, Orders
from seaweedfs import ACCESS_KEY, SECRET_KEY
from worker import PHASE_SECONDS

OPEN_FILES = CUSTOMERS
ITEM_BYTES = 1000
# Long enough that a backlog fills the sink's memory budget before the clock ends its files.
ROTATE_MS = 10_000
POLL_SECONDS = 1
FORMATS = {"jsonl": "json.JsonFormat", "parquet": "parquet.ParquetFormat"}
PARTITIONERS = "io.confluent.connect.storage.partitioner"


@dataclass
class Memory:
    file_format: str
    # Whether the files are those of one Kafka partition, split by a field, and not those of as many Kafka partitions.
    by_field: bool

    FIGURES: ClassVar[list[Figure]] = [
        ("small", "Peak memory", "MiB", ("value", "<=", 512)),
        ("large", "Peak memory with ten times the data", "MiB", ("value", "<=", 512)),
        ("growth", "Ratio of the two", "", ("value", "<=", 1.1)),
        ("files", "Files with ten times the data", "files", None),
    ]

    def run(self, bench: Bench, name: str) -> Results:
        small, _ = self.measure(bench, f"{name}-small", Orders(bench.memory_records, ITEM_BYTES))
        large, files = self.measure(bench, f"{name}-large", Orders(10 * bench.memory_records, ITEM_BYTES))
        return {"node": {"small": [small], "large": [large], "growth": [large / small], "files": [files]}}

    def config(self, bench: Bench, topic: str, bucket: str) -> dict[str, object]:
        by_field = {"partitioner.class": f"{PARTITIONERS}.FieldPartitioner", "partition.field.name": "customer"}
        return {
            "connector.class": "io.confluent.connect.s3.S3SinkConnector",
            "topics": topic,
            "store.url": bench.store.url,
            "s3.region": "us-east-1",
            "s3.bucket.name": bucket,
            "aws.access.key.id": ACCESS_KEY,
            "aws.secret.access.key": SECRET_KEY,
            "storage.class": "io.confluent.connect.s3.storage.S3Storage",
            "format.class": f"io.confluent.connect.s3.format.{FORMATS[self.file_format]}",
            "flush.size": 100_000_000,
            "rotate.schedule.interval.ms": ROTATE_MS,
            "timezone": "UTC",
            **(by_field if self.by_field else {}),
            **CONVERTER,
        }

    def measure(self, bench: Bench, name: str, orders: Orders) -> tuple[float, int]:
        """Returns the worker's peak memory in MiB, and the number of files."""
        topic = bench.topic(orders, partitions=1 if self.by_field else OPEN_FILES)
        with bench.store.bucket(name):
            with bench.worker("node", name) as worker:
                worker.create(name, self.config(bench, topic, name))
                for _ in patience(3 * PHASE_SECONDS, POLL_SECONDS, f"the files of {name}"):
                    worker.process.check_alive()
                    if committed_records(worker, name) == orders.count:
                        break
                memory = worker.process.memory_mib("VmHWM")
            compression = "snappy" if self.file_format == "parquet" else "none"
            counts = orders.verify(bench.store.files(name, f"topics/{topic}/"), self.file_format, compression)
        directories = {key.rpartition("/")[0] for key in counts}
        if len(directories) != OPEN_FILES:
            raise RuntimeError(f"{name} wrote to {len(directories)} directories, not {OPEN_FILES}")
        return memory, len(counts)
