"""Measures the peak memory of a new worker, with the default commit interval."""

import argparse

import orders
import report
from lake import Lake
from sides import Bench
from worker import Worker

UPDATE_TRANSACTIONS = 10
SMALL_TABLE_ROWS = 1000

UUID_ROWS = f"SELECT gen_random_uuid(), b, c, d, e FROM ({orders.ROWS}) AS numbered (a, b, c, d, e)"

FIGURES = [
    ("copy", "Peak memory of the first copy", "MiB", ("value", "<=", 512)),
    ("total", "Peak memory including the updates", "MiB", ("value", "<=", 512)),
]


def run_uuid_keys(bench: Bench, options: argparse.Namespace) -> str:
    # The late index and the free space in each page spare PostgreSQL most random writes.
    columns = orders.COLUMNS.replace("bigint PRIMARY KEY", "uuid")
    bench.source.run(f"CREATE TABLE orders ({columns}) WITH (fillfactor = 90)")
    bench.source.run(f"INSERT INTO orders {UUID_ROWS.format(1, options.uuid_rows)}")
    bench.source.run("ALTER TABLE orders ADD PRIMARY KEY (id); ANALYZE orders")

    share = options.updates_per_row / UPDATE_TRANSACTIONS
    changes = [f"UPDATE orders SET price = price + 1 WHERE random() < {share}"] * UPDATE_TRANSACTIONS
    changes.append(f"INSERT INTO orders {UUID_ROWS.format(0, 0)}")

    return measure(bench, ["orders"], options.uuid_rows, changes)


def run_small_tables(bench: Bench, options: argparse.Namespace) -> str:
    tables = [f"orders_{number}" for number in range(options.tables)]
    rows, last_row = orders.ROWS.format(1, SMALL_TABLE_ROWS), orders.ROWS.format(0, 0)

    for table in tables:
        bench.source.run(f"CREATE TABLE {table} ({orders.COLUMNS}); INSERT INTO {table} {rows}")

    update = f"SET price = price + 1 WHERE random() < {options.updates_per_row}"
    changes = [f"UPDATE {table} {update}; INSERT INTO {table} {last_row}" for table in tables]

    return measure(bench, tables, SMALL_TABLE_ROWS, changes)


def measure(bench: Bench, tables: list[str], rows: int, changes: list[str]) -> str:
    """The last change of each table must be its only insert, which shows that the others have arrived."""
    with Worker(bench, "node", "worker", {}) as worker:
        lake = Lake(bench, "memory", worker)
        lake.replicate()
        peaks = {"copy": worker.process.memory_mib("VmHWM")}

        with lake.paused():
            for transaction in changes:
                bench.source.run(transaction)

        for table in tables:
            lake.check_equal(table, lake.wait_for_rows(table, rows + 1))

        peaks["total"] = worker.process.memory_mib("VmHWM")

    return str(report.table(FIGURES, {"node": peaks}, {}))
