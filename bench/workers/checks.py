"""Checks large groups, and the pauses during joins and failover, against fixed limits. Exits with 1 if one is missed."""

import argparse
import contextlib
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any

import common
import oracle
import overview_cost
import scaling
from group import Group
from harness import (
    DEFAULT_SETTINGS,
    SINK_TOPIC,
    Broker,
    Report,
    create_idle_connectors,
    eviction_count,
    get,
    internal_records,
    kill_workers,
    wait_until_quiet,
    wait_until_steady,
)

# A new worker advertises a longer lease for its first seconds, which would lengthen the takeover.
WARM_UP_SECONDS = 6
# How long the sources keep running after a change, so that their records show the end of the pause.
AFTER_SECONDS = 0.5
KILL_PAUSE_MAX_SECONDS = 1.5
STOP_PAUSE_MAX_SECONDS = 1.0
RESTART_PAUSE_MAX_SECONDS = 3.0


def measure_idle(group: Group, seconds: float, report: Report) -> None:
    can_count_requests = shutil.which("ss") is not None
    records, cpu = internal_records(group), group.cpu_seconds()
    requests = group.broker.request_count() if can_count_requests else 0

    time.sleep(seconds)

    workers = len(group.alive())
    percent = {who: 100 * (spent - cpu[who]) / seconds for who, spent in group.cpu_seconds().items()}
    report.note("idle CPU per worker, % of a core", percent["the workers"] / workers)
    report.note("idle CPU of the broker, % of a core", percent["the broker"])
    report.note("memory per worker, MiB", sum(map(group.memory, group.processes())) / workers)
    if can_count_requests:
        rate = (group.broker.request_count() - requests) / workers / seconds
        report.note("broker requests per worker and second", rate)

    written = internal_records(group) - records
    report.check(f"records written while idle {dict(written) or ''}".strip(), written.total(), 0)


def measure_moves(
    group: Group, what: str, change: Callable[[], object], needed: int, options: argparse.Namespace, report: Report
) -> None:
    """Counts the starts in the workers' logs, so that a unit that moves twice counts twice."""
    starts, started_at = group.starts(), time.monotonic()
    change()
    wait_until_steady(group, options.limit_seconds)
    report.note(f"{what}: steady after, s", time.monotonic() - started_at)

    wait_until_quiet(group)
    report.check(f"{what}: units started, of {needed} that must move", group.starts() - starts, 2 * needed)


@contextlib.contextmanager
def busy_loops(count: int) -> Iterator[None]:
    loops = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(count)]
    try:
        yield
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()


def check_large_group(group: Group, options: argparse.Namespace, report: Report) -> None:
    started_at = time.monotonic()
    group.broker.create_topic(SINK_TOPIC)
    group.start(options.workers)
    wait_until_steady(group, options.limit_seconds)
    report.note(f"{options.workers} workers joined after, s", time.monotonic() - started_at)

    started_at = time.monotonic()
    create_idle_connectors(group, options.connectors, options.sink_share, options.workers)
    report.note(f"{options.connectors} connectors created after, s", time.monotonic() - started_at)
    wait_until_steady(group, options.limit_seconds)
    report.note("converged after, s", time.monotonic() - started_at)

    wait_until_quiet(group)
    report.note(f"units started, of {2 * options.connectors}", group.starts())
    report.note("records written so far", dict(internal_records(group)))
    report.check("evictions so far", eviction_count(group), 0)

    measure_idle(group, options.idle_seconds, report)

    share = 2 * options.connectors // (options.workers + 1)
    measure_moves(group, "join", lambda: group.launch(group.new_worker()), share, options, report)

    leaving = group.workers[1]
    members = get(leaving["port"], "/cluster?units=false")["members"]
    load = next(member["load"] for member in members if member["worker_id"] == leaving["id"])
    measure_moves(group, "leave", lambda: group.stop(1), load, options, report)

    records, starts, incarnations = internal_records(group), group.starts(), group.members(0)
    with busy_loops(options.busy_loops):
        time.sleep(options.busy_seconds)

    wait_until_steady(group, options.limit_seconds)
    report.note("busy loops: records written", dict(internal_records(group) - records))
    report.note("busy loops: units started", group.starts() - starts)
    report.check("busy loops: workers that rejoined", len(incarnations.items() - group.members(0).items()), 0)
    report.check("evictions in the whole run", eviction_count(group), 0)


def check_failover(group: Group, options: argparse.Namespace, report: Report) -> None:
    windows: list[tuple[str, float, float, float]] = []

    def measure_pause(what: str, limit: float, change: Callable[[], object]) -> None:
        started_at = time.monotonic()
        change()
        wait_until_steady(group, options.limit_seconds)
        time.sleep(AFTER_SECONDS)
        windows.append((what, limit, started_at, time.monotonic()))

    def restart_lone_worker() -> None:
        incarnations = group.members(0)
        group.kill(0)
        group.restart(0)
        for _ in common.patience(options.limit_seconds, 0.02, "a new incarnation"):
            if group.members(0) not in ({}, incarnations):
                return

    group.start(1)
    group.create(options.connectors)
    wait_until_steady(group, options.limit_seconds)
    time.sleep(WARM_UP_SECONDS)
    measure_pause("kill and restart of a lone worker", RESTART_PAUSE_MAX_SECONDS, restart_lone_worker)

    for number in range(2, options.workers + 1):
        started_at = time.monotonic()
        group.launch(group.new_worker())
        wait_until_steady(group, options.limit_seconds)
        report.note(f"worker {number} runs its share after, s", time.monotonic() - started_at)

    time.sleep(WARM_UP_SECONDS)
    measure_pause("kill -9", KILL_PAUSE_MAX_SECONDS, lambda: group.kill(1))
    measure_pause("graceful stop", STOP_PAUSE_MAX_SECONDS, lambda: group.stop(2))

    records = group.records().values()
    for what, limit, begin, end in windows:
        pause = max(oracle.longest_gap(entries, begin, end) for entries in records)
        report.check(f"{what}: longest pause, s", pause, limit)

    resumed_by = windows[-1][-1] - AFTER_SECONDS
    silent_count = sum(oracle.first_after(entries, resumed_by) is None for entries in records)
    report.check("sources that did not resume", silent_count, 0)
    report.check("lost records", sum(len(oracle.lost(entries, None)) for entries in records), 0)


def parse_options() -> argparse.Namespace:
    shared = argparse.ArgumentParser(add_help=False)
    shared.add_argument("--node", default=str(common.ROOT / "target/release/connect-node"), help="the worker binary")
    shared.add_argument("--kafka-libs", type=pathlib.Path, default=common.LIB, help="the directory of Kafka's JARs")
    shared.add_argument("--limit-seconds", type=float, default=300, help="the longest wait for a steady group")
    shared.add_argument("--keep-logs", action="store_true", help="keep the logs even if all limits are met")

    sized = argparse.ArgumentParser(add_help=False)
    sized.add_argument("--workers", type=int, default=30, help="the size of the group, at least 2")
    sized.add_argument("--connectors", type=int, default=3000, help="idle connectors with one task each")
    sized.add_argument("--sink-share", type=float, default=0.5, help="the fraction of them that are sinks")

    parser = argparse.ArgumentParser(prog="bench/workers/run-checks", description=__doc__)
    checks = parser.add_subparsers(required=True)
    style: dict[str, Any] = {"parents": [shared], "formatter_class": argparse.ArgumentDefaultsHelpFormatter}
    sized_style: dict[str, Any] = style | {"parents": [shared, sized]}

    large = checks.add_parser("large", help="many workers with many idle connectors", **sized_style)
    large.set_defaults(check=check_large_group)
    large.add_argument("--idle-seconds", type=float, default=20, help="the duration of the idle measurement")
    large.add_argument("--busy-loops", type=int, default=4, help="processes that compete for the CPU")
    large.add_argument("--busy-seconds", type=float, default=60, help="how long they run")

    create = checks.add_parser("create", help="creations through all workers, and through one", **sized_style)
    create.set_defaults(check=scaling.check_creation)

    grow = checks.add_parser("grow", help="tasks that are down while many workers join", **sized_style)
    grow.set_defaults(check=scaling.check_growth)
    grow.add_argument("--initial-workers", type=int, default=10, help="the size of the group before it grows")
    grow.add_argument("--start-interval", type=float, default=0, help="seconds between the starts of new workers")

    overview = checks.add_parser("overview", help="the cost of the health overview", **style)
    overview.set_defaults(check=overview_cost.check_overview)
    overview.add_argument("--workers", type=int, default=3, help="the size of the group")
    overview.add_argument("--connectors", type=int, default=2000, help="idle connectors with one task each")

    slow = checks.add_parser("slow-join", help="pauses when a worker with a slow link joins", **style)
    slow.set_defaults(check=scaling.check_slow_join)
    slow.add_argument("--connectors", type=int, default=200, help="idle sources with one task each")
    slow.add_argument("--round-trip-seconds", type=float, default=1.2, help="between the new worker and the broker")
    slow.add_argument("--slow-seconds", type=float, default=15, help="how long the link stays slow")
    slow.add_argument("--slow-from", nargs="+", choices=scaling.ONSETS, default=list(scaling.ONSETS), help="the onsets")

    failover = checks.add_parser("failover", help="pauses when a worker restarts, dies or stops", **style)
    failover.set_defaults(check=check_failover)
    failover.add_argument("--workers", type=int, default=3, help="the size of the group, at least 3")
    failover.add_argument("--connectors", type=int, default=12, help="sources with 50 records per second each")

    return parser.parse_args()


def main() -> None:
    options, report = parse_options(), Report()
    common.LIB = options.kafka_libs
    common.raise_open_files()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))

    work = pathlib.Path(tempfile.mkdtemp(prefix="worker-checks-"))
    print(f"logs: {work}", file=sys.stderr)

    with Broker(work, options.node) as broker:
        group = Group(options.node, broker, work / "group", settings=DEFAULT_SETTINGS)
        try:
            options.check(group, options, report)
        except TimeoutError as error:
            report.note("evictions", eviction_count(group))
            report.misses.append(str(error))
        finally:
            kill_workers(group)
            broker.kill()

    if report.misses:
        sys.exit("missed: " + "; ".join(report.misses))
    if not options.keep_logs:
        shutil.rmtree(work)


if __name__ == "__main__":
    main()
