"""Compares full scans of a table after many commits with scans of a fresh copy of the same rows."""

import argparse
import random
import time
from collections.abc import Callable

import orders
import report
from lake import COMMIT_INTERVAL, Lake, Version
from scenario import Samples
from sides import Bench
from worker import Worker

# The changes of one commit.
UPDATES = 100
DELETES = 10
INSERTS = 20

COMMIT_INTERVAL_MS = 1
SCANS = 9

READERS: dict[str, Callable[[Version], object]] = {
    # Statistics cannot supply a hash, so DuckDB has to read every value.
    "DuckDB": lambda version: version.query_with_duckdb("bit_xor(hash(COLUMNS(*)))"),
    "PyIceberg": Version.read_with_pyiceberg,
}
TOTALS = {"data-files": "Data files", "delete-files": "Delete files", "position-deletes": "Deleted rows"}

FIGURES = [
    *((reader, f"Scan by {reader}", "ms", ("ratio", "<=", 2)) for reader in READERS),
    *((key, title, "", None) for key, title in TOTALS.items()),
]


def run(bench: Bench, options: argparse.Namespace) -> str:
    orders.fill(bench.source, bench.rows)

    with Worker(bench, "node", "worker", {}) as worker:
        aged, fresh = Lake(bench, "aged", worker), Lake(bench, "fresh", worker)

        aged.replicate(f"--sink-setting={COMMIT_INTERVAL}={COMMIT_INTERVAL_MS}")
        rows = make_commits(aged, options.commits)
        versions = {"aged": aged.wait_for_rows("orders", rows)}

        # The sink may compact the idle table during this copy.
        fresh.replicate()
        versions |= {"idle": aged.wait_for_rows("orders", rows), "fresh": fresh.wait_for_rows("orders", rows)}

    for version in versions.values():
        aged.check_equal("orders", version)

    medians = report.medians([{name: measure(version) for name, version in versions.items()} for _ in range(SCANS)])
    ratios = {name: {key: medians[name][key] / medians["fresh"][key] for key in READERS} for name in ("aged", "idle")}

    return str(report.table(FIGURES, medians, ratios))


def make_commits(lake: Lake, commits: int) -> int:
    """Waits for each transaction, so that no two share a commit. Returns the final number of rows."""
    generator = random.Random(0)
    rows = last_id = lake.bench.rows

    for _ in range(commits):
        ids = generator.sample(range(1, last_id + 1), UPDATES + DELETES)
        deleted = lake.bench.source.run(f"""
            UPDATE orders SET price = price + 1 WHERE id = ANY (ARRAY {ids[:UPDATES]});
            DELETE FROM orders WHERE id = ANY (ARRAY {ids[UPDATES:]}) RETURNING id;
            INSERT INTO orders {orders.ROWS.format(last_id + 1, last_id + INSERTS)}""")

        last_id += INSERTS
        rows += INSERTS - len(deleted.split())
        lake.wait_for_rows("orders", rows)

    return rows


def measure(version: Version) -> Samples:
    samples: Samples = {key: [version.total(key)] for key in TOTALS}

    for reader, read in READERS.items():
        started = time.monotonic()
        read(version)
        samples[reader] = [(time.monotonic() - started) * 1000]

    return samples
