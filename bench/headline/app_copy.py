"""Starts, awaits and checks one side's copy of the application's tables."""

import contextlib
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass

import app_tables
import sides
from common import patience
from context import Context
from lake import COMMIT_INTERVAL, Lake, Version
from results import JAVA, SUBSCRIPTION
from shop import Shop
from speed import COMMIT_INTERVAL_MS
from worker import BOUND, Worker

START_MARKER = -1
END_MARKER = -2


@dataclass
class Copy:
    name: str
    side: str
    worker: Worker | None
    bench: sides.Bench
    source: app_tables.Database
    lake: Lake | None

    @contextlib.contextmanager
    def running(self, context: Context, rows: int, relay_port: int | None) -> Iterator[sides.Pipeline]:
        """Yields once every table has its first copy and has streamed a change."""
        is_mysql = isinstance(self.source, Shop)
        app_tables.create(self.source, "datetime" if is_mysql else "timestamptz")
        app_tables.fill(self.source, range(rows))
        if self.side in (JAVA, SUBSCRIPTION):
            app_tables.create(self.bench.target, "timestamp" if is_mysql else "timestamptz")

        if self.side == SUBSCRIPTION:
            manager = sides.subscription(self.bench, self.name, None, app_tables.NAMES, relay_port)
        else:
            manager = self.debezium(context, relay_port) if self.side == JAVA else self.managed(relay_port)

        with manager as pipeline:
            pipeline.start()
            for _ in patience(app_tables.TIMEOUT_SECONDS, 1, "the first copy"):
                if self.lake or app_tables.are_equal(self.source, self.bench.target):
                    break

            app_tables.write_marker(self.source, START_MARKER)
            self.wait(START_MARKER, rows + 1)
            yield pipeline

    def wait(self, marker: int, rows: int) -> dict[str, Version]:
        """Waits for the marker in PostgreSQL, or for the row count in Iceberg, whose table versions it returns."""
        if self.lake:
            return {table: self.lake.wait_for_rows(table, rows) for table in app_tables.NAMES}

        app_tables.wait_for_marker(self.bench.target, marker)
        return {}

    def check_equal(self, versions: dict[str, Version]) -> None:
        if self.lake:
            for table in app_tables.NAMES:
                self.lake.check_equal(table, versions[table])
        elif not app_tables.are_equal(self.source, self.bench.target):
            raise RuntimeError(f"the target of {self.name} differs from its source")

    @contextlib.contextmanager
    def managed(self, relay_port: int | None) -> Iterator[sides.Pipeline]:
        assert self.worker is not None
        options = ["--yes", f"--url=http://127.0.0.1:{self.worker.port}"]

        def run(*arguments: str) -> None:
            command = [*BOUND, self.bench.node, *arguments, *options]
            done = subprocess.run(command, check=False, input="", capture_output=True, text=True)
            if done.returncode != 0:
                raise RuntimeError(f"{arguments[0]} failed: {done.stdout}{done.stderr}")

        source, target = sides.url(self.bench.source), sides.url(self.bench.target, relay_port)
        settings = [f"--name={self.name}", f"--wait={app_tables.TIMEOUT_SECONDS}s"]
        if isinstance(self.source, Shop):
            source = f"mysql://bench:bench@127.0.0.1:{self.source.port}/shop"
            settings += ["--tables=t*", "--target-schema=public"]
        if self.lake:
            target = f"iceberg:{self.lake.directory}"
            settings.append(f"--sink-setting={COMMIT_INTERVAL}={COMMIT_INTERVAL_MS}")

        yield sides.on_worker(self.worker, self.name, lambda: run(*self.bench.command, source, target, *settings))

        run("delete", self.name)

    @contextlib.contextmanager
    def debezium(self, context: Context, relay_port: int | None) -> Iterator[sides.Pipeline]:
        worker, schema = self.worker, "public"
        assert worker is not None

        source = sides.debezium_source(self.bench, self.name)
        if isinstance(self.source, Shop):
            schema = "shop"
            source |= {
                "connector.class": "io.debezium.connector.mysql.MySqlConnector",
                "database.port": self.source.port,
                "database.dbname": schema,
                "database.user": "bench",
                "database.password": "bench",
                "database.server.id": 100,
                "table.include.list": "shop.t[0-9]+",
                "include.schema.changes": "false",
                "schema.history.internal": "io.debezium.relational.history.MemorySchemaHistory",
            }

        topics = [f"{self.name}.{schema}.{table}" for table in app_tables.NAMES]
        sink = sides.debezium_sink(self.bench, topics)
        if relay_port:
            url = str(sink["connection.url"])
            sink["connection.url"] = url.replace(f":{self.bench.target.port}/", f":{relay_port}/")

        def start() -> None:
            worker.create(f"{self.name}-source", source)
            worker.create(f"{self.name}-sink", sink)

        with context.kafka.temporary_topics(topics):
            yield sides.on_worker(worker, self.name, start)

            sides.delete_connectors(self.name, worker)
