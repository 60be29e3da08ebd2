"""Measures what a killed snapshot repeats, how a backfill delays other tables, and what parallel sessions gain."""

import argparse
import json
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from common import ROOT, Broker, Process, expect, patience, request
from confluent_kafka import Consumer, KafkaException, TopicPartition  # type: ignore[import-not-found]
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[import-not-found]
from orders import COLUMNS, ROWS, converters
from postgres import Postgres
from relay import Relay, Rule
from rounds import workplace
from worker import BOUND, Worker

TIMEOUT_SECONDS = 900
POLL_SECONDS = 0.05
# The size of a row on the wire.
ROW_BYTES = 90
# The bandwidth limit is chosen so that one session needs about this long.
ONE_SESSION_SECONDS = 20
TICK_LOOP = "LOOP INSERT INTO ticks DEFAULT VALUES; COMMIT; PERFORM pg_sleep(0.05); END LOOP"

# A line of the report, and whether it meets its target.
Result = tuple[str, bool]


class BoundBroker(Broker):
    def __init__(self, work: Path) -> None:
        super().__init__(work)  # type: ignore[no-untyped-call]
        self.java: list[str] = [*BOUND, *self.java]

    def create_topic(self, name: str) -> None:
        admin = AdminClient({"bootstrap.servers": self.address, "log_level": 0})
        admin.create_topics([NewTopic(name, 1, 1)])[name].result()


@dataclass
class Bench:
    node: str
    rows: int
    work: Path
    broker: Any
    postgres: Any
    consumer: Any
    sink_settings: list[str]

    def fill(self, table: str, rows: int) -> None:
        self.postgres.run(f"CREATE TABLE {table} ({COLUMNS.replace(' PRIMARY KEY', '')})")
        self.postgres.run(f"INSERT INTO {table} {ROWS.format(1, rows)}")
        self.postgres.run(f"ALTER TABLE {table} ADD PRIMARY KEY (id); ANALYZE {table}")

    def source(self, name: str, table: str) -> dict[str, Any]:
        return {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            **self.postgres.login(),
            **converters(has_schemas=False),
            **dict.fromkeys(["topic.prefix", "slot.name", "publication.name"], name),
            "publication.autocreate.mode": "filtered",
            "table.include.list": f"public.{table}",
            "producer.override.compression.type": "lz4",
        }

    def count(self, topic: str) -> int:
        """Returns the number of records, or 0 while the topic has no leader."""
        try:
            return int(self.consumer.get_watermark_offsets(TopicPartition(topic, 0))[1])
        except KafkaException:
            return 0

    def await_count(self, topic: str, count: float) -> None:
        for _ in patience(TIMEOUT_SECONDS, POLL_SECONDS, f"{count:.0f} records in {topic}"):
            if self.count(topic) >= count:
                return

    def read(self, topic: str, start: int = 0) -> Iterator[Any]:
        left = self.count(topic) - start
        self.consumer.assign([TopicPartition(topic, 0, start)])

        for _ in patience(TIMEOUT_SECONDS, 0, f"the end of {topic}"):
            if left <= 0:
                break
            records = self.consumer.consume(min(left, 10_000), 1)
            left -= len(records)
            yield from records

        self.consumer.unassign()


def await_streaming(worker: Any, connector: str) -> None:
    for _ in patience(TIMEOUT_SECONDS, POLL_SECONDS, f"the end of the snapshot of {connector}"):
        tables = json.loads(request(worker.port, "GET", f"/connectors/{connector}/tables")[1]).get("tables", [])
        if {table["state"] for table in tables} == {"streaming"}:
            return


def resume(bench: Bench) -> Iterator[Result]:
    topic = "resume.public.large"
    bench.broker.create_topic(topic)
    bench.fill("large", bench.rows)

    with Worker(bench, "node", "resume", {}) as worker:
        worker.create("resume", bench.source("resume", "large"))
        bench.await_count(topic, 0.9 * bench.rows)
        worker.process.child.kill()
        worker.process.child.wait()
        before = bench.count(topic)

        worker.process = Process(worker.process.child.args, worker.process.log)
        worker.wait(TIMEOUT_SECONDS, "a healthy worker", worker.is_healthy)
        bench.await_count(topic, bench.rows)
        await_streaming(worker, "resume")

    seen = bytearray(bench.rows)
    for record in bench.read(topic):
        seen[int(record.key()[len('{"id":') : -1]) - 1] = 1

    repeated = bench.count(topic) / bench.rows - 1
    yield f"killed at {before / bench.rows:.1%} of {bench.rows:,} rows", before < bench.rows
    yield f"{repeated:.1%} of the rows were sent twice", repeated <= 0.2
    yield f"{seen.count(0)} rows are missing", all(seen)


def delay(bench: Bench) -> Iterator[Result]:
    rows = bench.rows // 10
    bench.fill("medium", rows)
    bench.postgres.run("CREATE TABLE ticks (id serial PRIMARY KEY, sent timestamptz DEFAULT clock_timestamp())")

    with Postgres() as target, Worker(bench, "node", "delay", {"offset.flush.interval.ms": 5000}) as worker:
        urls = [f"postgres://postgres@127.0.0.1:{server.port}/postgres" for server in (bench.postgres, target)]
        options = ["--yes", "--name=delay", "--tables=medium,ticks", f"--url=http://127.0.0.1:{worker.port}"]
        options += ["--source-setting=topic.creation.default.message.timestamp.type=LogAppendTime"]
        options += [f"--sink-setting={setting}" for setting in bench.sink_settings]
        subprocess.run([bench.node, "replicate", *urls, *options], check=True, stdout=sys.stderr)

        target.run("ALTER TABLE ticks ADD arrived timestamptz DEFAULT clock_timestamp()")
        target.run(f"INSERT INTO medium {ROWS.format(0, 0)}")
        first_tick = bench.count("delay.public.ticks")
        ticker = Process(bench.postgres.statement(f"DO $$ BEGIN {TICK_LOOP}; END $$"), bench.work / "ticks.log")

        start = time.monotonic()
        expect(200, worker.port, "POST", "/connectors/delay-source/tables/copy", {"tables": ["public.medium"]})
        worker.wait(TIMEOUT_SECONDS, "the end of the copy", target.holds("SELECT min(id) > 0 FROM medium"))
        yield f"copied {rows:,} rows again in {time.monotonic() - start:.1f} s", True

        bench.postgres.run("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query LIKE 'DO %'")
        ticker.child.wait()
        ticks = bench.postgres.run("SELECT count(*) FROM ticks")
        worker.wait(TIMEOUT_SECONDS, "the last tick", target.holds(f"SELECT count(*) = {ticks} FROM ticks"))
        in_target = [float(it) for it in target.run("SELECT extract(epoch FROM arrived - sent) FROM ticks").split()]

    in_topic = [
        (record.timestamp()[1] - json.loads(record.value())["payload"]["source"]["ts_ms"]) / 1000
        for record in bench.read("delay.public.ticks", first_tick)
    ]
    for place, delays in [("topic", in_topic), ("target", in_target)]:
        figures = f"{statistics.median(delays):.2f} s in the median, and at most {max(delays):.2f} s"
        yield f"{len(delays)} changes reached the {place} after {figures}", max(delays) < 1


def time_copy(bench: Bench, worker: Any, name: str, rows: int, settings: dict[str, Any]) -> float:
    """Returns the seconds from the first COPY statement to the last record."""
    topic = f"{name}.public.small"
    bench.broker.create_topic(topic)

    is_copying = bench.postgres.holds(
        "SELECT pg_stat_clear_snapshot() IS NOT NULL AND EXISTS (SELECT FROM pg_stat_activity "
        "WHERE pid <> pg_backend_pid() AND query LIKE '%COPY %small%' AND query_start > now())"
    )

    worker.create(name, bench.source(name, "small") | settings)
    if settings["snapshot.mode"] == "no_data":
        await_streaming(worker, name)
        expect(200, worker.port, "POST", f"/connectors/{name}/tables/copy", {})

    worker.wait(TIMEOUT_SECONDS, "the first COPY", is_copying)
    start = time.monotonic()
    bench.await_count(topic, rows)
    seconds = time.monotonic() - start

    worker.delete(name)
    return seconds


def sessions(bench: Bench) -> Iterator[Result]:
    rows = bench.rows // 40
    limit = rows * ROW_BYTES / ONE_SESSION_SECONDS
    bench.fill("small", rows)

    with closing(Relay(bench.postgres.port)) as relay, Worker(bench, "node", "sessions", {}) as worker:
        relay.set(outbound=Rule(bytes_per_second=limit))

        for kind, mode in [("snapshot", "initial"), ("backfill", "no_data")]:
            settings = {"database.port": relay.port, "snapshot.mode": mode}
            one = time_copy(bench, worker, f"{kind}_1", rows, settings | {"snapshot.max.threads": 1})
            four = time_copy(bench, worker, f"{kind}_4", rows, settings | {"snapshot.max.threads": 4})

            figures = f"{one:.1f} s with one session, and {four:.1f} s with four ({one / four:.2f} times)"
            yield f"{kind} of {rows:,} rows at {limit / 1e6:.2f} MB/s per session: {figures}", one / four >= 3


SCENARIOS = {"sessions": sessions, "delay": delay, "resume": resume}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--node", default=str(ROOT / "target/release/connect-node"), help="the binary to measure")
    parser.add_argument("--rows", type=int, default=10_000_000, help="for resume; delay has 1/10, and sessions 1/40")
    parser.add_argument("--scenarios", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    parser.add_argument("--sink-setting", action="append", default=[], metavar="NAME=VALUE", help="for delay")
    options = parser.parse_args()
    missed = 0

    with (
        workplace("backfill") as work,
        BoundBroker(work) as broker,
        Postgres() as postgres,
        closing(Consumer({"bootstrap.servers": broker.address, "group.id": "bench", "log_level": 0})) as consumer,
    ):
        bench = Bench(options.node, options.rows, work, broker, postgres, consumer, options.sink_setting)

        for name in options.scenarios:
            for line, is_met in SCENARIOS[name](bench):
                print(f"{name}: {line}{'' if is_met else ' (MISSED)'}", flush=True)
                missed += not is_met

    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
