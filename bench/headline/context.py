"""What the workloads share: the broker, the inputs and the binaries to compare."""

import contextlib
import functools
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import inputs
from common import TICKS, Broker
from harness import jvm_thread_cpu
from kafka_client import Kafka, Topic
from results import EMBEDDED, JAVA, NODE, Sample
from worker import Worker, after_name

ROUND_SECONDS_MIN = 3
PARTITIONS = 12


class RoundTooShort(Exception):
    """The workload has enlarged its input, and the round must be repeated."""


@dataclass
class Workload:
    sides: list[str]
    # Takes a side, and a new name for its connectors and topics.
    measure: Callable[[str, str], Sample]
    warm_ups_max: int


@dataclass
class Context:
    # The binary of each side except Java.
    binaries: dict[str, str]
    sides: list[str]
    scale: float
    compression: str
    work: Path
    broker: Broker
    kafka: Kafka
    # The selected sides that only a database copy has.
    database_sides: tuple[str, ...] = ()
    # Whether database copies use `replicate` also where the binary has `copy`.
    prefers_replicate: bool = False

    @property
    def node(self) -> str:
        return self.binaries[NODE]

    def binary(self, side: str) -> str:
        return self.binaries.get(side, self.node)

    def copy_command(self, side: str) -> tuple[str, ...]:
        """Returns the subcommand that creates a copy. A baseline of 0.6.0 needs an option for the same `replicate`."""
        if not self.prefers_replicate:
            return ("copy",)

        return ("replicate", "--managed") if "--managed" in usage(self.binary(side), "replicate") else ("replicate",)

    @functools.cached_property
    def lines(self) -> inputs.FileBacklog:
        return inputs.FileBacklog(self.work / "lines.txt")

    @functools.cached_property
    def orders(self) -> inputs.TopicBacklog:
        return inputs.TopicBacklog(Topic(self.kafka, "orders", PARTITIONS), inputs.order, self.compression)

    @contextlib.contextmanager
    def workers(self, name: str, settings: dict[str, str], java_plugins: str = "") -> Iterator[dict[str, Worker]]:
        """Runs one worker for each side. Only Java gets JARs, by default the file connectors."""
        java_plugins = java_plugins or f"{self.work}/plugins"

        with contextlib.ExitStack() as stack:
            workers = {}
            for side in self.sides:
                plugins = {"plugin.path": java_plugins if side == JAVA else "", "plugin.discovery": "service_load"}
                store = {"bootstrap.servers": f"embedded:{self.work}/{name}-store"} if side == EMBEDDED else {}
                worker = Worker(self, side, f"{name}-{side}", settings | plugins | store, self.binaries.get(side))
                workers[side] = stack.enter_context(worker)

            yield workers


@dataclass
class CpuSeconds:
    total: float
    system: float
    jit: float

    def jit_share_since(self, earlier: "CpuSeconds") -> float:
        total = self.total - earlier.total
        return max(self.jit - earlier.jit, 0) / total if total else 0


def usage(binary: str, subcommand: str) -> str:
    """Returns the subcommand's help, which is empty if the binary lacks it."""
    done = subprocess.run([binary, subcommand, "--help"], check=False, capture_output=True, text=True)
    return done.stdout if done.returncode == 0 else ""


def process_cpu(server: Worker | Broker) -> CpuSeconds:
    pid = server.process.child.pid

    return CpuSeconds(
        total=server.process.cpu_seconds(),
        system=int(after_name(Path(f"/proc/{pid}/stat"))[12]) / TICKS,
        jit=jvm_thread_cpu([pid])["jit_cpu"],
    )


def take_peak_mib(worker: Worker) -> float:
    """Returns the peak resident memory since the previous call."""
    peak: float = worker.process.memory_mib("VmHWM")
    Path(f"/proc/{worker.process.child.pid}/clear_refs").write_text("5")
    return peak
