"""Measures a connector for a fixed time while it works through a backlog."""

import time
from collections.abc import Callable
from dataclasses import dataclass

from common import expect
from context import ROUND_SECONDS_MIN, CpuSeconds, RoundTooShort, process_cpu, take_peak_mib
from harness import task_states
from inputs import FileBacklog, TopicBacklog
from results import Sample
from servers import wait_until
from worker import Worker

SETTLE_SECONDS = 1
WINDOW_SECONDS = ROUND_SECONDS_MIN + 0.5
POLL_SECONDS = 0.02
QUIET_SECONDS = 0.3
# Beyond this share of the backlog, one of the tasks may have run out of records.
BACKLOG_SHARE_MAX = 0.9
GROWTH = 1.4


@dataclass
class Job:
    name: str
    config: dict[str, object]
    count_written: Callable[[], int]
    count_committed: Callable[[], int]


@dataclass
class Mark:
    records: int
    seconds: float
    cpu: CpuSeconds


def measure(worker: Worker, job: Job, backlog: FileBacklog | TopicBacklog, scale: float) -> Sample:
    worker.create(job.name, job.config)
    wait_until(f"the first record of {job.name}", lambda: is_running(worker, job) and job.count_written() > 0, 0.1)
    time.sleep(SETTLE_SECONDS * min(scale, 1))

    limit = backlog.records * BACKLOG_SHARE_MAX
    first = mark(worker, job, limit)
    time.sleep(WINDOW_SECONDS * scale)
    last = mark(worker, job, limit)

    wait_until(
        f"a commit of {job.name}", lambda: is_running(worker, job) and job.count_committed() >= last.records, 0.1
    )
    stop(worker, job)
    memory = take_peak_mib(worker)

    if last.records > limit:
        backlog.grow_to(int(backlog.records * GROWTH))
        raise RoundTooShort

    records = last.records - first.records
    seconds = last.seconds - first.seconds
    return {
        "seconds": seconds,
        "rate": records / seconds,
        "cpu": (last.cpu.total - first.cpu.total) * 1e6 / records,
        "system_cpu": (last.cpu.system - first.cpu.system) * 1e6 / records,
        "memory": memory,
        "jit_share": last.cpu.jit_share_since(first.cpu),
    }


def is_running(worker: Worker, job: Job) -> bool:
    states: list[str] = task_states(worker, job.name)
    if "FAILED" in states:
        raise RuntimeError(f"a task of {job.name} failed; see {worker.process.log}")

    return states.count("RUNNING") == job.config.get("tasks.max", 1)


def mark(worker: Worker, job: Job, limit: float) -> Mark:
    """Waits for the next records first, because they arrive in bursts."""
    before = min(job.count_written(), limit)
    wait_until(f"more records of {job.name}", lambda: job.count_written() > before, POLL_SECONDS)

    return Mark(records=job.count_written(), seconds=time.monotonic(), cpu=process_cpu(worker))


def stop(worker: Worker, job: Job) -> None:
    def is_quiet() -> bool:
        before = job.count_written()
        time.sleep(QUIET_SECONDS)
        return job.count_written() == job.count_committed() == before

    # A task that is deleted while busy can leave a transaction open, which would block the next round.
    expect(202, worker.port, "PUT", f"/connectors/{job.name}/pause")
    wait_until(f"the pause of {job.name}", lambda: "RUNNING" not in task_states(worker, job.name), 0.1)
    wait_until(f"the last record of {job.name}", is_quiet, 0)
    worker.delete(job.name)
