"""Debezium streams a backlog of changes from MariaDB's binary log."""

import contextlib
import getpass
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import harness
from common import START_SECONDS, Process, expect, free_port, patience
from harness import JSON, Bench, Contender, Samples, await_records, measure, task_states, verify
from topics import delete
from worker import BOUND, PHASE_SECONDS

CHANGES = 1_200_000
FIGURES = harness.FIGURES
# Each transaction inserts 800 rows and updates 200 of them.
TRANSACTION_CHANGES = 1000
TRANSACTION = """
BEGIN;
INSERT INTO shop.orders SELECT seq, concat('customer-', md5(seq)), 'created', seq % 20, seq % 9999 / 100, now(3),
    concat(sha2(seq, 256), ' please deliver the parcel before noon, or leave it with a neighbour')
    FROM shop.seq_{first}_to_{last};
UPDATE shop.orders SET status = 'paid' WHERE id BETWEEN {first} AND {first} + 199;
COMMIT;
"""
SETUP = """
CREATE USER bench@'127.0.0.1' IDENTIFIED BY 'bench';
GRANT ALL ON *.* TO bench@'127.0.0.1';
CREATE DATABASE shop;
CREATE TABLE shop.orders (id bigint PRIMARY KEY, customer varchar(50), status varchar(10), quantity int,
    price decimal(10, 2), created datetime(3), note varchar(500));
INSERT INTO shop.orders (id) VALUES (0);
"""


@dataclass
class MariaDb:
    port: int
    socket: Path

    def run(self, statements: str) -> None:
        client = ["mariadb", "--no-defaults", f"--socket={self.socket}", "--user=root"]
        subprocess.run(client, input=statements, text=True, check=True)


@contextlib.contextmanager
def mariadb(directory: Path) -> Iterator[MariaDb]:
    database = MariaDb(free_port(), directory / "socket")
    common = ["--no-defaults", f"--datadir={directory}", f"--user={getpass.getuser()}"]
    install = ["mariadb-install-db", *common, "--auth-root-authentication-method=normal", "--skip-test-db"]
    subprocess.run(install, check=True, stdin=subprocess.DEVNULL, capture_output=True)
    settings = [f"--socket={database.socket}", "--bind-address=127.0.0.1", f"--port={database.port}", "--server-id=1"]
    settings += ["--log-bin=binlog", "--binlog-format=ROW", "--innodb-flush-log-at-trx-commit=0"]
    # The paused connector does not read from its connection.
    settings += [f"--net-write-timeout={PHASE_SECONDS}"]
    server = Process([*BOUND, "/usr/sbin/mariadbd", *common, *settings], directory.with_suffix(".log"))
    try:
        for _ in patience(START_SECONDS, 0.1, "MariaDB's socket"):
            server.check_alive()
            if database.socket.exists():
                break
        yield database
    finally:
        server.stop(seconds=0)
        shutil.rmtree(directory)


def run(bench: Bench, name: str) -> dict[str, Samples]:
    return {side: run_side(bench, side, f"{name}-{side}") for side in bench.jar_sides()}


def run_side(bench: Bench, side: str, name: str) -> Samples:
    transactions = max(1, int(CHANGES * bench.scale) // TRANSACTION_CHANGES)
    # The snapshot has one row.
    topic, count = f"{name}.shop.orders", transactions * TRANSACTION_CHANGES + 1
    bench.create_topic(topic)
    with mariadb(bench.work / f"{name}-db") as database, bench.watch(topic) as progress:
        database.run(SETUP)
        with bench.worker(side, name) as worker:
            contender = Contender.of_worker(name, worker)
            worker.create(name, config(bench, name, database))
            await_records(contender, progress, 1)
            expect(202, worker.port, "PUT", f"/connectors/{name}/pause")
            worker.wait(PHASE_SECONDS, "the paused task", lambda: task_states(worker, name) == ["PAUSED"])
            firsts = range(1, transactions * 800, 800)
            database.run("".join(TRANSACTION.format(first=first, last=first + 799) for first in firsts))
            expect(202, worker.port, "PUT", f"/connectors/{name}/resume")
            samples = measure(contender, progress, count)
        verify(name, progress.records, count)
    delete(bench, topic)
    return samples


def config(bench: Bench, name: str, database: MariaDb) -> dict[str, object]:
    return {
        "connector.class": "io.debezium.connector.mariadb.MariaDbConnector",
        "database.hostname": "127.0.0.1",
        "database.port": database.port,
        "database.user": "bench",
        "database.password": "bench",
        "database.server.id": 2,
        "database.include.list": "shop",
        "topic.prefix": name,
        "schema.history.internal.kafka.bootstrap.servers": bench.broker.address,
        "schema.history.internal.kafka.topic": f"{name}-history",
        "schema.history.internal.kafka.query.timeout.ms": 60_000,
        "key.converter": JSON,
        "key.converter.schemas.enable": "false",
        "value.converter": JSON,
        "value.converter.schemas.enable": "false",
        "producer.override.compression.type": "lz4",
    }
