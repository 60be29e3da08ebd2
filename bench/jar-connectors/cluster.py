"""Runs the workload on Java workers or connect-node workers, and reads their cost."""

import argparse
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import servers
from servers import HOST, wait_until
from workload import CONNECT, INTERNAL_TOPICS, Workload

JAVA = "Java"
NODE = "connect-node"
TARGET = Path(__file__).resolve().parents[2] / "target"
LIBS = TARGET / "kafka/lib"
# The defaults of Kafka's start scripts.
JAVA_OPTIONS = [
    *("-Xms256M", "-Xmx2G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"),
    *("-XX:+ExplicitGCInvokesConcurrent", "-XX:MaxInlineLevel=15"),
]
REPAIR_INTERVAL_SECONDS = 3
# Long enough for every connector to commit offsets.
WARM_UP_SECONDS = 12


class Worker:
    def __init__(self, options: argparse.Namespace, side: str, workload: Workload, directory: Path) -> None:
        directory.mkdir()
        self.address = f"{HOST}:{servers.free_port()}"
        self.log = directory / "worker.log"
        self.process: subprocess.Popen[bytes] | None = None

        settings: dict[str, object] = {
            "bootstrap.servers": workload.brokers,
            "group.id": workload.group,
            "listeners": f"http://{self.address}",
            "key.converter": f"{CONNECT}.json.JsonConverter",
            "value.converter": f"{CONNECT}.json.JsonConverter",
            "plugin.path": TARGET / "real-plugins",
            "offset.flush.interval.ms": 10_000,
        }
        for name in INTERNAL_TOPICS:
            settings |= {f"{name}.storage.topic": f"{workload.group}-{name}", f"{name}.storage.replication.factor": 1}

        if side == JAVA:
            settings["scheduled.rebalance.max.delay.ms"] = 0
            program = ["java", *JAVA_OPTIONS, "-cp", f"{LIBS}/*", f"{CONNECT}.cli.ConnectDistributed"]
        else:
            settings |= {"java.libs": LIBS, "java.cache.dir": directory / "cache"}
            settings.update(setting.split("=", 1) for setting in options.set)
            program = [os.path.abspath(options.node), "distributed"]
        self.command = [*program, str(servers.write_properties(directory / "worker.properties", settings))]

    def start(self, **variables: str) -> None:
        with self.log.open("a") as log:
            environment = os.environ | variables
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log, cwd=self.log.parent, env=environment)

    def stop(self) -> None:
        if self.process:
            self.process.terminate()
            self.process.wait(servers.TIMEOUT_SECONDS)

    def kill(self) -> None:
        """Kills the worker with its JVMs, as the loss of a container does."""
        for pid in self.processes():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        if self.process:
            self.process.wait()

    def processes(self) -> dict[int, list[str]]:
        """Returns the fields of /proc/PID/stat, from the state on, for the worker and its descendants."""
        if not self.process or self.process.poll() is not None:
            return {}

        stats = {}
        for pid in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError, IndexError):
                stats[int(pid)] = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()

        found = [self.process.pid]
        for parent in found:
            found += [pid for pid, stat in stats.items() if int(stat[1]) == parent]
        return {pid: stats[pid] for pid in found}

    def tasks(self) -> list[dict[str, Any]]:
        """Returns the statuses of the cluster's tasks, or none if this worker does not respond."""
        try:
            with urllib.request.urlopen(f"http://{self.address}/connectors?expand=status", timeout=3) as response:
                connectors = json.load(response)
        except OSError:
            return []

        return [task | {"name": name} for name, found in connectors.items() for task in found["status"]["tasks"]]

    def restart_failed_tasks(self) -> int:
        failed = [task for task in self.tasks() if task["state"] == "FAILED" and task["worker_id"] == self.address]
        for task in failed:
            url = f"http://{self.address}/connectors/{task['name']}/tasks/{task['id']}/restart"
            with contextlib.suppress(OSError):
                urllib.request.urlopen(urllib.request.Request(url, method="POST"), timeout=3).close()
        return len(failed)

    def jvm_incidents(self) -> list[str]:
        """Returns the log lines which show that a JVM was lost, or that a connector ran outside the main JVM."""
        log = self.log.read_text(errors="replace")
        starts = re.findall(r'started a Java process for plugins process="(?!validation").*', log)
        if not starts:
            return [f"{self.log} reports no JVM"]

        losses = re.findall(
            r"^.*(?:WARN|ERROR)(?=.*(?:Java process|JVM)).*(?:kill|moving|terminated).*", log, re.MULTILINE
        )
        return losses + [line for line in starts if 'process="shared"' not in line] + starts[1:]


class Cluster:
    def __init__(self, workload: Workload, workers: list[Worker]) -> None:
        self.workload = workload
        self.workers = workers
        self.restarted_tasks = 0
        self.next_repair = 0.0

    def cpu_seconds(self) -> float:
        """Includes the child processes that have exited."""
        stats = [stat for worker in self.workers for stat in worker.processes().values()]
        return sum(int(ticks) for stat in stats for ticks in stat[11:15]) / os.sysconf("SC_CLK_TCK")

    def pss_mib(self) -> float:
        lines = []
        for pid in [pid for worker in self.workers for pid in worker.processes()]:
            with contextlib.suppress(OSError):
                lines += Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
        return sum(int(line.split()[1]) for line in lines if line.startswith("Pss:")) / 1024

    def repair(self) -> None:
        """Restarts failed tasks. Java can start a task beside its old instance, which fails the JDBC sink."""
        if time.monotonic() >= self.next_repair:
            self.restarted_tasks += sum(worker.restart_failed_tasks() for worker in self.workers)
            self.next_repair = time.monotonic() + REPAIR_INTERVAL_SECONDS

    def cold_start(self) -> dict[str, float]:
        since = time.monotonic()
        for worker in self.workers:
            worker.start()
        self.wait_for_delivery()
        figures = {"start": time.monotonic() - since, "start_cpu": self.cpu_seconds()}

        self.wait_for_balance(self.workers[1])
        return figures

    def wait_for_delivery(self, names: list[str] | None = None) -> None:
        wanted = self.workload.sent + 1

        def is_delivered() -> bool:
            self.repair()
            return all(self.workload.newest[name] >= wanted for name in names or self.workload.names)

        wait_until("a new record from every connector", is_delivered)

    def wait_for_balance(self, asked: Worker) -> None:
        def is_balanced() -> bool:
            self.repair()
            owners = [task["worker_id"] for task in asked.tasks() if task["state"] == "RUNNING"]
            fewest = min(owners.count(worker.address) for worker in self.workers)
            return len(owners) == len(self.workload.names) and fewest >= len(owners) // 3

        wait_until("a third of the tasks on each worker", is_balanced, 1)
        self.wait_for_delivery()


@contextlib.contextmanager
def new_cluster(options: argparse.Namespace, side: str, brokers: str, work: Path, size: int = 2) -> Iterator[Cluster]:
    """Yields workers that have not started yet, with a new database and new topics. Fails if a record is lost."""
    group = f"jars{time.time_ns() // 10**6}"
    directory = work / group
    directory.mkdir()

    with servers.mariadb(directory) as database:
        workload = Workload(group, options.connectors, brokers, database)
        workers = [Worker(options, side, workload, directory / f"{side}-{number}") for number in range(size)]
        with workload.running():
            try:
                yield Cluster(workload, workers)
            finally:
                for worker in workers:
                    worker.kill()

    if workload.missing():
        raise RuntimeError(f"{side} lost {workload.missing()} records")
    shutil.rmtree(directory)
