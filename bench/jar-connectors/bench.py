"""Compares a cluster of connectors from JARs on connect-node and on Kafka's Java worker."""

import argparse
import json
import shutil
import signal
import statistics
import sys
import tempfile
import time
from pathlib import Path

import dashboards
import servers

from cluster import JAVA, LIBS, NODE, TARGET, WARM_UP_SECONDS, Cluster, new_cluster

STEADY_SECONDS = 15
# Longer than task.shutdown.graceful.timeout.ms, so that a slow stop has had its effect.
OBSERVATION_SECONDS = 6
# Each figure's title, and the highest acceptable ratio to Java.
FIGURES = {
    "memory": ("Memory of both workers, MiB", 0.7),
    "start": ("Cold start until all connectors deliver, s", 0.7),
    "start_cpu": ("CPU time of the cold start, s", 1),
    "steady_cpu": ("Steady CPU, % of a core", 1),
    "source_gap": ("Longest gap of a source after `kill -9`, s", 0.25),
    "sink_gap": ("Longest gap of a sink after `kill -9`, s", 0.25),
    "survivor_memory": ("Memory of the surviving worker, MiB", 1),
    "rolling_gap": ("Longest gap in a rolling restart, s", 0.5),
}

Figures = dict[str, float]


def steady_state(cluster: Cluster) -> Figures:
    time.sleep(WARM_UP_SECONDS)

    before = cluster.cpu_seconds()
    time.sleep(STEADY_SECONDS)
    return {"steady_cpu": 100 * (cluster.cpu_seconds() - before) / STEADY_SECONDS, "memory": cluster.pss_mib()}


def failover(cluster: Cluster) -> Figures:
    since = time.monotonic()
    cluster.workers[1].kill()
    cluster.wait_for_delivery()

    workload = cluster.workload
    return {
        "source_gap": workload.longest_gap(workload.cdc + workload.mirrors, since),
        "sink_gap": workload.longest_gap(workload.sinks, since),
        "survivor_memory": cluster.pss_mib(),
    }


def rolling_restart(cluster: Cluster) -> Figures:
    survivor, killed = cluster.workers
    since = time.monotonic()
    killed.start()
    cluster.wait_for_balance(killed)

    survivor.stop()
    survivor.start()
    cluster.wait_for_balance(survivor)

    # The last tasks may still be moving.
    time.sleep(2)
    cluster.wait_for_delivery()
    return {"rolling_gap": cluster.workload.longest_gap(cluster.workload.names, since)}


def measure(cluster: Cluster) -> Figures:
    figures: Figures = {}
    for phase in (Cluster.cold_start, steady_state, failover, rolling_restart):
        figures |= phase(cluster)
    return figures | {"restarted_tasks": cluster.restarted_tasks}


def compare(options: argparse.Namespace, brokers: str, work: Path) -> None:
    rounds: dict[str, list[Figures]] = {JAVA: [], NODE: []}
    for side in [JAVA, NODE] * options.rounds:
        with new_cluster(options, side, brokers, work) as cluster:
            rounds[side].append(measure(cluster))
        print(side, json.dumps(rounds[side][-1]), file=sys.stderr)

    print("| Measurement | Java workers | connect-node | Ratio | Target |\n| --- | ---: | ---: | ---: | --- |")
    for key, (title, target) in FIGURES.items():
        java = statistics.median(figures[key] for figures in rounds[JAVA])
        node = statistics.median(figures[key] for figures in rounds[NODE])
        verdict = "met" if node <= target * java else "missed"
        print(f"| {title} | {java:,.1f} | {node:,.1f} | {node / java:.2f} | {target}: {verdict} |")


def repeat_cold_starts(options: argparse.Namespace, brokers: str, work: Path) -> None:
    for number in range(1, options.cold_starts + 1):
        with new_cluster(options, NODE, brokers, work) as cluster:
            seconds = cluster.cold_start()["start"]
            time.sleep(OBSERVATION_SECONDS)
            cluster.wait_for_delivery()

            incidents = [line for worker in cluster.workers for line in worker.jvm_incidents()]
            if cluster.restarted_tasks:
                incidents.append(f"{cluster.restarted_tasks} tasks failed")
            if incidents:
                sys.exit("\n".join([f"Cold start {number} FAILED:", *incidents]))

        print(f"Cold start {number}: {seconds:.1f} s, no JVM killed and no connector isolated", flush=True)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/jar-connectors/run", description=__doc__)
    parser.add_argument("--node", default=TARGET / "release/connect-node", help="the binary to measure")
    parser.add_argument("--rounds", type=int, default=1, help="runs of each side (default 1)")
    parser.add_argument("--connectors", type=int, default=24, help="at least 3 (default 24)")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="a setting for connect-node")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--cold-starts", type=int, default=0, metavar="N", help="only check N starts of connect-node")
    mode.add_argument("--dashboard", type=Path, action="append", help="only compare the queries in this Grafana file")
    parser.add_argument("--exporter", type=Path, help="the JMX exporter's JAR, for --dashboard")
    parser.add_argument("--rules", type=Path, help="the JMX exporter's configuration, for --dashboard")

    options = parser.parse_args()
    if options.connectors < 3 or options.rounds < 1 or options.cold_starts < 0:
        parser.error("--connectors must be at least 3, and --rounds and --cold-starts at least 1")
    if options.dashboard and not (options.exporter and options.rules):
        parser.error("--dashboard needs --exporter and --rules")
    return options


def main() -> None:
    options = parse_options()
    # Stop the servers on SIGTERM too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    work = Path(tempfile.mkdtemp(prefix="bench-jars-"))
    print(f"Logs are in {work}, which is kept if the run fails.", file=sys.stderr)

    with servers.broker(work, LIBS) as brokers:
        if options.cold_starts:
            repeat_cold_starts(options, brokers, work)
        elif options.dashboard:
            dashboards.compare(options, brokers, work)
        else:
            compare(options, brokers, work)
    shutil.rmtree(work)


if __name__ == "__main__":
    main()
