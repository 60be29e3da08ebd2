"""What the scenarios share: workers, topics, and the measurement of a backlog once the JVMs are warm."""

import contextlib
import json
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from common import EXAMPLES, LIB, ROOT, TICKS, Broker, floor, request
from topics import Reader
from worker import PHASE_SECONDS, Worker, after_name, resident_mib

JSON = "org.apache.kafka.connect.json.JsonConverter"
# The sides that run the built-in MirrorMaker, each with the connector settings that define it.
BUILT_IN_SIDES: dict[str, dict[str, str]] = {
    "native": {},
    "records": {"copy.batches.enabled": "false"},
    "unchecked": {"source.consumer.check.crcs": "false"},
}
# The measured part of a backlog. Before it the JVMs warm up, and after it some tasks run out of records.
WINDOW = (0.5, 0.95)
MEMORY_SAMPLE_SECONDS = 0.5
# The JVM's own threads by figure, as prefixes of their names.
JVM_THREADS = {"gc_cpu": ("VM Thread", "GC Thread", "G1 "), "jit_cpu": ("C1 Compiler", "C2 Compiler")}
FIGURES = [
    ("rate", "throughput", "records/s", ("ratio", ">=", 1)),
    ("cpu", "CPU time", "s/million", ("ratio", "<=", 1)),
    ("jvm_cpu", "CPU time of the child JVMs alone", "s/million", None),
    ("gc_cpu", "CPU time of garbage collection", "s/million", None),
    ("jit_cpu", "CPU time of JIT compilation", "s/million", None),
    ("memory", "peak memory", "MiB", None),
    ("total_cpu", "CPU time with startup and warm-up", "s/million", None),
]

Samples = dict[str, list[float]]


@dataclass
class Bench:
    node: str
    work: Path
    broker: Broker
    sides: list[str]
    scale: float
    partitions: int
    node_settings: dict[str, str]
    # The broker's address behind a link with a long round trip.
    distant_address: str

    def jar_sides(self) -> list[str]:
        return [side for side in self.sides if side in ("node", "java")]

    def worker(self, side: str, name: str) -> Worker:
        settings: dict[str, object] = {
            "plugin.path": ROOT / "target/real-plugins",
            "plugin.discovery": "service_load",
            "offset.flush.interval.ms": 5000,
        }
        if side == "node":
            settings |= {"java.libs": LIB, "java.cache.dir": self.work / "cache", "plugin.runtime": "java"}
        if side in BUILT_IN_SIDES:
            # Without plugins, the worker starts no JVM to discover them.
            settings["plugin.path"] = ""
        if side != "java":
            settings |= self.node_settings
        return Worker(self, side, name, settings)

    def create_topic(self, topic: str) -> None:
        floor("create", self.broker.address, topic, self.partitions)

    def watch(self, topic: str) -> "Progress":
        return Progress([EXAMPLES / "bench_floor", "watch", self.broker.address, topic, str(self.partitions)])


class Progress(Reader):
    """Follows a command that prints how many records have arrived, one number per line."""

    def __init__(self, command: Sequence[str | Path]) -> None:
        self.records = 0
        super().__init__(list(command))

    def take(self, line: str) -> None:
        if line.strip():
            self.records = int(line)


@dataclass
class Contender:
    """The processes that move the records."""

    name: str
    pids: Callable[[], list[int]]
    own_cpu_seconds: Callable[[], float]
    total_cpu_seconds: Callable[[], float]
    check: Callable[[], None]

    @staticmethod
    def of_worker(name: str, worker: Worker) -> "Contender":
        def check() -> None:
            worker.process.check_alive()
            if "FAILED" in task_states(worker, name):
                raise RuntimeError(f"a task of {name} failed; see {worker.process.log}")

        return Contender(name, worker.processes, worker.process.cpu_seconds, worker.cpu_seconds, check)


@dataclass
class Mark:
    seconds: float
    records: int
    own_cpu: float
    total_cpu: float
    thread_cpu: dict[str, float]
    peak_mib: float


def task_states(worker: Worker, connector: str) -> list[str]:
    status, text = request(worker.port, "GET", f"/connectors/{connector}/status")
    return [task["state"] for task in json.loads(text)["tasks"]] if status == 200 else []


def jvm_thread_cpu(pids: list[int]) -> dict[str, float]:
    """Returns the CPU seconds of each group in `JVM_THREADS`. Threads that have exited are not counted."""
    seconds = dict.fromkeys(JVM_THREADS, 0.0)
    for pid in pids:
        for thread in Path(f"/proc/{pid}/task").glob("*"):
            with contextlib.suppress(OSError):
                name, ticks = (thread / "comm").read_text(), sum(map(int, after_name(thread / "stat")[11:13]))
                for figure, prefixes in JVM_THREADS.items():
                    seconds[figure] += ticks / TICKS if name.startswith(prefixes) else 0
    return seconds


def await_records(contender: Contender, progress: Progress, count: float) -> Mark:
    """Returns the state right after the report with which `count` is reached."""
    peak_mib, sampled_at = 0.0, 0.0
    last_records, last_progress_at = progress.records, time.monotonic()
    while (records := progress.records) < count:
        now = time.monotonic()
        if records > last_records:
            last_records, last_progress_at = records, now
        if now > last_progress_at + PHASE_SECONDS:
            raise TimeoutError(f"{contender.name} stalled at {records} of {count:.0f} records")
        if now > sampled_at + MEMORY_SAMPLE_SECONDS:
            sampled_at = now
            # A JVM that only validated the configuration may exit at any time.
            with contextlib.suppress(OSError, RuntimeError):
                peak_mib = max(peak_mib, sum(resident_mib(pid) for pid in contender.pids()))
            contender.check()
        time.sleep(0.01)
    now, own_cpu, total_cpu = time.monotonic(), contender.own_cpu_seconds(), contender.total_cpu_seconds()
    return Mark(now, records, own_cpu, total_cpu, jvm_thread_cpu(contender.pids()), peak_mib)


def measure(contender: Contender, progress: Progress, count: int) -> Samples:
    """Waits until all `count` records have arrived."""
    first = await_records(contender, progress, count * WINDOW[0])
    print(f"{contender.name}: warm", file=sys.stderr, flush=True)
    last = await_records(contender, progress, count * WINDOW[1])
    end = await_records(contender, progress, count)
    records = last.records - first.records
    if records == 0:
        raise RuntimeError(f"{contender.name} finished too fast to be measured; raise --scale")
    cpu = last.total_cpu - first.total_cpu
    samples = {
        "rate": [records / (last.seconds - first.seconds)],
        "cpu": [cpu * 1e6 / records],
        "memory": [max(mark.peak_mib for mark in (first, last, end))],
        "total_cpu": [end.total_cpu * 1e6 / count],
    }
    if any(last.thread_cpu.values()):
        samples |= {key: [(last.thread_cpu[key] - first.thread_cpu[key]) * 1e6 / records] for key in JVM_THREADS}
    if len(contender.pids()) > 1:
        samples["jvm_cpu"] = [(cpu - (last.own_cpu - first.own_cpu)) * 1e6 / records]
    return samples


def verify(name: str, arrived: int, count: int) -> None:
    if arrived != count:
        raise RuntimeError(f"{name} delivered {arrived} records, expected {count}")
