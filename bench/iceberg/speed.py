"""Times the workload of bench/replication into Iceberg and PostgreSQL, and its first copy with Apache's sink."""

import argparse
import contextlib
import dataclasses
import subprocess
import sys
from collections.abc import Callable

import report
import scenario
import sides
from common import ROOT
from harness import task_states
from lake import COMMIT_INTERVAL, Lake
from scenario import Samples
from worker import PHASE_SECONDS, Worker

COMMIT_INTERVAL_MS = 1000
BATCH = 8192

JAVA_SETTINGS = {
    "plugin.path": f"{ROOT}/target/debezium,{ROOT}/target/iceberg",
    # Apache's sink responds to its coordinator only in `put`, which an idle task receives at this interval.
    "offset.flush.interval.ms": 200,
}

FIGURES = [
    figure
    for key, title, _ in scenario.PHASES
    for figure in [
        (f"{key}_rate", title, "rows/s", ("ratio", ">=", 3)),
        (f"{key}_fraction", f"{title}, relative to PostgreSQL", "", ("value", ">=", 1)),
        (f"{key}_worker", f"{title}, CPU of the worker", "s/million", None),
        (f"{key}_machine", f"{title}, CPU of the machine", "s/million", None),
    ]
]


def run(bench: sides.Bench, options: argparse.Namespace) -> str:
    def run_round(name: str, rows: int) -> dict[str, Samples]:
        results = {}
        for side, worker in workers.items():
            results[side] = SIDES[side](dataclasses.replace(bench, rows=rows), f"{name}_{side}", worker)
            print(name, side, {key: round(value, 1) for key, [value] in results[side].items()}, file=sys.stderr)

        return results

    with contextlib.ExitStack() as stack:
        workers = {
            side: stack.enter_context(Worker(bench, side, side, JAVA_SETTINGS if side == "java" else {}))
            for side in bench.sides
        }

        if options.warm_up_rows > 0:
            run_round("warm_up", options.warm_up_rows)

        medians = report.medians([run_round(f"round_{number}", bench.rows) for number in range(options.rounds)])

    if "iceberg" in medians and "jdbc" in medians:
        for key, _, _ in scenario.PHASES:
            medians["iceberg"][f"{key}_fraction"] = medians["iceberg"][f"{key}_rate"] / medians["jdbc"][f"{key}_rate"]

    return str(report.table(FIGURES, medians, report.ratios(medians)))


def into_iceberg(bench: sides.Bench, name: str, worker: Worker) -> Samples:
    lake = Lake(bench, name, worker)
    interval = f"--sink-setting={COMMIT_INTERVAL}={COMMIT_INTERVAL_MS}"
    pipeline = sides.on_worker(worker, name, lambda: lake.replicate("--wait=0", interval))

    scenario.create_tables(bench)
    samples = measure(lake, pipeline, "copy", pipeline.start, sides.TABLES)

    pipeline.pause()
    scenario.make_changes(bench)
    samples |= measure(lake, pipeline, "changes", pipeline.resume, sides.TABLES)

    sides.clean_up(bench, name, worker)
    return samples


def into_postgres(bench: sides.Bench, name: str, worker: Worker) -> Samples:
    return scenario.run_pipeline(dataclasses.replace(bench, replicate_options=[]), "node", name, worker)


def with_apache_sink(bench: sides.Bench, name: str, worker: Worker) -> Samples:
    lake = Lake(bench, name, worker)
    topic, control_topic = f"{name}.public.orders", f"{name}-control"

    source = sides.debezium_source(bench, name) | {
        "key.converter.schemas.enable": "false",
        "max.batch.size": BATCH,
        "max.queue.size": 4 * BATCH,
        "producer.override.linger.ms": 50,
        "transforms": "unwrap",
        "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState",
    }
    sink = {
        "connector.class": "org.apache.iceberg.connect.IcebergSinkConnector",
        "topics": topic,
        "value.converter": source["value.converter"],
        "consumer.override.max.poll.records": BATCH,
        "iceberg.catalog.type": "hadoop",
        "iceberg.catalog.warehouse": lake.directory,
        "iceberg.tables": "public.orders",
        "iceberg.tables.auto-create-enabled": "true",
        "iceberg.tables.auto-create-props.write.parquet.compression-level": 1,
        "iceberg.control.topic": control_topic,
        COMMIT_INTERVAL: COMMIT_INTERVAL_MS,
        # Otherwise the task misses the first commit request, and the coordinator waits 30 seconds for it.
        "iceberg.kafka.auto.offset.reset": "earliest",
    }

    for new_topic in (topic, control_topic):
        command = [bench.node, "topics", "--bootstrap-servers", bench.broker.address, "create", new_topic]
        subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

    worker.create(f"{name}-sink", sink)
    scenario.create_tables(bench)
    worker.wait(PHASE_SECONDS, "a running sink", lambda: task_states(worker, f"{name}-sink") == ["RUNNING"])

    pipeline = sides.on_worker(worker, name, lambda: worker.create(f"{name}-source", source))
    samples = measure(lake, pipeline, "copy", pipeline.start, ["orders"])

    sides.clean_up(bench, name, worker)
    return samples


def measure(
    lake: Lake, pipeline: sides.Pipeline, phase: str, start: Callable[[], object], tables: list[str]
) -> Samples:
    counts = {table: int(lake.bench.source.run(f"SELECT count(*) FROM {table}")) for table in tables}

    with scenario.timed(lake.bench, pipeline, phase) as samples:
        start()
        versions = {table: lake.wait_for_rows(table, rows) for table, rows in counts.items()}

    lake.check_equal("orders", versions["orders"])
    return samples


SIDES = {"iceberg": into_iceberg, "jdbc": into_postgres, "java": with_apache_sink}
