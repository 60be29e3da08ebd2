"""The memory that the first panic of a plug-in costs: the names for its trace have to be looked up."""

import json
import time

from common import EXAMPLES, request
from rest import SETTLE_SECONDS
from worker import PHASE_SECONDS, Worker

FIGURES = [("panic_mib", "memory after the first panic of a plug-in, more than before", "MiB", ("value", "<=", 10))]


def run(bench, name: str) -> dict:
    # This one knows a connector that panics.
    with bench.worker(name, program=EXAMPLES / "bad_neighbour") as worker:
        before = settled_mib(worker)
        worker.create(name, {"connector.class": "bench.Neighbour", "kind": "panics", "topic": name, "rate": 0})
        worker.wait(PHASE_SECONDS, "the panic", lambda: has_failed(worker, name))
        return {"node": {"panic_mib": [settled_mib(worker) - before]}}


def settled_mib(worker: Worker) -> float:
    time.sleep(SETTLE_SECONDS)
    return worker.process.memory_mib("VmRSS")


def has_failed(worker: Worker, name: str) -> bool:
    tasks = json.loads(request(worker.port, "GET", f"/connectors/{name}/status")[1]).get("tasks", [])
    return [task["state"] for task in tasks] == ["FAILED"]
