"""The servers, topics and workers that the scenarios share."""

import json
import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from common import request
from confluent_kafka import Producer  # type: ignore[import-not-found]
from orders import Orders
from seaweedfs import SeaweedFS
from worker import Worker

# Keeps the producer's queue below its default limit.
RECORDS_PER_FLUSH = 90_000

# The samples of each figure, by side.
Results = dict[str, dict[str, list[float]]]
# The key, title, unit and target of a row in the report.
Figure = tuple[str, str, str, tuple[str, str, float] | None]


def create_topic(node: str, address: str, topic: str, partitions: int = 1) -> None:
    command = [node, "topics", "--bootstrap-servers", address, "create", topic, "--partitions", str(partitions)]
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)


@dataclass
class Bench:
    node: str
    work: Path
    broker: Any
    store: SeaweedFS
    sides: list[str]
    records: int
    memory_records: int
    budget_mib: int | None
    topics: set[str] = field(default_factory=set)

    def topic(self, orders: Orders, partitions: int) -> str:
        """Returns a topic that has these records, and fills it on first use."""
        topic = f"orders-{orders.count}-{orders.item_bytes}-{partitions}"
        if topic not in self.topics:
            create_topic(self.node, self.broker.address, topic, partitions)
            self.produce(topic, partitions, orders)
            self.topics.add(topic)
        return topic

    def produce(self, topic: str, partitions: int, orders: Orders) -> None:
        failures = []
        settings = {"bootstrap.servers": self.broker.address, "linger.ms": 500, "delivery.report.only.error": True}
        producer = Producer({**settings, "on_delivery": lambda error, _: failures.append(error)})
        for number, line in enumerate(orders.lines()):
            producer.produce(topic, line, partition=number % partitions)
            if number % RECORDS_PER_FLUSH == 0:
                producer.flush()
        producer.flush()
        if failures:
            raise RuntimeError(f"cannot fill the topic {topic}: {failures[0]}")

    def worker(self, side: str, name: str) -> Any:
        # Aiven's sink keeps all records on the heap until the next offset commit.
        settings = {"offset.flush.interval.ms": "1000"}
        if side == "node" and self.budget_mib:
            settings["object.store.memory.bytes"] = str(self.budget_mib << 20)
        plugins = {"plugin.path": str(self.work / "plugins")} if side == "java" else {}
        return Worker(self, side, name, settings | plugins)


def committed_records(worker: Any, name: str) -> int:
    """Returns the sum of a sink's committed offsets. Raises an error if a task has failed."""
    status = request(worker.port, "GET", f"/connectors/{name}/status")[1]
    if '"FAILED"' in status:
        raise RuntimeError(f"{name} has failed: {status}")
    offsets = json.loads(request(worker.port, "GET", f"/connectors/{name}/offsets")[1]).get("offsets", [])
    return sum(int(entry["offset"]["kafka_offset"]) for entry in offsets)
