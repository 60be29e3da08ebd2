"""Measures how long sources pause when workers fail. The header of bench/failover/run has the method."""

import argparse
import contextlib
import dataclasses
import itertools
import json
import pathlib
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable

import common
from pods import Broker, Pod, create_network

SOURCE_COUNT = 6
RECORDS_PER_SECOND = 50
# Lets the workers learn of each other, and of a blocked network.
WARM_UP_SECONDS = 6
# Lets every source write again before its topic is read.
AFTER_SECONDS = 2
STEADY_SECONDS_MAX = 120


class Group:
    def __init__(self, broker: Broker, name: str, has_proxies: bool) -> None:
        self.broker = broker
        self.name = name
        self.has_proxies = has_proxies
        self.pods: list[Pod] = []
        self.topics: list[str] = []

    def add_pod(self) -> None:
        self.pods.append(Pod(self.broker, self.name, self.has_proxies))

    def add_source(self) -> None:
        topic = f"{self.name}-{len(self.topics)}"
        config = {
            "connector.class": "VerifiableSourceConnector",
            "topic": topic,
            "throughput": str(RECORDS_PER_SECOND),
            # Each record then has its number and its time.
            "complete.record.data": "true",
            "value.converter": "org.apache.kafka.connect.json.JsonConverter",
            "value.converter.schemas.enable": "false",
        }

        self.broker.create_topic(topic)
        self.pods[0].request("PUT", f"/connectors/{topic}/config", config)
        self.topics.append(topic)

    def is_steady(self) -> bool:
        """Returns whether exactly the running workers are settled members, and every unit runs on its owner."""
        pods = [pod for pod in self.pods if pod.is_running()]
        if not pods:
            raise RuntimeError(f"no worker of {self.name} is running")

        cluster = pods[0].request("GET", "/cluster")
        members = {member["worker_id"]: member["settled"] for member in cluster["members"]}
        held = [unit for unit in cluster["units"] if unit["holder"] and unit["holder"]["worker_id"] == unit["owner"]]
        running = [unit for unit in held if unit["state"] == "RUNNING" and not unit["waiting"]]

        return members == {pod.worker_id: True for pod in pods} and len(running) == 2 * len(self.topics)

    def wait_until_steady(self) -> None:
        for _ in common.patience(STEADY_SECONDS_MAX, 0.2, f"a steady group {self.name}"):
            # A worker may not listen yet.
            with contextlib.suppress(OSError):
                if self.is_steady():
                    return

    def sources_on(self, pod: Pod) -> int:
        statuses = pod.request("GET", "/connectors?expand=status").values()

        return sum(task["worker_id"] == pod.worker_id for entry in statuses for task in entry["status"]["tasks"])

    def close(self) -> None:
        for pod in self.pods:
            pod.close()


def kill_pod(group: Group) -> None:
    group.pods[0].kill_worker()
    group.pods[0].unplug()


def lose_machine(pods: list[Pod]) -> None:
    """No connection is closed."""
    for pod in pods:
        pod.unplug()

    for pod in pods:
        pod.kill_worker()


def replace_only_worker(group: Group) -> None:
    lose_machine(group.pods)
    group.add_pod()


@dataclasses.dataclass
class Failure:
    description: str
    # Affects the first pods.
    cause: Callable[[Group], None] = lambda group: group.pods[0].kill_worker()
    worker_count: int = 3
    has_proxies: bool = False
    blocks_peers: bool = False


FAILURES = {
    "shutdown": Failure("A worker shuts down, as in a rolling update", lambda group: group.pods[0].shut_down()),
    "kill": Failure("A process is killed, and its address stays"),
    "kill-pod": Failure("A pod is killed, and its address vanishes", kill_pod),
    "proxy": Failure(
        "A process is killed, and an HTTP proxy such as a mesh's sidecar keeps its port open", has_proxies=True
    ),
    "blocked": Failure("A process is killed, and the workers cannot reach each other", blocks_peers=True),
    "lose-one": Failure("A machine with one of three workers is lost", lambda group: lose_machine(group.pods[:1])),
    "lose-two": Failure("A machine with two of three workers is lost", lambda group: lose_machine(group.pods[:2])),
    "replace": Failure(
        "The only worker is lost, and is replaced at once at a new address", replace_only_worker, worker_count=1
    ),
}


def prepare(group: Group, failure: Failure) -> None:
    for _ in range(failure.worker_count):
        group.add_pod()
    group.wait_until_steady()

    for _ in range(SOURCE_COUNT):
        group.add_source()
    group.wait_until_steady()

    # The failure must hit a source.
    group.pods.sort(key=group.sources_on, reverse=True)

    if failure.blocks_peers:
        for pod in group.pods:
            pod.block_peers()

    time.sleep(WARM_UP_SECONDS)


def longest_pause(broker: Broker, topic: str, failed_at: float, steady_at: float) -> float:
    lines = broker.topics("tail", topic, "--from-beginning", "--once").splitlines()
    records = [json.loads(line) for line in lines]

    numbers = {record["seqno"] for record in records}
    if len(numbers) != max(numbers) - min(numbers) + 1:
        raise RuntimeError(f"{topic} has lost records")

    times: list[float] = sorted(record["time_ms"] / 1000 for record in records)
    if times[-1] < steady_at:
        raise RuntimeError(f"the source of {topic} has not resumed")

    return max(later - earlier for earlier, later in itertools.pairwise(times) if later > failed_at)


def measure(broker: Broker, name: str, failure: Failure) -> float:
    with contextlib.closing(Group(broker, name, failure.has_proxies)) as group:
        prepare(group, failure)

        failed_at = time.time()
        failure.cause(group)
        group.wait_until_steady()

        steady_at = time.time()
        time.sleep(AFTER_SECONDS)

    return max(longest_pause(broker, topic, failed_at, steady_at) for topic in group.topics)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/failover/run", description=__doc__)
    parser.add_argument("failures", nargs="*", metavar="FAILURE", help=f"any of {', '.join(FAILURES)}; all by default")
    parser.add_argument("--node", default=str(common.ROOT / "target/release/connect-node"), help="the worker binary")
    parser.add_argument("--kafka-libs", type=pathlib.Path, default=common.LIB, help="the directory of Kafka's JARs")

    options = parser.parse_args()
    if unknown := set(options.failures) - set(FAILURES):
        parser.error(f"unknown failures: {', '.join(sorted(unknown))}")

    return options


def main() -> None:
    options = parse_options()
    common.LIB = options.kafka_libs
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    create_network()

    work = pathlib.Path(tempfile.mkdtemp(prefix="failover-"))
    print(f"logs, which are kept after an error: {work}", file=sys.stderr)

    with Broker(work, options.node) as broker:
        print("| Failure | Delay |\n| --- | ---: |")

        for name in options.failures or FAILURES:
            seconds = measure(broker, name, FAILURES[name])
            print(f"| {FAILURES[name].description} | {seconds:.1f} s |", flush=True)

    shutil.rmtree(work)


if __name__ == "__main__":
    main()
