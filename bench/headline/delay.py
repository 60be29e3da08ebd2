"""Runs a steady load, and reads each row's delay from the target's WAL afterwards, so that no probe runs beside it."""

import os
import re
import statistics
import subprocess
from datetime import datetime

import app_tables
from postgres import Postgres
from results import Sample

TRANSACTIONS_PER_SECOND = 500
CLIENTS = 8
LEAD_IN_SECONDS = 3
MEASURED_SECONDS = 15
FIRST_ID = 1_000_000

SCRIPT = f"""\\set n random(0, {app_tables.COUNT - 1})
INSERT INTO t:n VALUES (nextval('ids'), :n, 'item', 9.99, clock_timestamp());
"""
COMMIT = re.compile(r"tx: +(\d+),.*?desc: COMMIT (\S+ \S+) UTC(?:.*?subxacts:([ \d]+))?")


def run_load(source: Postgres, scale: float) -> None:
    source.run(f"CREATE SEQUENCE ids START {FIRST_ID}")

    seconds = LEAD_IN_SECONDS + max(round(MEASURED_SECONDS * scale), 1)
    command = [str(source.programs / "pgbench"), "--no-vacuum", "--file=-", f"--client={CLIENTS}"]
    command += [f"--rate={TRANSACTIONS_PER_SECOND}", f"--time={seconds}"]
    command += ["--host=127.0.0.1", f"--port={source.port}", "--username=postgres", "postgres"]
    subprocess.run(command, input=SCRIPT, text=True, check=True, stdout=subprocess.DEVNULL)


def retain_wal(target: Postgres) -> str:
    return str(target.run("SELECT lsn FROM pg_create_physical_replication_slot('delay', true)"))


def commit_times(target: Postgres, start_lsn: str) -> dict[str, float]:
    """pg_xact_commit_timestamp would return the source's time for a subscription's transactions."""
    # The checkpoint flushes asynchronous commits.
    target.run("CHECKPOINT")
    end_lsn = target.run("SELECT checkpoint_lsn FROM pg_control_checkpoint()")

    command = [str(target.programs / "pg_waldump"), f"--path={target.folder}/data/pg_wal", "--rmgr=Transaction"]
    command += [f"--start={start_lsn}", f"--end={end_lsn}"]
    records = subprocess.check_output(command, text=True, env=os.environ | {"TZ": "UTC"})

    return {
        xid: datetime.fromisoformat(f"{time}+00:00").timestamp()
        for parent, time, subtransactions in COMMIT.findall(records)
        for xid in [parent, *subtransactions.split()]
    }


def read_sample(target: Postgres, start_lsn: str) -> Sample:
    committed = commit_times(target, start_lsn)
    lines = app_tables.select(target, "extract(epoch FROM changed), xmin", f"id >= {FIRST_ID}")
    rows = sorted((float(inserted), xid) for inserted, xid in (line.split("|") for line in lines))

    start, end = rows[0][0] + LEAD_IN_SECONDS, rows[-1][0]
    delays_ms = [(committed[xid] - inserted) * 1000 for inserted, xid in rows if inserted >= start]

    return {
        "p50": statistics.median(delays_ms),
        "p99": statistics.quantiles(delays_ms, n=100, method="inclusive")[-1],
        "load": len(delays_ms) / (end - start),
    }
