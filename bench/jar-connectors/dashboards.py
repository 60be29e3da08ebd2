"""Runs the queries of Grafana dashboards on a Prometheus that scrapes a worker's JMX exporter port."""

import argparse
import json
import re
import urllib.parse
import urllib.request
from pathlib import Path

import servers
from servers import HOST, wait_until

from cluster import JAVA, NODE, new_cluster

# The labels that Debezium's and Strimzi's dashboards expect from the scrape configuration.
TARGET_LABELS = {"instance": "worker", "kubernetes_pod_name": "worker", "strimzi_io_kind": "KafkaConnect"}


def read_queries(dashboard: Path) -> list[str]:
    """Makes the dashboard's variables match any value, and removes filters that hide zeros."""
    queries = [json.loads(text) for text in re.findall(r'"expr":\s*("(?:[^"\\]|\\.)+")', dashboard.read_text())]
    return [re.sub(r'=~?"\$[^"]*"', '=~".*"', query).strip().removesuffix("!= 0") for query in queries]


def query_labels(port: int, query: str) -> list[str]:
    with urllib.request.urlopen(f"http://{HOST}:{port}/api/v1/query?query={urllib.parse.quote(query)}") as response:
        return [json.dumps(series["metric"], sort_keys=True) for series in json.load(response)["data"]["result"]]


def has_enough_scrapes(port: int) -> bool:
    try:
        return bool(query_labels(port, "count_over_time(jmx_scrape_duration_seconds[5m]) >= 2"))
    except OSError:
        return False


def run_queries(options: argparse.Namespace, side: str, brokers: str, work: Path) -> dict[str, set[str]]:
    """Returns the label sets in each query's result."""
    exporter = f"{HOST}:{servers.free_port()}"
    job = {"job_name": "prometheus", "static_configs": [{"targets": [exporter], "labels": TARGET_LABELS}]}
    config = work / "prometheus.yml"
    timing = {"scrape_interval": "15s", "scrape_timeout": "15s"}
    config.write_text(json.dumps({"global": timing, "scrape_configs": [job]}))

    port = servers.free_port()
    command = ["prometheus", f"--config.file={config}", f"--storage.tsdb.path={work / side}"]
    command += [f"--web.listen-address={HOST}:{port}"]
    queries = [query for dashboard in options.dashboard for query in read_queries(dashboard)]

    with new_cluster(options, side, brokers, work, size=1) as cluster:
        agent = f"-javaagent:{options.exporter.resolve()}={exporter}:{options.rules.resolve()}"
        cluster.workers[0].start(JAVA_TOOL_OPTIONS=f"{agent} -XX:TieredStopAtLevel=1")
        cluster.wait_for_delivery()

        with servers.server(command, work / "prometheus.log", port):
            wait_until("two scrapes", lambda: has_enough_scrapes(port), 1)
            group = cluster.workload.group
            return {query: {labels.replace(group, "") for labels in query_labels(port, query)} for query in queries}


def compare(options: argparse.Namespace, brokers: str, work: Path) -> None:
    java = run_queries(options, JAVA, brokers, work)
    node = run_queries(options, NODE, brokers, work)

    for dashboard in options.dashboard:
        queries = read_queries(dashboard)
        with_data = [query for query in queries if java[query]]
        different = [query for query in with_data if java[query] != node[query]]
        print(
            f"{dashboard.name}: {len(queries)} queries; with data: {len(with_data)} on {JAVA}, "
            f"{sum(bool(node[query]) for query in queries)} on {NODE}; different: {len(different)}"
        )
        for query in different:
            print(f"  {query}\n    {JAVA}: {sorted(java[query])}\n    {NODE}: {sorted(node[query])}")
