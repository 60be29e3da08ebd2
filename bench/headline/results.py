"""The format of the results file, and the statistics over its rounds."""

import json
import statistics
from pathlib import Path
from typing import NamedTuple, TypedDict

PUBLISHED = Path(__file__).with_name("results.json")
NODE = "node"
EMBEDDED = "embedded"
JAVA = "java"
BASELINE = "baseline"
SUBSCRIPTION = "postgres"
BASELINE_RATIO_MIN = 0.9

# The figures of one side in one round.
Sample = dict[str, float]


class Run(TypedDict):
    version: str
    machine: str
    rounds: list[dict[str, Sample]]


# The latest run of each workload.
Results = dict[str, Run]


class Spread(NamedTuple):
    median: float
    low: float
    high: float


class Figure(NamedTuple):
    key: str
    title: str


class Row(NamedTuple):
    """A group of lines in a results table. Those in `ROWS` are also bars of the chart."""

    workload: str
    title: str
    speed: Figure = Figure("rate", "Records/s")
    cpu: Figure = Figure("cpu", "CPU s per million")
    memory: Figure = Figure("memory", "Peak memory, MiB")
    others: tuple[Figure, ...] = ()
    # Whether `speed` is a duration, so that less is better.
    is_duration: bool = False


def database_row(phase: str, title: str) -> Row:
    return Row("database", title, Figure(f"{phase}_rate", "Rows/s"), Figure(f"{phase}_worker", "CPU s per million"))


DATABASE_ROWS = [database_row("copy", "Database: first copy"), database_row("changes", "Database: changes")]
BUILT_IN_ROWS = [
    Row("file-source", "File source"),
    Row("file-sink", "File sink"),
    Row("mirror-batches", "Mirror: whole batches"),
    Row("mirror-exactly-once", "Mirror: exactly once"),
    *DATABASE_ROWS,
]
JAR_ROW = Row(
    "jars",
    "Starting 24 JAR connectors",
    Figure("start", "Cold start, s"),
    Figure("start_cpu", "CPU s"),
    Figure("memory", "Memory, MiB"),
    (Figure("source_gap", "Pause of sources after a kill, s"),),
    is_duration=True,
)
ROWS = [*BUILT_IN_ROWS, JAR_ROW]

BACKLOG_RATE = Figure("backlog_rate", "Transactions/s")
WORKER_CPU = Figure("cpu", "CPU s")
DELAY = Figure("p99", "99th percentile, ms")
DELAY_DETAILS = (Figure("p50", "Median, ms"), Figure("load", "Load, transactions/s"))
TRANSACTIONS_ROW = Row("transactions", "Small transactions", BACKLOG_RATE, WORKER_CPU)
APPLICATION_ROWS = [
    TRANSACTIONS_ROW,
    Row("delay-near", "Delay, near", DELAY, WORKER_CPU, others=DELAY_DETAILS, is_duration=True),
    Row("delay-far", "Delay, 30 ms away", DELAY, WORKER_CPU, others=DELAY_DETAILS, is_duration=True),
    Row("mysql", "Small transactions from MySQL", BACKLOG_RATE, WORKER_CPU),
    Row("iceberg", "Small transactions into Iceberg", BACKLOG_RATE, WORKER_CPU),
]
ALL_ROWS = [*ROWS, *APPLICATION_ROWS]


def load(path: Path) -> Results:
    return dict(json.loads(path.read_text())) if path.exists() else {}


def store(path: Path, workload: str, run: Run) -> None:
    path.write_text(json.dumps(load(path) | {workload: run}, indent=1, sort_keys=True) + "\n")


def values(run: Run, side: str, figure: Figure) -> list[float]:
    return [samples[side][figure.key] for samples in run["rounds"] if figure.key in samples.get(side, {})]


def ratio(run: Run, figure: Figure, side: str = NODE, other: str = JAVA) -> Spread:
    """Returns the ratio of the medians, and the range of the ratios within a round."""
    ours = values(run, side, figure)
    theirs = values(run, other, figure)
    by_round = [our / their for our, their in zip(ours, theirs, strict=True)]

    return Spread(statistics.median(ours) / statistics.median(theirs), min(by_round), max(by_round))


def speedup(run: Run, row: Row, other: str = JAVA) -> Spread:
    return ratio(run, row.speed, other, NODE) if row.is_duration else ratio(run, row.speed, NODE, other)


def speedups(results: Results, other: str, rows: list[Row] = ROWS) -> dict[Row, Spread]:
    """Omits the rows that were not measured beside `other`."""
    measured = [row for row in rows if row.workload in results and other in results[row.workload]["rounds"][0]]
    return {row: speedup(results[row.workload], row, other) for row in measured}


def regressions(results: Results) -> list[str]:
    return [
        f"{row.title} has only {speed.median:.2f} of the baseline's speed"
        for row, speed in speedups(results, BASELINE, ALL_ROWS).items()
        if speed.median < BASELINE_RATIO_MIN
    ]
