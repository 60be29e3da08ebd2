"""Checks that the health overview of many connectors is quick."""

import argparse
import statistics
import subprocess
import time
from collections.abc import Callable

from group import Group
from harness import SINK_TOPIC, Report, create_idle_connectors, get, wait_until_steady

ROUNDS = 7
SINK_SHARE = 0.5
# Longer than a worker caches the responses of the others.
PAUSE_SECONDS = 1.1
RESPONSE_MAX_SECONDS = 1


def cost(group: Group, action: Callable[[], object]) -> tuple[float, float]:
    """Returns the seconds that the action takes, and the CPU seconds that the workers use meanwhile."""
    cpu_before = group.cpu_seconds()["the workers"]
    started_at = time.monotonic()

    action()

    return time.monotonic() - started_at, group.cpu_seconds()["the workers"] - cpu_before


def measure(group: Group, what: str, request: Callable[[], object], report: Report) -> None:
    times = []
    cpu_times = []
    for _ in range(ROUNDS):
        idle_seconds, idle_cpu = cost(group, lambda: time.sleep(PAUSE_SECONDS))
        seconds, cpu = cost(group, request)

        times.append(seconds)
        cpu_times.append(cpu - idle_cpu * seconds / idle_seconds)

    report.check(f"{what}: median time, s", statistics.median(times), RESPONSE_MAX_SECONDS)
    report.note(f"{what}: CPU time on all workers, ms", 1000 * statistics.mean(cpu_times))


def check_overview(group: Group, options: argparse.Namespace, report: Report) -> None:
    group.broker.create_topic(SINK_TOPIC)
    group.start(options.workers)
    wait_until_steady(group, options.limit_seconds)

    create_idle_connectors(group, options.connectors, SINK_SHARE, options.workers)
    wait_until_steady(group, options.limit_seconds)

    port = group.workers[0]["port"]
    measure(group, "GET /overview", lambda: get(port, "/overview"), report)

    command = [group.node, "status", "--url", f"http://127.0.0.1:{port}"]
    measure(group, "status", lambda: subprocess.run(command, check=True, stdout=subprocess.DEVNULL), report)
