"""Debezium's JDBC sink upserts a backlog of records into PostgreSQL."""

import harness
from common import floor
from harness import JSON, Bench, Contender, Progress, Samples, measure, verify
from postgres import USER, Postgres
from topics import delete
from worker import PHASE_SECONDS

RECORDS = 1_200_000
FIGURES = harness.FIGURES
# The sequence of `arrival` shows the progress without a scan of the table.
TABLE = """
CREATE TABLE orders (id bigint PRIMARY KEY, customer text, status text, quantity int, price double precision,
    note text, arrival bigserial)
"""
WATCH = "SELECT last_value FROM orders_arrival_seq \\watch 0.1\n"


def run(bench: Bench, name: str) -> dict[str, Samples]:
    count = int(RECORDS * bench.scale)
    bench.create_topic(name)
    floor("fill-with-schemas", bench.broker.address, name, count)
    results = {side: run_side(bench, side, name, count) for side in bench.jar_sides()}
    delete(bench, name)
    return results


def run_side(bench: Bench, side: str, topic: str, count: int) -> Samples:
    name, script = f"{topic}-{side}", bench.work / "watch.sql"
    script.write_text(WATCH)
    with Postgres() as postgres:
        postgres.run(TABLE)
        with Progress(postgres.client("psql", "-qAtX", "-f", script)) as progress, bench.worker(side, name) as worker:
            worker.create(name, config(topic, postgres.port))
            samples = measure(Contender.of_worker(name, worker), progress, count)
            worker.wait(PHASE_SECONDS, "all rows", postgres.holds(f"(SELECT count(*) FROM orders) = {count}"))
        # An upsert of an existing row also advances the sequence, so this detects duplicates.
        verify(name, int(postgres.run("SELECT last_value FROM orders_arrival_seq")), count)
    return samples


def config(topic: str, port: int) -> dict[str, object]:
    return {
        "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
        "tasks.max": 2,
        "topics": topic,
        "connection.url": f"jdbc:postgresql://127.0.0.1:{port}/postgres?reWriteBatchedInserts=true",
        "connection.username": USER,
        "connection.password": "unused",
        "collection.name.format": "orders",
        "insert.mode": "upsert",
        "primary.key.mode": "record_key",
        "key.converter": JSON,
        "value.converter": JSON,
    }
