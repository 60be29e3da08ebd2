"""An application's workloads: a backlog of small transactions over many tables, and the delay under a steady load."""

import contextlib
import dataclasses
import math
import os
from collections.abc import Iterator

import app_tables
import delay
import scenario
import shop
import sides
from app_copy import END_MARKER, Copy
from common import ROOT
from context import Context, Workload, process_cpu, take_peak_mib
from lake import Lake
from relay import Relay, Rule
from results import JAVA, SUBSCRIPTION, Sample
from worker import Worker

TRANSACTIONS = 60_000
ROUND_TRIP_SECONDS = 0.03
WARM_UPS_MAX = 3
# A subscription cannot read MySQL, and Apache's Iceberg sink cannot apply updates.
UNSUPPORTED_SIDES = {"mysql": SUBSCRIPTION, "iceberg": JAVA}


@contextlib.contextmanager
def workload(context: Context, kind: str) -> Iterator[Workload]:
    selected = [side for side in (*context.sides, *context.database_sides) if side != UNSUPPORTED_SIDES.get(kind)]

    def measure(side: str, name: str) -> Sample:
        with new_copy(context, kind, side, name, workers.get(side)) as copy:
            if kind.startswith("delay"):
                return measure_delay(context, copy, is_far=kind == "delay-far")
            return measure_backlog(context, copy)

    context = dataclasses.replace(context, sides=[side for side in selected if side != SUBSCRIPTION])
    plugins = sides.JAVA_PLUGINS + (f",{ROOT}/target/mysql-plugins" if kind == "mysql" else "")
    with context.workers(kind, {}, plugins) as workers:
        yield Workload(selected, measure, WARM_UPS_MAX)


@contextlib.contextmanager
def new_copy(context: Context, kind: str, side: str, name: str, worker: Worker | None) -> Iterator[Copy]:
    with scenario.servers(fsync=True) as (postgres, target), contextlib.ExitStack() as stack:
        binary, command = context.binary(side), context.copy_command(side)
        bench = sides.Bench(binary, 0, [], [], context.work, context.broker, postgres, target, command)

        source: app_tables.Database = postgres
        if kind == "mysql":
            source = stack.enter_context(shop.start(os.environ["CONNECT_NODE_TEST_MYSQL"], context.work / name))

        lake = Lake(bench, name, worker) if kind == "iceberg" and worker else None
        yield Copy(name, side, worker, bench, source, lake)


@contextlib.contextmanager
def worker_usage(copy: Copy) -> Iterator[Sample]:
    """Fills the sample when the block ends."""
    worker, broker = copy.worker, copy.bench.broker
    sample: Sample = {}
    if worker is None:
        yield sample
        return

    take_peak_mib(worker)
    before = process_cpu(worker)
    broker_before = process_cpu(broker)
    yield sample

    after = process_cpu(worker)
    sample.update(cpu=after.total - before.total, jit_share=after.jit_share_since(before), memory=take_peak_mib(worker))
    sample["broker_jit_share"] = process_cpu(broker).jit_share_since(broker_before)


def measure_backlog(context: Context, copy: Copy) -> Sample:
    rows = math.ceil(TRANSACTIONS * context.scale / app_tables.COUNT)
    # `timed` then reports its figures per transaction.
    bench = dataclasses.replace(copy.bench, rows=rows * app_tables.COUNT)

    with copy.running(context, rows, None) as pipeline:
        pipeline.pause()
        app_tables.write_backlog(copy.source, rows)
        app_tables.write_marker(copy.source, END_MARKER)

        with scenario.timed(bench, pipeline, "backlog") as samples, worker_usage(copy) as usage:
            pipeline.resume()
            # Each original row has caused two inserts, and there are two markers.
            versions = copy.wait(END_MARKER, 3 * rows + 2)

        copy.check_equal(versions)
    return usage | {key: value for key, [value] in samples.items()} | {"transactions": bench.rows}


def measure_delay(context: Context, copy: Copy, is_far: bool) -> Sample:
    source, target = copy.bench.source, copy.bench.target
    # A subscription runs in the target, so its distant peer is the source.
    peer = source if copy.side == SUBSCRIPTION else target

    with (
        contextlib.closing(Relay(peer.port)) as relay,
        copy.running(context, 1, relay.port if is_far else None),
    ):
        one_way = Rule(delay=ROUND_TRIP_SECONDS / 2)
        relay.set(inbound=one_way, outbound=one_way)
        start_lsn = delay.retain_wal(target)

        with worker_usage(copy) as usage:
            delay.run_load(source, context.scale)
            app_tables.write_marker(source, END_MARKER)
            app_tables.wait_for_marker(target, END_MARKER)

        relay.heal()
        copy.check_equal({})
        return usage | delay.read_sample(target, start_lsn)
