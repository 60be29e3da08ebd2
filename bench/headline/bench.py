"""Measures the headline figures beside Kafka's Java worker. See bench/methods.md."""

import argparse
import contextlib
import functools
import itertools
import os
import re
import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from pathlib import Path

import application
import database
import generate
import jars
import results
import rounds
import streams
from common import ROOT, plugin_folder, raise_open_files
from context import Context, RoundTooShort, Workload
from kafka_client import Kafka
from results import BASELINE, EMBEDDED, JAVA, NODE, SUBSCRIPTION, Results, Run, Sample

SIDES = [NODE, EMBEDDED, SUBSCRIPTION, JAVA]
APPLICATION_WORKLOADS = [row.workload for row in results.APPLICATION_ROWS]
WORKLOADS: dict[str, Callable[[Context], contextlib.AbstractContextManager[Workload]]] = {
    "file-source": streams.file_source,
    "file-sink": streams.file_sink,
    "mirror-batches": functools.partial(streams.mirror_topic, exactly_once=False),
    "mirror-exactly-once": functools.partial(streams.mirror_topic, exactly_once=True),
    "database": database.copy,
    "jars": jars.start_and_kill,
    **{kind: functools.partial(application.workload, kind=kind) for kind in APPLICATION_WORKLOADS},
}
# Deleted topics must not fill the disk, and a cold start of many JVMs must not make the broker miss its heartbeats.
BROKER_SETTINGS = {
    "log.segment.delete.delay.ms": 0,
    "log.initial.task.delay.ms": 0,
    "broker.session.timeout.ms": 120_000,
}
# A JVM counts as warm once its compilers use less than this share of its CPU time.
WARM_JIT_SHARE = 0.1
ATTEMPTS_MAX = 8
PUBLISHED_ROUNDS_MIN = 3
ROUND_NUMBERS = itertools.count(1)


def measure(workload: Workload, side: str, label: str) -> Sample:
    for _ in range(ATTEMPTS_MAX):
        try:
            sample = workload.measure(side, f"round{next(ROUND_NUMBERS)}_{side}")
        except RoundTooShort:
            log(f"{label}, {side}: too short, repeating with more records")
            continue

        sample = {key: round(value, 3) for key, value in sample.items()}
        log(f"{label}, {side}: {sample}")
        return sample

    raise RuntimeError(f"{label} is still too short after {ATTEMPTS_MAX} attempts")


def log(message: str) -> None:
    print(time.strftime("%T"), message, file=sys.stderr)


def warm_up(workload: Workload, side: str, name: str, scale: float) -> None:
    limit = workload.warm_ups_max if scale >= 1 else min(workload.warm_ups_max, 1)

    for _ in range(limit):
        if measure(workload, side, f"{name}, warm-up").get("jit_share", 0) < WARM_JIT_SHARE:
            return


def run_workload(options: argparse.Namespace, context: Context, name: str) -> Run:
    version = subprocess.check_output([context.node, "--version"], text=True).strip()
    run = Run(version=version, machine=describe_machine(), rounds=[])

    with WORKLOADS[name](context) as workload:
        for side in workload.sides:
            if side not in (SUBSCRIPTION, EMBEDDED):
                warm_up(workload, side, name, context.scale)

        # Otherwise the kernel would write the inputs to disk during a round.
        os.sync()

        for number in range(1, options.rounds + 1):
            order = workload.sides if number % 2 else workload.sides[::-1]
            run["rounds"].append({side: measure(workload, side, f"{name}, round {number}") for side in order})
            save(options, name, run)
    return run


def save(options: argparse.Namespace, name: str, run: Run) -> None:
    results.store(options.json or ROOT / "target/headline.json", name, run)

    required_sides = {NODE, SUBSCRIPTION, EMBEDDED if name in APPLICATION_WORKLOADS else JAVA}
    has_defaults = options.compression == "lz4" and not options.replicate
    is_representative = options.scale >= 1 and required_sides <= options.sides and has_defaults
    if is_representative and len(run["rounds"]) >= PUBLISHED_ROUNDS_MIN and not options.json:
        results.store(results.PUBLISHED, name, run)


def describe_machine() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return f"{os.cpu_count()} cores ({model[1] if model else os.uname().machine})"


def run_all(options: argparse.Namespace, work: Path) -> Results:
    """Omits the workloads that fail."""
    binaries = {NODE: options.node} | ({BASELINE: options.baseline} if options.baseline else {})
    sides = [side for side in (*binaries, JAVA) if side == BASELINE or side in options.sides]
    database_sides = tuple(side for side in (EMBEDDED, SUBSCRIPTION) if side in options.sides)
    plugin_folder(work)

    broker = rounds.broker(work)
    broker.settings = BROKER_SETTINGS
    # The program that would create a first topic is not built.
    broker.create_topic = lambda _name: None

    measured = {}
    with broker:
        kafka = Kafka(broker.address)
        context = Context(binaries, sides, options.scale, options.compression, work, broker, kafka, database_sides)
        context.prefers_replicate = options.replicate
        for name in options.workloads:
            try:
                measured[name] = run_workload(options, context, name)
            except Exception:  # noqa: BLE001
                traceback.print_exc()
    return measured


def executable(path: str) -> str:
    if not os.path.isfile(path) or not os.access(path, os.X_OK):
        raise argparse.ArgumentTypeError(f"{path} is not an executable file")
    return os.path.abspath(path)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/headline/run", description=__doc__)
    add = parser.add_argument
    add("--node", type=executable, default="target/release/connect-node", help="the binary to measure")
    add("--baseline", type=executable, help="an older binary; fail if --node is more than 10 %% slower")
    add("--sides", default=",".join(SIDES), help="any of %(default)s")
    add("--no-java", action="store_true", help="omit the Java worker")
    add("--replicate", action="store_true", help="measure `replicate` instead of `copy`")
    add("--workloads", default=",".join(WORKLOADS), help="any of %(default)s")
    add("--rounds", type=int, default=5, help="measured rounds of each side (default 5)")
    add("--scale", type=float, default=1, help="multiplies the size and duration of a round (default 1)")
    add("--compression", default="lz4", choices=["lz4", "zstd", "gzip", "snappy"], help="of the mirror (default lz4)")
    add("--json", type=Path, help="write the samples only to this file")
    options = parser.parse_args()

    options.workloads = list(dict.fromkeys(options.workloads.split(",")))
    if set(options.workloads) - set(WORKLOADS):
        parser.error(f"--workloads takes {', '.join(WORKLOADS)}")
    if options.rounds < 1 or options.scale <= 0:
        parser.error("--rounds and --scale must be positive")

    options.sides = set(options.sides.split(",")) - ({JAVA} if options.no_java else set())
    if not options.sides or options.sides - set(SIDES):
        parser.error(f"--sides takes {', '.join(SIDES)}")
    if NODE not in options.sides and (options.baseline or set(options.workloads) - set(APPLICATION_WORKLOADS)):
        parser.error(f"--sides needs {NODE} for --baseline, and for all but {', '.join(APPLICATION_WORKLOADS)}")
    return options


def main() -> None:
    options = parse_options()
    raise_open_files()

    with rounds.workplace("headline") as work:
        measured = run_all(options, work)

        print(generate.tables(measured))
        for row, speed in results.speedups(measured, BASELINE, results.ALL_ROWS).items():
            print(f"{row.title}: {speed.median:.2f} ({speed.low:.2f}–{speed.high:.2f}) times the baseline's speed")

        if failed := [name for name in options.workloads if name not in measured]:
            sys.exit(f"FAILED: {', '.join(failed)}")

    if regressions := results.regressions(measured):
        sys.exit(f"FAILED: {'; '.join(regressions)}")


if __name__ == "__main__":
    main()
