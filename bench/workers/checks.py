"""Checks a large idle group, or the pauses during failover, against fixed limits. Exits with 1 if one is missed."""

# The shared modules of the benchmarks have no annotations, and `common` is found through PYTHONPATH.
# mypy: allow-untyped-calls, disable-error-code="import-not-found,misc"

import argparse
import collections
import concurrent.futures
import contextlib
import http.client
import json
import pathlib
import re
import shutil
import signal
import struct
import subprocess
import sys
import tempfile
import time
import urllib.parse
from collections.abc import Callable, Iterator
from typing import Any

import common
import oracle
from group import Group

# `Group` commits every second unless it is given the worker's default.
DEFAULT_SETTINGS = {"offset.flush.interval.ms": "60000"}
SINK_TOPIC = "empty"
CLIENTS = 16
# A group has come to rest when it has written nothing for this long.
QUIET_SECONDS = 3
# A new worker advertises a longer lease for its first seconds, which would lengthen the takeover.
WARM_UP_SECONDS = 6
# How long the sources keep running after a change, so that their records show the end of the pause.
AFTER_SECONDS = 0.5
KILL_PAUSE_MAX_SECONDS = 1.5
STOP_PAUSE_MAX_SECONDS = 1.0
RESTART_PAUSE_MAX_SECONDS = 3.0


class Report:
    """Prints each figure as it is measured, and remembers the missed limits."""

    def __init__(self) -> None:
        self.misses: list[str] = []

    def note(self, what: str, value: object) -> None:
        print(f"{what}: {value:.2f}" if isinstance(value, float) else f"{what}: {value}", flush=True)

    def check(self, what: str, value: float, limit: float) -> None:
        is_missed = value > limit
        self.note(f"{what} (at most {limit:g}{', MISSED' if is_missed else ''})", value)
        if is_missed:
            self.misses.append(what)


class Broker(common.Broker):
    """Creates topics with the worker's command line, so that no other program has to be built."""

    def __init__(self, work: pathlib.Path, node: str) -> None:
        super().__init__(work)
        self.node = node

    def create_topic(self, name: str) -> None:
        command = [self.node, "topics", "--bootstrap-servers", self.address, "create", name]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def record_counts(self, prefix: str) -> collections.Counter[str]:
        """Returns the end offsets of each topic with this prefix, summed over its partitions."""
        counts: collections.Counter[str] = collections.Counter()
        for partition in (self.work / "broker").glob(f"{prefix}*"):
            counts[partition.name.rpartition("-")[0]] += end_offset(partition)

        return counts

    def request_count(self) -> int:
        """Returns the TCP segments with data that clients have sent on open connections, about one per request."""
        sockets = subprocess.run(["ss", "-tinH", "dst", self.address], check=True, capture_output=True, text=True)

        return sum(map(int, re.findall(r"data_segs_out:(\d+)", sockets.stdout)))


def end_offset(partition: pathlib.Path) -> int:
    """Reads the batch headers of the partition's last segment, which does not add to the broker's load."""
    segment = max(partition.glob("*.log"), default=None)
    if segment is None:
        return 0

    header = struct.Struct(">qi11xi")
    data, position, end = segment.read_bytes(), 0, int(segment.stem)
    while position + header.size <= len(data):
        base_offset, length, last_offset_delta = header.unpack_from(data, position)
        position, end = position + 12 + length, base_offset + last_offset_delta + 1

    return end


def get(port: int, path: str) -> Any:
    status, text = common.request(port, "GET", path)
    if status != 200:
        raise ConnectionError(f"GET {path} returned {status}: {text}")

    return json.loads(text)


def is_steady(group: Group) -> bool:
    """Returns whether exactly the live workers are settled members, and every unit runs on its owner."""
    port, unit_count = group.alive()[0]["port"], 2 * len(group.names)
    members = get(port, "/cluster?units=false")["members"]
    settled = {member["worker_id"] for member in members if member["settled"]}
    if len(members) != len(settled) or settled != {worker["id"] for worker in group.alive()}:
        return False
    if sum(member["load"] for member in members) != unit_count:
        return False

    pages = [get(port, "/cluster")]
    while "next" in pages[-1]:
        pages.append(get(port, "/cluster?after=" + urllib.parse.quote(pages[-1]["next"])))

    units = [unit for page in pages for unit in page["units"]]
    running = [unit for unit in units if unit["state"] == "RUNNING" and unit["holder"] and not unit["waiting"]]

    return sum(unit["holder"]["worker_id"] == unit["owner"] for unit in running) == unit_count


def wait_until_steady(group: Group, seconds: float) -> None:
    for _ in common.patience(seconds, 0.02 + len(group.names) / 10_000, "a steady group"):
        for worker in group.alive():
            worker["process"].check_alive()

        with contextlib.suppress(OSError, http.client.HTTPException):
            if is_steady(group):
                return


def internal_records(group: Group) -> collections.Counter[str]:
    counts: collections.Counter[str] = group.broker.record_counts(group.name)

    return counts


def wait_until_quiet(group: Group) -> None:
    """Gives the last statuses time to arrive. If records keep coming, the next measurement shows them."""
    for _ in range(5):
        before = internal_records(group)
        time.sleep(QUIET_SECONDS)
        if internal_records(group) == before:
            return


def eviction_count(group: Group) -> int:
    logs = (worker["place"] / "worker.log" for worker in group.workers)

    return sum(log.read_text(errors="replace").count(" evicted: ") for log in logs)


def create_idle_connectors(group: Group, count: int, sink_count: int) -> None:
    source = group.idle()
    sink = {"connector.class": "FileStreamSink", "topics": SINK_TOPIC, "file": str(group.place / "output")}

    def create(number: int) -> None:
        config = {**(sink if number < sink_count else source), "tasks.max": "1"}
        port = group.workers[number % len(group.workers)]["port"]
        for _ in common.patience(common.REQUEST_SECONDS, 0.5, f"connector c{number}"):
            status, text = common.request(port, "PUT", f"/connectors/c{number}/config", config)
            if status in (200, 201):
                return
            if status < 500 and status != 409:
                raise RuntimeError(f"the creation of c{number} returned {status}: {text}")

    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as clients:
        list(clients.map(create, range(count)))

    group.names += [f"c{number}" for number in range(count)]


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
    create_idle_connectors(group, options.connectors, round(options.connectors * options.sink_share))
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

    parser = argparse.ArgumentParser(prog="bench/workers/run-checks", description=__doc__)
    checks = parser.add_subparsers(required=True)
    style: dict[str, Any] = {"parents": [shared], "formatter_class": argparse.ArgumentDefaultsHelpFormatter}

    large = checks.add_parser("large", help="many workers with many idle connectors", **style)
    large.set_defaults(check=check_large_group)
    large.add_argument("--workers", type=int, default=30, help="the size of the group, at least 2")
    large.add_argument("--connectors", type=int, default=3000, help="idle connectors with one task each")
    large.add_argument("--sink-share", type=float, default=0.5, help="the fraction of them that are sinks")
    large.add_argument("--idle-seconds", type=float, default=20, help="the duration of the idle measurement")
    large.add_argument("--busy-loops", type=int, default=4, help="processes that compete for the CPU")
    large.add_argument("--busy-seconds", type=float, default=60, help="how long they run")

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
            # A graceful stop would hand all units from each worker to the next.
            for worker in group.alive():
                worker["process"].child.kill()
                worker["process"].child.wait()

            broker.kill()

    if report.misses:
        sys.exit("missed: " + "; ".join(report.misses))
    if not options.keep_logs:
        shutil.rmtree(work)


if __name__ == "__main__":
    main()
