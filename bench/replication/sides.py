"""The three ways to copy the tables. Each is a context manager that removes what it has created at the end."""

import contextlib
import json
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import orders
import topics
from common import ROOT, Broker, expect, patience, request
from postgres import USER, Postgres
from worker import PHASE_SECONDS, Worker

TABLES = ["orders", "idle"]
JAVA_PLUGINS = f"{ROOT}/target/debezium,{ROOT}/target/real-plugins"
POLL_SECONDS = 0.01
# More frequent queries would take noticeable CPU time from the pipeline.
QUERY_SECONDS = 0.05


@dataclass
class Bench:
    node: str
    rows: int
    sides: list[str]
    replicate_options: list[str]
    work: Path
    broker: Broker
    source: Postgres
    target: Postgres
    # The subcommand that creates a copy.
    command: tuple[str, ...] = ("replicate",)


@dataclass
class Pipeline:
    start: Callable[[], object]
    pause: Callable[[], object]
    resume: Callable[[], object]
    worker: Worker | None = None


@contextlib.contextmanager
def subscription(
    bench: Bench, name: str, _worker: Worker | None, tables: list[str] = TABLES, relay_port: int | None = None
) -> Iterator[Pipeline]:
    def start() -> None:
        bench.source.run(f"CREATE PUBLICATION {name} FOR TABLE {', '.join(tables)}")
        source = url(bench.source, relay_port)
        bench.target.run(f"CREATE SUBSCRIPTION {name} CONNECTION '{source}' PUBLICATION {name}")

    def pause() -> None:
        wait_until(bench.target, "NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srsubstate <> 'r')")
        bench.target.run(f"ALTER SUBSCRIPTION {name} DISABLE")
        wait_until(bench.source, "NOT EXISTS (SELECT FROM pg_replication_slots WHERE active)")

    # By default, a subscription's processes can take five seconds to start.
    bench.target.run("ALTER SYSTEM SET wal_retrieve_retry_interval = '50ms'")
    bench.target.run("SELECT pg_reload_conf()")

    yield Pipeline(start, pause, lambda: bench.target.run(f"ALTER SUBSCRIPTION {name} ENABLE"))

    bench.target.run(f"DROP SUBSCRIPTION {name}")


@contextlib.contextmanager
def node(bench: Bench, name: str, worker: Worker | None) -> Iterator[Pipeline]:
    assert worker is not None

    command = [bench.node, *bench.command, url(bench.source), url(bench.target), f"--name={name}", "--yes", "--wait=0"]
    command += [f"--url=http://127.0.0.1:{worker.port}", *bench.replicate_options]

    def start() -> None:
        done = subprocess.run(command, check=False, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if done.returncode != 0:
            raise RuntimeError(f"{bench.command[0]} failed: {done.stdout}{done.stderr}")

    yield on_worker(worker, name, start)

    clean_up(bench, name, worker)


@contextlib.contextmanager
def java(bench: Bench, name: str, worker: Worker | None) -> Iterator[Pipeline]:
    assert worker is not None

    source = debezium_source(bench, name)
    sink = debezium_sink(bench, topic_names(name))

    def start() -> None:
        worker.create(f"{name}-source", source)
        worker.create(f"{name}-sink", sink)

    yield on_worker(worker, name, start)

    clean_up(bench, name, worker)


def debezium_sink(bench: Bench, sink_topics: list[str]) -> dict[str, object]:
    return {
        "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
        **orders.connection(bench.target),
        **orders.converters(has_schemas=True),
        "connection.username": USER,
        "topics": ",".join(sink_topics),
        "collection.name.format": "${source.table}",
        "insert.mode": "upsert",
        "primary.key.mode": "record_key",
        "delete.enabled": "true",
        "batch.size": orders.BATCH,
        "consumer.override.max.poll.records": orders.BATCH,
    }


def debezium_source(bench: Bench, name: str) -> dict[str, object]:
    return {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        **bench.source.login(),
        **orders.converters(has_schemas=True),
        "plugin.name": "pgoutput",
        "topic.prefix": name,
        "publication.name": name,
        "publication.autocreate.mode": "filtered",
        "tombstones.on.delete": "false",
        "extended.headers.enabled": "false",
        "poll.interval.ms": 50,
        "producer.override.compression.type": "lz4",
        "producer.override.batch.size": 500_000,
    }


def on_worker(worker: Worker, name: str, start: Callable[[], None]) -> Pipeline:
    path = f"/connectors/{name}-source"

    def is_paused() -> bool:
        status = json.loads(request(worker.port, "GET", f"{path}/tasks/0/status")[1])
        return bool(status["state"] == "PAUSED")

    def pause() -> None:
        expect(202, worker.port, "PUT", f"{path}/pause")
        worker.wait(PHASE_SECONDS, "a paused source", is_paused)

    return Pipeline(start, pause, lambda: expect(202, worker.port, "PUT", f"{path}/resume"), worker)


def delete_connectors(name: str, worker: Worker) -> None:
    for path in (f"/connectors/{name}-source", f"/connectors/{name}-sink"):
        # The Java worker rejects the request during a rebalance.
        for _ in patience(PHASE_SECONDS, POLL_SECONDS, f"the deletion of {path}"):
            if request(worker.port, "DELETE", path)[0] in (204, 404):
                break


def clean_up(bench: Bench, name: str, worker: Worker) -> None:
    delete_connectors(name, worker)

    for slot in bench.source.run("SELECT slot_name FROM pg_replication_slots WHERE NOT temporary").split():
        bench.source.drop_slot(slot)

    for topic in topic_names(name):
        topics.delete(bench, topic)


def topic_names(name: str) -> list[str]:
    return [f"{name}.public.{table}" for table in TABLES]


def url(server: Postgres, relay_port: int | None = None) -> str:
    return f"postgres://{USER}:any@127.0.0.1:{relay_port or server.port}/postgres"


def wait_until(server: Postgres, condition: str, seconds: float = PHASE_SECONDS) -> None:
    is_met = server.holds(condition, QUERY_SECONDS)

    for _ in patience(seconds, POLL_SECONDS, condition):
        if is_met():
            return


SIDES: dict[str, Callable[[Bench, str, Worker | None], contextlib.AbstractContextManager[Pipeline]]] = {
    "node": node,
    "postgres": subscription,
    "java": java,
}
