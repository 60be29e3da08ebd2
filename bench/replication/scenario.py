"""Times the first copy and a backlog of changes, and checks after each that the target equals the source."""

import contextlib
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import orders
from common import TICKS
from postgres import Postgres
from sides import JAVA_PLUGINS, SIDES, TABLES, Bench, Pipeline, wait_until
from worker import PHASE_SECONDS, Worker

# The changes of one transaction.
INSERTS = 800
UPDATES = 150
DELETES = 50
CHANGES = INSERTS + UPDATES + DELETES

# The slowest speed that is worth waiting for.
ROWS_PER_SECOND_MIN = 2_000
SAMPLED_ROWS = 20

# The key, the title and the required fraction of the subscription's speed.
PHASES = [("copy", "First copy", 0.333), ("changes", "Changes", 1)]
FIGURES = [
    figure
    for key, title, fraction in PHASES
    for figure in [
        (f"{key}_rate", title, "rows/s", ("ratio", ">=", 5)),
        (f"{key}_fraction", f"{title}, relative to the subscription", "", ("value", ">=", fraction)),
        (f"{key}_worker", f"{title}, CPU of the worker", "s/million", ("ratio", "<=", 0.2)),
        (f"{key}_broker", f"{title}, CPU of the broker", "s/million", None),
        (f"{key}_machine", f"{title}, CPU of the machine", "s/million", None),
    ]
]

Samples = dict[str, list[float]]


@contextlib.contextmanager
def servers(fsync: bool = False) -> Iterator[tuple[Postgres, Postgres]]:
    with Postgres(fsync) as source, Postgres(fsync) as target:
        # A vacuum would take CPU time from whichever side happens to run.
        for server in (source, target):
            server.run("ALTER SYSTEM SET autovacuum = off")
            server.run("SELECT pg_reload_conf()")

        yield source, target


def run(bench: Bench, name: str) -> dict[str, Samples]:
    results = {side: run_side(bench, side, f"{name}_{side}".replace("-", "_")) for side in bench.sides}

    if baseline := results.get("postgres"):
        for samples in results.values():
            for key, _, _ in PHASES:
                samples[f"{key}_fraction"] = [samples[f"{key}_rate"][0] / baseline[f"{key}_rate"][0]]
    return results


def run_side(bench: Bench, side: str, name: str) -> Samples:
    settings = {"plugin.path": JAVA_PLUGINS} if side == "java" else {}
    with contextlib.nullcontext() if side == "postgres" else Worker(bench, side, name, settings) as worker:
        samples = run_pipeline(bench, side, name, worker)

    print(name, {key: round(values[0], 1) for key, values in samples.items()}, file=sys.stderr)
    return samples


def run_pipeline(bench: Bench, side: str, name: str, worker: Worker | None) -> Samples:
    create_tables(bench)

    with SIDES[side](bench, name, worker) as pipeline:
        samples = measure(bench, pipeline, "copy", pipeline.start, has_all_rows(bench.rows))

        pipeline.pause()
        last_id = make_changes(bench)
        has_last_change = f"EXISTS (SELECT FROM orders WHERE id = {last_id})"
        samples |= measure(bench, pipeline, "changes", pipeline.resume, has_last_change)

    return samples


def create_tables(bench: Bench) -> None:
    for server in (bench.source, bench.target):
        server.run(f"DROP TABLE IF EXISTS {', '.join(TABLES)}")
        server.run("CREATE TABLE idle (id int PRIMARY KEY, note text)")

    bench.target.run(f"CREATE TABLE orders ({orders.COLUMNS})")
    bench.source.run("INSERT INTO idle VALUES (1, 'never changes')")
    orders.fill(bench.source, bench.rows)


def has_all_rows(rows: int) -> str:
    """Returns a condition that counts the table only once a sample has arrived. The rows may arrive in any order."""
    ids = ", ".join(str(rows * part // SAMPLED_ROWS) for part in range(1, SAMPLED_ROWS + 1))
    has_sample = f"(SELECT count(*) FROM orders WHERE id IN ({ids})) = {SAMPLED_ROWS} AND EXISTS (SELECT FROM idle)"

    return f"CASE WHEN {has_sample} THEN (SELECT count(*) FROM orders) = {rows} END"


def make_changes(bench: Bench) -> int:
    """Returns the ID of the row that is inserted last. No row changes twice, so a sink cannot merge changes."""
    transactions = bench.rows // CHANGES
    old_id = f"n * {CHANGES}"
    new_id = f"{bench.rows} + n * {INSERTS}"

    bench.source.run(f"""
        DO $$ BEGIN FOR n IN 0 .. {transactions - 1} LOOP
            UPDATE orders SET price = price + 1 WHERE id > {old_id} AND id <= {old_id} + {UPDATES};
            DELETE FROM orders WHERE id > {old_id} + {UPDATES} AND id <= {old_id} + {UPDATES + DELETES};
            INSERT INTO orders {orders.ROWS.format(f"{new_id} + 1", f"{new_id} + {INSERTS}")};
            COMMIT;
        END LOOP; END $$""")
    return bench.rows + transactions * INSERTS


def measure(bench: Bench, pipeline: Pipeline, phase: str, start: Callable[[], object], condition: str) -> Samples:
    with timed(bench, pipeline, phase) as samples:
        start()
        wait_until(bench.target, condition, PHASE_SECONDS + bench.rows / ROWS_PER_SECOND_MIN)

    check_equal(bench)
    return samples


@contextlib.contextmanager
def timed(bench: Bench, pipeline: Pipeline, phase: str) -> Iterator[Samples]:
    """Fills the samples when the block ends."""
    for server in (bench.source, bench.target):
        server.run("CHECKPOINT")

    samples: Samples = {}
    before = cpu_seconds(bench, pipeline)
    started = time.monotonic()
    yield samples

    samples[f"{phase}_rate"] = [bench.rows / (time.monotonic() - started)]
    after = cpu_seconds(bench, pipeline)
    samples |= {f"{phase}_{part}": [(after[part] - before[part]) * 1e6 / bench.rows] for part in after}


def cpu_seconds(bench: Bench, pipeline: Pipeline) -> dict[str, float]:
    user, nice, system, _idle, _iowait, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    seconds = {"machine": (user + nice + system + irq + softirq) / TICKS}

    if pipeline.worker is not None:
        seconds["worker"] = pipeline.worker.cpu_seconds()
        seconds["broker"] = bench.broker.process.cpu_seconds()
    return seconds


def check_equal(bench: Bench) -> None:
    for table in TABLES:
        query = f"SELECT count(*), sum(hashtextextended(t::text, 0)) FROM {table} AS t"
        expected = bench.source.run(query)
        actual = bench.target.run(query)

        if actual != expected:
            raise RuntimeError(f"the copy of {table} has the count and checksum {actual}, instead of {expected}")
