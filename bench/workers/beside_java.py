"""Measures how late records arrive on connect-node and on Java workers while a broker or a worker is slow or dead.

Exits with 1 if connect-node loses a line, repeats more records than Java, or takes over twice its time plus a second.
"""

import argparse
import collections
import contextlib
import math
import pathlib
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable
from typing import Any

import common
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition  # type: ignore[import-not-found]
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[import-not-found]
from relay import Relay, Rule
from worker import BOUND

SIDES = ("node", "java")
TOPICS = {side: [f"{side}-data-{index}" for index in range(4)] for side in SIDES}

# The first broker leads all data topics and never fails, so the records could always be written.
BROKERS = (1, 2, 3)
FAULTY_BROKER = 3
CONTROLLER = 100
CLUSTER_ID = "AAAAAAAAAAAAAAAAAAAAAQ"

LINE_INTERVAL_SECONDS = 0.05
FREEZE_SECONDS = 4
# Long enough for a killed broker to leave the in-sync replicas.
DRAIN_SECONDS = 20
TIMEOUT_SECONDS = 300

# For each line of a topic, the times at which the broker appended it. A line is the time at which it was written.
Arrivals = dict[float, list[float]]


class Testbed:
    """Three brokers behind relays, and two workers of each side. Everything stops when `stack` closes."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.stack = stack
        self.work = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="beside-java-")))
        self.addresses = {node: f"127.0.0.1:{common.free_port()}" for node in (CONTROLLER, *BROKERS)}
        self.relays = {broker: Relay(common.free_port()) for broker in BROKERS}
        self.client_settings = {"bootstrap.servers": self.addresses[BROKERS[0]], "log_level": 0}
        self.processes: dict[str, Any] = {}

    def spawn(self, name: str, command: list[Any]) -> None:
        process = common.Process([*BOUND, *command], self.work / f"{name}.log")

        self.processes[name] = process
        self.stack.callback(process.stop, 0)

    def wait(self, what: str, is_done: Callable[..., bool], *arguments: Any) -> None:
        for _ in common.patience(TIMEOUT_SECONDS, 0.5, what):
            for process in self.processes.values():
                process.check_alive()

            if is_done(*arguments):
                return

    def kafka_settings(self, node: int) -> dict[str, object]:
        settings = {
            "node.id": node,
            "log.dirs": self.work / f"kafka{node}",
            "controller.quorum.voters": f"{CONTROLLER}@{self.addresses[CONTROLLER]}",
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,DIRECT:PLAINTEXT,RELAYED:PLAINTEXT",
            "inter.broker.listener.name": "DIRECT",
            "min.insync.replicas": 2,
            "offsets.topic.num.partitions": 3,
            "transaction.state.log.num.partitions": 3,
            "log.cleaner.dedupe.buffer.size": 8 << 20,
        }
        if node == CONTROLLER:
            return settings | {"process.roles": "controller", "listeners": f"CONTROLLER://{self.addresses[node]}"}

        direct = f"DIRECT://{self.addresses[node]}"
        return settings | {
            "process.roles": "broker",
            "listeners": f"{direct},RELAYED://127.0.0.1:{self.relays[node].target}",
            "advertised.listeners": f"{direct},RELAYED://127.0.0.1:{self.relays[node].port}",
        }

    def start_kafka(self) -> None:
        java = ["java", "-Xmx400m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", common.class_path()]
        java.append("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")

        for node in self.addresses:
            properties = self.work / f"kafka{node}.properties"
            common.write_properties(properties, self.kafka_settings(node))

            format_storage = [*java, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", properties]
            subprocess.run(format_storage, check=True, stdout=subprocess.DEVNULL)
            self.spawn(f"kafka{node}", [*java, "kafka.Kafka", properties])

    def create_topics(self) -> None:
        admin = AdminClient(self.client_settings)
        self.wait("the brokers", lambda: len(admin.list_topics(timeout=TIMEOUT_SECONDS).brokers) == len(BROKERS))

        config = {"message.timestamp.type": "LogAppendTime"}
        names = [name for side in SIDES for name in TOPICS[side]]
        topics = [NewTopic(name, 1, replica_assignment=[list(BROKERS)], config=config) for name in names]

        for created in admin.create_topics(topics).values():
            created.result()

    def start_group(self, side: str, binary: pathlib.Path, input_file: pathlib.Path) -> None:
        servers = ",".join(f"127.0.0.1:{relay.port}" for relay in self.relays.values())
        settings = {f"{topic}.storage.replication.factor": "3" for topic in ("config", "offset", "status")}
        settings["plugin.discovery"] = "service_load"
        ports = [common.free_port(), common.free_port()]

        for index, port in enumerate(ports):
            directory = self.work / f"{side}{index}"
            directory.mkdir()
            properties = common.worker_properties(servers, directory, side, port, settings)

            if side == "java":
                common.plugin_folder(directory)
                self.spawn(directory.name, common.java_worker("-Xmx400m", properties))
            else:
                self.spawn(directory.name, [binary, "distributed", properties])

        for port in ports:
            self.wait(f"a {side} worker", common.answers, port)

        for topic in TOPICS[side]:
            self.wait(f"the connector {topic}", put_source, ports[0], topic, input_file)

    def delay(self, brokers: Iterable[int], round_trip: float, seconds: float) -> None:
        self.impair(brokers, Rule(delay=round_trip / 2), seconds)

    def impair(self, brokers: Iterable[int], rule: Rule, seconds: float) -> None:
        for broker in brokers:
            self.relays[broker].set(inbound=rule, outbound=rule)

        time.sleep(seconds)

        for relay in self.relays.values():
            relay.heal()

    def freeze_workers(self) -> None:
        workers = [self.processes[f"{side}0"].child for side in SIDES]
        for worker in workers:
            worker.send_signal(signal.SIGSTOP)

        time.sleep(FREEZE_SECONDS)

        for worker in workers:
            worker.send_signal(signal.SIGCONT)

    def kill_broker(self, seconds: float) -> None:
        self.processes.pop(f"kafka{FAULTY_BROKER}").child.kill()
        time.sleep(seconds)

    def read(self, topic: str) -> Arrivals:
        settings = {"group.id": "reader", "enable.auto.commit": False}
        arrivals: Arrivals = collections.defaultdict(list)

        with contextlib.closing(Consumer(self.client_settings | settings)) as consumer:
            partition = TopicPartition(topic, 0, OFFSET_BEGINNING)
            consumer.assign([partition])

            # The sources keep writing, so stop at the present end.
            position, end = consumer.get_watermark_offsets(partition, TIMEOUT_SECONDS)
            while position < end:
                message = consumer.poll(TIMEOUT_SECONDS)
                if message is None:
                    raise TimeoutError(f"cannot read the topic {topic}")

                if not message.error():
                    arrivals[float(message.value())].append(message.timestamp()[1] / 1000)
                    position = message.offset() + 1

        return arrivals


def put_source(port: int, topic: str, file: pathlib.Path) -> bool:
    """Returns whether the worker accepted the connector. A Java worker refuses it during a rebalance."""
    config = {"connector.class": "FileStreamSource", "file": str(file), "topic": topic}
    status, _ = common.request(port, "PUT", f"/connectors/{topic}/config", config)

    return status in (200, 201)


def feed(file: pathlib.Path, stop: threading.Event) -> None:
    with file.open("a", buffering=1) as output:
        while not stop.wait(LINE_INTERVAL_SECONDS):
            output.write(f"{time.time():.4f}\n")


def cause_faults(testbed: Testbed, seconds: float, calm_seconds: float) -> dict[str, tuple[float, float]]:
    """Returns the start and end of each situation, including the calm after it."""
    situations: dict[str, Callable[[], None]] = {
        "No fault": lambda: time.sleep(seconds),
        "All brokers are 300 ms away": lambda: testbed.delay(BROKERS, 0.3, seconds),
        "All brokers are 700 ms away": lambda: testbed.delay(BROKERS, 0.7, seconds),
        "Another broker is 2 s away": lambda: testbed.delay([FAULTY_BROKER], 2, seconds),
        "One worker is frozen": testbed.freeze_workers,
        "Another broker is unreachable": lambda: testbed.impair([FAULTY_BROKER], Rule(cut=True), seconds),
        "Another broker is killed": lambda: testbed.kill_broker(seconds),
    }

    windows = {}
    for name, cause in situations.items():
        start = time.time()
        cause()
        time.sleep(calm_seconds)
        windows[name] = (start, time.time())

    return windows


def measure(topics: list[Arrivals], lines: list[float], start: float, end: float) -> tuple[float, int]:
    """Returns the longest delay in a period, which is infinite if a line is missing, and the number of repeats."""
    written = [line for line in lines if start <= line < end]
    delay = max(arrivals.get(line, [math.inf])[0] - line for arrivals in topics for line in written)

    repeat_times = [again for arrivals in topics for times in arrivals.values() for again in times[1:]]
    return delay, sum(start <= again < end for again in repeat_times)


def report(windows: dict[str, tuple[float, float]], arrivals: dict[str, list[Arrivals]], lines: list[float]) -> bool:
    """Prints the results, and returns whether connect-node kept up in every situation."""
    print("| Situation | connect-node, s | Java, s | Repeats | Java's repeats | Result |")
    print("| --- | ---: | ---: | ---: | ---: | --- |")

    results = []
    for name, (start, end) in windows.items():
        delay, repeats = measure(arrivals["node"], lines, start, end)
        java_delay, java_repeats = measure(arrivals["java"], lines, start, end)

        is_met = math.isfinite(delay) and delay <= 2 * java_delay + 1 and repeats <= java_repeats
        results.append(is_met)

        verdict = "Met" if is_met else "Missed"
        print(f"| {name} | {delay:.1f} | {java_delay:.1f} | {repeats} | {java_repeats} | {verdict} |")

    return all(results)


def main() -> int:
    release_build = common.ROOT / "target/release/connect-node"

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--node", type=pathlib.Path, default=release_build, help="the binary to measure")
    parser.add_argument("--fault-seconds", type=float, default=15, help="the duration of a broker's fault")
    parser.add_argument("--calm-seconds", type=float, default=12, help="the time after each fault")
    options = parser.parse_args()

    with contextlib.ExitStack() as stack:
        testbed = Testbed(stack)
        testbed.start_kafka()
        testbed.create_topics()

        input_file = testbed.work / "input"
        stop_feeding = threading.Event()
        stack.callback(stop_feeding.set)
        threading.Thread(target=feed, args=(input_file, stop_feeding)).start()

        for side in SIDES:
            testbed.start_group(side, options.node, input_file)

        testbed.wait("the first records", lambda: all(testbed.read(topic) for side in SIDES for topic in TOPICS[side]))
        time.sleep(2 * options.calm_seconds)

        windows = cause_faults(testbed, options.fault_seconds, options.calm_seconds)
        time.sleep(DRAIN_SECONDS)

        arrivals = {side: [testbed.read(topic) for topic in TOPICS[side]] for side in SIDES}
        lines = [float(line) for line in input_file.read_text().split()]

    return 0 if report(windows, arrivals, lines) else 1


if __name__ == "__main__":
    sys.exit(main())
