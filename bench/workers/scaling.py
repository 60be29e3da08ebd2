"""Checks that writes stay fast in a large group, and that tasks keep running while it grows."""

import argparse
import collections
import itertools
import os
import statistics
import time
from collections.abc import Callable
from typing import Any

import common
import oracle
from group import Group
from harness import (
    SINK_TOPIC,
    Report,
    create_idle_connectors,
    eviction_count,
    internal_records,
    kill_workers,
    wait_until_steady,
)
from relay import Rule

CREATION_STEPS = 6
CREATION_RATIO_MAX = 2
SLOW_JOIN_PAUSE_MAX_SECONDS = 3

Worker = dict[str, Any]


def log_suspensions() -> None:
    os.environ.setdefault("CONNECT_NODE_LOG", "info,connect_node::actors::unit=debug")


def task_events(worker: Worker) -> list[tuple[float, str, str]]:
    log = (worker["place"] / "worker.log").read_text(errors="replace")

    return [event for event in oracle.log_events(log) if not event[1].endswith("/connector")]


# When the link of the joining worker becomes slow.
ONSETS: dict[str, Callable[[Group, Worker], bool]] = {
    "start": lambda group, worker: True,
    "member": lambda group, worker: worker["number"] in group.members(0),
    "task": lambda group, worker: len(task_events(worker)) > 1,
}


def task_pauses(group: Group, since: float, causes: list[str] = oracle.ENDS) -> list[tuple[float, float]]:
    """Returns the start and end of each period in which a task ran nowhere, according to the workers' logs."""
    stopped_at: dict[str, float] = {}
    pauses = []
    for at, task, event in sorted(event for worker in group.workers for event in task_events(worker)):
        if event in causes and at > since:
            stopped_at.setdefault(task, at)
        elif event in oracle.BEGINS and task in stopped_at:
            pauses.append((stopped_at.pop(task), at))

    return pauses + [(at, time.time()) for at in stopped_at.values()]


def most_at_once(pauses: list[tuple[float, float]]) -> int:
    changes = sorted(change for begin, end in pauses for change in [(begin, 1), (end, -1)])

    return max(itertools.accumulate((step for _, step in changes), initial=0))


def time_creation(group: Group, through: int, options: argparse.Namespace, report: Report) -> float:
    group.start(options.workers)
    wait_until_steady(group, options.limit_seconds)

    what, errors = f"through {through}", []
    report.note(f"{what}: workers", options.workers)
    started_at, cpu = time.monotonic(), group.cpu_seconds()
    for step in range(1, CREATION_STEPS + 1):
        count = options.connectors * step // CREATION_STEPS - len(group.names)
        errors += create_idle_connectors(group, count, options.sink_share, through)
        report.note(f"{what}: {len(group.names)} created after, s", time.monotonic() - started_at)

    seconds = time.monotonic() - started_at
    wait_until_steady(group, options.limit_seconds)
    report.note(f"{what}: steady after, s", time.monotonic() - started_at)
    report.note(f"{what}: CPU, s", {who: round(spent - cpu[who], 1) for who, spent in group.cpu_seconds().items()})
    report.note(f"{what}: units started, of {2 * options.connectors}", group.starts())
    report.note(f"{what}: records written", dict(internal_records(group)))
    report.note(f"{what}: evictions", eviction_count(group))
    report.check(f"{what}: errors {collections.Counter(errors).most_common(3) or ''}".strip(), len(errors), 0)

    return seconds


def check_creation(group: Group, options: argparse.Namespace, report: Report) -> None:
    group.broker.create_topic(SINK_TOPIC)
    through_all = time_creation(group, options.workers, options, report)
    kill_workers(group)

    control = Group(group.node, group.broker, group.place.with_name("control"), settings=group.settings)
    try:
        through_one = time_creation(control, 1, options, report)
    finally:
        kill_workers(control)

    report.check("time through all workers / time through one", through_all / through_one, CREATION_RATIO_MAX)


def check_growth(group: Group, options: argparse.Namespace, report: Report) -> None:
    log_suspensions()
    started_at = time.time()
    group.broker.create_topic(SINK_TOPIC)
    group.start(options.initial_workers)
    wait_until_steady(group, options.limit_seconds)
    create_idle_connectors(group, options.connectors, options.sink_share, 1)
    wait_until_steady(group, options.limit_seconds)
    report.note(f"{options.initial_workers} workers steady after, s", time.time() - started_at)

    started_at = time.time()
    try:
        for _ in range(options.workers - options.initial_workers):
            group.launch(group.new_worker())
            time.sleep(options.start_interval)

        wait_until_steady(group, options.limit_seconds)
        report.note(f"{options.workers} workers steady after, s", time.time() - started_at)
    finally:
        pauses = task_pauses(group, started_at)
        seconds = [end - begin for begin, end in pauses] or [0.0]
        report.note("pauses", len(pauses))
        report.note("median pause, s", statistics.median(seconds))
        report.note("longest pause, s", max(seconds))
        report.note("most tasks between workers", most_at_once(task_pauses(group, started_at, ["ended"])))
        report.note("most tasks suspended", most_at_once(task_pauses(group, started_at, ["suspended"])))
        report.note("most tasks down at once, %", 100 * most_at_once(pauses) / options.connectors)

    running = {(run.unit, run.worker) for run in group.runs() if run.end > time.time()}
    report.check("statuses that differ from the logs", len(running ^ set(group.places().items())), 0)
    report.note("evictions", eviction_count(group))


def join_slowly(group: Group, onset: str, options: argparse.Namespace, report: Report) -> None:
    relay, worker = group.broker.relay, group.new_worker()
    with worker["properties"].open("a") as properties:
        properties.write(f"bootstrap.servers=127.0.0.1:{relay.port}\n")

    started_at = time.time()
    group.launch(worker)
    for _ in common.patience(options.limit_seconds, 0.005, f"the onset '{onset}'"):
        if ONSETS[onset](group, worker):
            break

    delay = Rule(delay=options.round_trip_seconds / 2)
    relay.set(inbound=delay, outbound=delay)
    time.sleep(options.slow_seconds)
    report.note(f"slow from {onset}: tasks stopped while slow", len(task_pauses(group, started_at)))

    relay.heal()
    wait_until_steady(group, options.limit_seconds)

    longest = max((end - begin for begin, end in task_pauses(group, started_at)), default=0)
    report.check(f"slow from {onset}: longest pause, s", longest, SLOW_JOIN_PAUSE_MAX_SECONDS)

    group.stop(worker["number"])
    wait_until_steady(group, options.limit_seconds)


def check_slow_join(group: Group, options: argparse.Namespace, report: Report) -> None:
    log_suspensions()
    group.start(1)
    create_idle_connectors(group, options.connectors, 0, 1)
    wait_until_steady(group, options.limit_seconds)

    for onset in options.slow_from:
        join_slowly(group, onset, options, report)
