"""One worker to compare: Kafka's own, or connect-node with its processes of Java."""

import contextlib
import pathlib
import re

from common import (
    START_SECONDS, TICKS, Process, expect, free_port, java_worker, patience, request, worker_properties,
)

# In front of a command: what it starts ends with this process, however that ends.
BOUND = ["setpriv", "--pdeathsig", "KILL"]
LOOK_SECONDS = 0.005
# How long a connector may take for anything that is waited for.
PHASE_SECONDS = 300
# connect-node says so of each process: the connector, the place of the plug-in or `validation`, then the id. One for
# validation may become that of a connector, and is said again then.
LOG_OF_PROCESS = re.compile(r'started a Java process for plugins process="([^"]*)" pid="(\d+)"')


class Worker:
    """`side` is `java` for Kafka's own; all others are connect-node, or a `program` with the same command line. It runs
    inside of a `with` block."""

    def __init__(self, bench, side, name, settings, program=None):
        place = bench.work / name
        place.mkdir()
        self.port = free_port()
        properties = worker_properties(bench.broker.address, place, name, self.port, settings)
        node = [program or bench.node, "distributed", properties]
        command = java_worker("-Xmx1g", properties) if side == "java" else node
        self.process = Process([*BOUND, *command], place / "worker.log")

    def __enter__(self):
        try:
            self.wait(START_SECONDS, "a healthy worker", self.is_healthy)
        except BaseException:
            self.process.stop()
            raise
        return self

    def __exit__(self, *_):
        self.process.stop()

    def is_healthy(self):
        # Nobody may listen yet.
        with contextlib.suppress(OSError):
            return request(self.port, "GET", "/health")[0] == 200
        return False

    def wait(self, seconds, what, is_there):
        """Until it is there; an error says what the connectors do instead."""
        try:
            for _ in patience(seconds, LOOK_SECONDS, what):
                self.process.check_alive()
                if is_there():
                    return
        except TimeoutError as error:
            statuses = request(self.port, "GET", "/connectors?expand=status")[1]
            raise RuntimeError(f"{error}; the connectors: {statuses}") from error

    def create(self, name, config):
        """Kafka's worker refuses it while its group rebalances."""
        body = {"name": name, "config": {"tasks.max": "1", **{key: str(value) for key, value in config.items()}}}
        for _ in patience(PHASE_SECONDS, LOOK_SECONDS, f"the connector {name}"):
            status, text = request(self.port, "POST", "/connectors", body)
            if status == 201:
                return
            if status != 409 or "already exists" in text:
                raise RuntimeError(f"POST of {name} answered {status}: {text}")

    def delete(self, name):
        expect(204, self.port, "DELETE", f"/connectors/{name}")

    def processes(self):
        """The ids of the worker and of all that it has started."""
        parents = {}
        for stat in pathlib.Path("/proc").glob("[0-9]*/stat"):
            # It may have ended by now.
            with contextlib.suppress(OSError):
                parents[int(stat.parent.name)] = int(after_name(stat)[1])
        found = [self.process.child.pid]
        for process in found:
            found += [child for child, parent in parents.items() if parent == process]
        return found

    def cpu_seconds(self):
        """Of the worker and its children, those that have ended included."""
        while True:
            processes = self.processes()
            with contextlib.suppress(OSError):
                ticks = sum(int(field) for process in processes
                            for field in after_name(pathlib.Path(f"/proc/{process}/stat"))[11:15])
                # One that ended meanwhile would count twice, or not at all.
                if self.processes() == processes:
                    return ticks / TICKS

    def java_processes(self):
        """The ids of connect-node's processes of Java, by what runs in them."""
        alive = self.processes()
        found = LOG_OF_PROCESS.findall(self.process.log.read_text(errors="replace"))
        last_names = {int(process): name for name, process in found}
        return {name: process for process, name in last_names.items() if process in alive}


def after_name(stat):
    """The fields of a /proc/PID/stat from the state on."""
    return stat.read_text().rpartition(") ")[2].split()


def resident_mib(process):
    """With all that it shares, as if it ran alone."""
    return value_of(process, "status", "VmRSS") / 1024


def value_of(process, file, key):
    for line in pathlib.Path(f"/proc/{process}/{file}").read_text().splitlines():
        if line.startswith(f"{key}:"):
            return int(line.split()[1])
    raise RuntimeError(f"no {key} for process {process}")
