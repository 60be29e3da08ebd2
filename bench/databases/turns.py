"""Kafka's worker and connect-node run the same JDBC sources in turn, on the same offsets, while rows are written."""

from __future__ import annotations

import contextlib
import signal
import subprocess
import time
from typing import TYPE_CHECKING

import orders
from arrivals import Arrivals
from common import floor
from report import TITLES
from topics import Tail, delete
from worker import PHASE_SECONDS, Worker

if TYPE_CHECKING:
    from bench import Bench

TURNS = ["java", "node", "java", "node"]
# The exit codes of orderly ends.
IN_ORDER = {"java": 128 + signal.SIGTERM, "node": 0}
# A turn lasts so long from the first records on.
TURN_SECONDS = 5
# A message names so many rows at most.
NAMED = 20
FIGURES = [
    ("rows", "rows of both tables", "rows", None),
    ("missing", "missing ids", "ids", ("value", "<=", 0)),
    *(figure for turn, side in enumerate(TURNS) if turn for figure in [
        (f"again_{turn}", f"change {turn}, to {TITLES[side]}: came again", "records", None),
        (f"silence_{turn}", f"change {turn}, to {TITLES[side]}: no record", "s", None),
    ]),
]
# The connector finds new rows of each table in a way of its own.
MODES = {
    "accounts": {"mode": "timestamp+incrementing", "timestamp.column.name": "updated"},
    "events": {"mode": "incrementing"},
}
TABLES = """
CREATE TABLE accounts (id bigserial PRIMARY KEY, version int NOT NULL DEFAULT 0,
                       updated timestamptz NOT NULL DEFAULT now());
CREATE TABLE events (id bigserial PRIMARY KEY, version int NOT NULL DEFAULT 0);
CREATE TABLE ended (at timestamptz)
"""
# One connection commits all rows in the order of their ids and times: Java's connector loses those that commit late.
WRITER = """
DO $$ DECLARE written bigint := 0; BEGIN
    WHILE NOT EXISTS (SELECT FROM ended) LOOP
        INSERT INTO accounts (version) SELECT 0 FROM generate_series(1, 10);
        INSERT INTO events (version) SELECT 0 FROM generate_series(1, 10);
        written := written + 10;
        UPDATE accounts SET version = version + 1, updated = now()
            WHERE id = ANY (ARRAY (SELECT ceil(random() * written)::bigint FROM generate_series(1, 5)));
        COMMIT;
        PERFORM pg_sleep(0.01);
    END LOOP;
END $$
"""


def run(bench: Bench, name: str) -> dict[str, dict[str, list[float]]]:
    postgres = bench.postgres
    postgres.run(TABLES)
    writer = subprocess.Popen(postgres.statement(WRITER), stdin=subprocess.DEVNULL)
    with contextlib.ExitStack() as readers:
        tails = {table: readers.enter_context(Tail(bench, f"{name}-{table}")) for table in MODES}
        begins = [take_turn(bench, name, turn, tails, writer) for turn in range(len(TURNS))]
    # The first line of each topic is no row.
    arrivals = {table: Arrivals(tail.lines[1:], [begin[table] - 1 for begin in begins])
                for table, tail in tails.items()}
    versions = {table: versions_of(bench, table) for table in MODES}
    missing = [f"{table}, {row}" for table in MODES for row in arrivals[table].missing(versions[table])]
    if missing:
        raise RuntimeError(f"{len(missing)} rows are missing in their topics: {'; '.join(missing[:NAMED])}")
    results = {"rows": [sum(map(len, versions.values()))], "missing": [len(missing)]}
    for turn in range(1, len(TURNS)):
        results[f"again_{turn}"] = [sum(records.again(turn) for records in arrivals.values())]
        results[f"silence_{turn}"] = [max(records.silence(turn) for records in arrivals.values())]
    for table in MODES:
        delete(bench, f"{name}-{table}")
    postgres.run("DROP TABLE accounts, events, ended")
    return {"turns": results}


def take_turn(bench: Bench, name: str, turn: int, tails: dict[str, Tail], writer: subprocess.Popen) -> dict[str, int]:
    """A worker goes on where the last one has ended, and ends in order. Returns what each topic had before."""
    begins = {table: floor("end-offset", bench.broker.address, f"{name}-{table}") for table in tails}

    def flows() -> bool:
        if writer.poll() is not None:
            raise RuntimeError("nobody writes rows any more")
        return all(len(tail.lines) > begins[table] for table, tail in tails.items())

    side, place = TURNS[turn], f"{name}-{turn}"
    with bench.worker(side, place, group(name)) as worker:
        if turn == 0:
            create(bench, worker, name)
        worker.wait(PHASE_SECONDS, "records of both tables", flows)
        time.sleep(TURN_SECONDS)
        if turn == len(TURNS) - 1:
            catch_up(bench, worker, tails, writer)
        worker.process.check_alive()
        worker.process.stop()
    if (code := worker.process.child.returncode) != IN_ORDER[side]:
        raise RuntimeError(f"the worker ended with code {code}, not in order: {worker.process.log}")
    if side == "node":
        # The way back to Java, as docs/guides/migrate.md has it.
        subprocess.run([bench.node, "hand-back", bench.work / place / "worker.properties"], check=True,
                       stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
    return begins


def group(name: str) -> dict[str, str]:
    """The settings by which workers take over from each other."""
    topics = {f"{what}.storage.topic": f"{name}-{what}" for what in ("config", "offset", "status")}
    return {"group.id": name, **topics}


def create(bench: Bench, worker: Worker, name: str) -> None:
    for table, mode in MODES.items():
        worker.create(f"{name}-{table}", {
            **orders.source(bench, f"{name}-"),
            **mode,
            "table.whitelist": table,
            "poll.interval.ms": 100,
        })


def catch_up(bench: Bench, worker: Worker, tails: dict[str, Tail], writer: subprocess.Popen) -> None:
    """Ends the writer, and waits for a last row of each table, which comes behind all others."""
    bench.postgres.run("INSERT INTO ended VALUES (now())")
    if writer.wait(PHASE_SECONDS):
        raise RuntimeError("the writer has failed")
    for table, tail in tails.items():
        last = bench.postgres.run(f"INSERT INTO {table} DEFAULT VALUES RETURNING id")
        tail.await_text(worker, f'"id":{last},')


def versions_of(bench: Bench, table: str) -> dict[int, int]:
    """The version of each row by its id."""
    rows = bench.postgres.run(f"SELECT id, version FROM {table}").splitlines()
    return {int(row): int(version) for row, version in (line.split("|") for line in rows)}
