"""Compares the MySQL source with Debezium's on a Java worker, and measures its memory during a large transaction."""

import argparse
import contextlib
import itertools
import json
import math
import os
import sys
import time
from dataclasses import dataclass

import report
import rounds
import shop
from common import ROOT, expect
from context import Context, process_cpu, take_peak_mib
from harness import JSON, Samples, task_states, verify
from kafka_client import Kafka, Topic
from results import JAVA, NODE
from servers import wait_until
from window import POLL_SECONDS, Mark
from worker import Worker

CLASSES = {NODE: "connect.node.MySqlCdcSourceConnector", JAVA: "io.debezium.connector.mysql.MySqlConnector"}
SERVER_IDS = itertools.count(100)
ROWS_MIN = 20_000

SPEED_FIGURES = [
    figure
    for phase in ("snapshot", "changes")
    for figure in [
        (f"{phase}_rate", f"{phase}: speed", "rows/s", ("ratio", ">=", 3)),
        (f"{phase}_cpu", f"{phase}: CPU", "µs/row", ("ratio", "<=", 0.25)),
        (f"{phase}_jit", f"{phase}: JIT compilation", "% of CPU", None),
    ]
]
MEMORY_FIGURES = [("size", "transaction", "MB", None), ("memory", "peak memory", "MiB", ("value", "<=", 256))]


@dataclass
class Source:
    name: str
    worker: Worker
    topic: Topic

    def mark(self, records: int) -> Mark:
        """Waits until the topic has this many records."""
        wait_until(f"{records} records of {self.name}", lambda: self.count() >= records, POLL_SECONDS)
        return Mark(self.count(), time.monotonic(), process_cpu(self.worker))

    def count(self) -> int:
        self.worker.process.check_alive()
        return self.topic.end_offsets()[0]

    def measure(self, phase: str, start: int, end: int) -> Samples:
        """Starts at the first record, because Debezium needs seconds to start a task."""
        first = self.mark(start + 1)
        last = self.mark(end)

        records = last.records - first.records
        if records == 0:
            raise RuntimeError(f"all records of {self.name} arrived at once; raise --rows")

        return {
            f"{phase}_rate": [records / (last.seconds - first.seconds)],
            f"{phase}_cpu": [(last.cpu.total - first.cpu.total) * 1e6 / records],
            f"{phase}_jit": [last.cpu.jit_share_since(first.cpu) * 100],
        }

    def pause(self) -> None:
        expect(202, self.worker.port, "PUT", f"/connectors/{self.name}/pause")
        wait_until(f"the pause of {self.name}", lambda: task_states(self.worker, self.name) == ["PAUSED"])

    def resume(self) -> None:
        expect(202, self.worker.port, "PUT", f"/connectors/{self.name}/resume")

    def rows_before(self, end: int) -> list[object]:
        records = itertools.islice(self.topic.read(0, end - shop.BATCH), shop.BATCH)
        events = (json.loads(value) for _, value, _ in records)
        return [(event["op"], event["before"], event["after"]) for event in events]

    def finish(self, records: int) -> None:
        self.worker.delete(self.name)
        verify(self.name, self.count(), records)
        self.topic.delete()


@dataclass
class Bench:
    context: Context
    database: shop.Shop
    workers: dict[str, Worker]

    def create_source(self, side: str, name: str, table: str) -> Source:
        config = {
            "connector.class": CLASSES[side],
            "database.hostname": "127.0.0.1",
            "database.port": self.database.port,
            "database.user": "bench",
            "database.password": "bench",
            "database.server.id": next(SERVER_IDS),
            "database.include.list": "shop",
            "table.include.list": f"shop.{table}",
            "topic.prefix": name,
            "tombstones.on.delete": "false",
            "include.schema.changes": "false",
            "producer.override.compression.type": self.context.compression,
        }
        for converter in ("key.converter", "value.converter"):
            config |= {converter: JSON, f"{converter}.schemas.enable": "false"}
        if side == JAVA:
            config["schema.history.internal"] = "io.debezium.relational.history.MemorySchemaHistory"

        topic = Topic(self.context.kafka, f"{name}.shop.{table}")
        self.workers[side].create(name, config)
        return Source(name, self.workers[side], topic)

    def run_round(self, name: str, rows: int) -> dict[str, Samples]:
        sources, samples = {}, {}
        for side in self.workers:
            sources[side] = self.create_source(side, f"{name}-{side}", "orders")
            samples[side] = sources[side].measure("snapshot", 0, rows)
            sources[side].pause()

        self.database.change_orders(rows)
        for side, source in sources.items():
            start = source.count()
            source.resume()
            samples[side] |= source.measure("changes", start, 2 * rows)

        for end in (rows, 2 * rows):
            first, *others = (source.rows_before(end) for source in sources.values())
            if any(other != first for other in others):
                raise RuntimeError(f"{name}: the connectors sent different rows before offset {end}")

        for source in sources.values():
            source.finish(2 * rows)

        print(f"{name}: {json.dumps(samples)}", file=sys.stderr, flush=True)
        return samples

    def run_large_transaction(self, megabytes: int) -> dict[str, float]:
        # An update logs a row twice.
        batch_bytes = 2 * shop.DOCUMENT_BYTES * shop.REVISIONS * shop.BATCH
        rows = math.ceil(megabytes * 1e6 / batch_bytes) * shop.BATCH
        records = rows * (1 + shop.REVISIONS)

        self.database.fill_documents(rows)
        source = self.create_source(NODE, "large", "documents")
        source.mark(rows)
        take_peak_mib(source.worker)

        size = self.database.revise_documents()
        source.mark(records)
        memory = take_peak_mib(source.worker)

        source.finish(records)
        return {"size": size / 1e6, "memory": memory}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/mysql/run", description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("--node", default=str(ROOT / "target/release/connect-node"), help="the binary to measure")
    parser.add_argument("--mysqld", default=os.environ.get("CONNECT_NODE_TEST_MYSQL"), help="MySQL's server program")
    parser.add_argument("--rows", type=int, default=400_000, help="rows of the snapshot, and changes, in each round")
    parser.add_argument("--warm-ups", type=int, default=2, help="rounds that are not counted")
    parser.add_argument("--rounds", type=int, default=3, help="rounds whose medians are reported")
    parser.add_argument("--transaction-mb", type=int, default=2000, help="size of the large transaction; 0 skips it")
    parser.add_argument("--without-java", action="store_true", help="measure only connect-node")

    options = parser.parse_args()
    if options.rows < ROWS_MIN or options.rows % shop.BATCH or options.rounds < 1:
        parser.error(f"--rows must be a multiple of {shop.BATCH} and at least {ROWS_MIN}, and --rounds at least 1")
    return options


def main() -> None:
    options = parse_options()
    sides = [NODE] if options.without_java else [NODE, JAVA]

    with contextlib.ExitStack() as stack:
        work = stack.enter_context(rounds.workplace("mysql"))
        database = stack.enter_context(shop.start(options.mysqld, work / "mysql"))
        database.fill_orders(options.rows)

        broker = rounds.broker(work)
        # The broker's own warm-up topic would need a build of bench_floor.
        broker.create_topic = lambda _name: None
        stack.enter_context(broker)

        context = Context({NODE: options.node}, sides, 1, "lz4", work, broker, Kafka(broker.address))
        workers = stack.enter_context(context.workers("mysql", {}, str(ROOT / "target/mysql-plugins")))
        bench = Bench(context, database, workers)

        for number in range(options.warm_ups):
            bench.run_round(f"warm-up-{number}", options.rows)

        medians = report.medians([bench.run_round(f"round-{number}", options.rows) for number in range(options.rounds)])
        print(report.table(SPEED_FIGURES, medians, report.ratios(medians)), end="\n\n", flush=True)

        if options.transaction_mb > 0:
            print(report.table(MEMORY_FIGURES, {NODE: bench.run_large_transaction(options.transaction_mb)}, {}))


if __name__ == "__main__":
    main()
