"""The broker, the report and the steps that the checks share."""

import collections
import concurrent.futures
import contextlib
import http.client
import json
import pathlib
import re
import struct
import subprocess
import time
import urllib.parse
from typing import Any

import common
from group import Group
from relay import Relay

# `Group` commits every second unless it is given the worker's default.
DEFAULT_SETTINGS = {"offset.flush.interval.ms": "60000"}
SINK_TOPIC = "empty"
CLIENTS = 16
# A group has come to rest when it has written nothing for this long.
QUIET_SECONDS = 3


class Report:
    """Prints each figure as it is measured, and remembers the missed limits."""

    def __init__(self) -> None:
        self.misses: list[str] = []

    def note(self, what: str, value: object) -> None:
        print(f"{what}: {value:.2f}" if isinstance(value, float) else f"{what}: {value}", flush=True)

    def check(self, what: str, value: float, limit: float) -> None:
        is_missed = value > limit
        self.note(f"{what} (at most {limit:g}{', MISSED' if is_missed else ''})", value)
        if is_missed:
            self.misses.append(what)


class Broker(common.Broker):
    """Creates topics with the worker's command line, so that no other program has to be built.

    A client that connects to `relay` sends all its requests through it.
    """

    def __init__(self, work: pathlib.Path, node: str) -> None:
        self.relay = Relay(common.free_port())
        super().__init__(work, {"RELAY": self.relay.port})  # type: ignore[no-untyped-call]
        self.relay.target = self.ports["RELAY"]
        self.node = node

    def create_topic(self, name: str) -> None:
        command = [self.node, "topics", "--bootstrap-servers", self.address, "create", name]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def record_counts(self, prefix: str) -> collections.Counter[str]:
        """Returns the end offsets of each topic with this prefix, summed over its partitions."""
        counts: collections.Counter[str] = collections.Counter()
        for partition in (self.work / "broker").glob(f"{prefix}*"):
            counts[partition.name.rpartition("-")[0]] += end_offset(partition)

        return counts

    def request_count(self) -> int:
        """Returns the TCP segments with data that clients have sent on open connections, about one per request."""
        sockets = subprocess.run(["ss", "-tinH", "dst", self.address], check=True, capture_output=True, text=True)

        return sum(map(int, re.findall(r"data_segs_out:(\d+)", sockets.stdout)))


def end_offset(partition: pathlib.Path) -> int:
    """Reads the batch headers of the partition's last segment, which does not add to the broker's load."""
    segment = max(partition.glob("*.log"), default=None)
    if segment is None:
        return 0

    header = struct.Struct(">qi11xi")
    data, position, end = segment.read_bytes(), 0, int(segment.stem)
    while position + header.size <= len(data):
        base_offset, length, last_offset_delta = header.unpack_from(data, position)
        position, end = position + 12 + length, base_offset + last_offset_delta + 1

    return end


def get(port: int, path: str) -> Any:
    status, text = common.request(port, "GET", path)
    if status != 200:
        raise ConnectionError(f"GET {path} returned {status}: {text}")

    return json.loads(text)


def is_steady(group: Group) -> bool:
    """Returns whether exactly the live workers are settled members, and every unit runs on its owner."""
    port, unit_count = group.alive()[0]["port"], 2 * len(group.names)
    members = get(port, "/cluster?units=false")["members"]
    settled = {member["worker_id"] for member in members if member["settled"]}
    if len(members) != len(settled) or settled != {worker["id"] for worker in group.alive()}:
        return False
    if sum(member["load"] for member in members) != unit_count:
        return False

    pages = [get(port, "/cluster")]
    while "next" in pages[-1]:
        pages.append(get(port, "/cluster?after=" + urllib.parse.quote(pages[-1]["next"])))

    units = [unit for page in pages for unit in page["units"]]
    running = [unit for unit in units if unit["state"] == "RUNNING" and unit["holder"] and not unit["waiting"]]

    return sum(unit["holder"]["worker_id"] == unit["owner"] for unit in running) == unit_count


def wait_until_steady(group: Group, seconds: float) -> None:
    for _ in common.patience(seconds, 0.02 + len(group.names) / 10_000, "a steady group"):
        for worker in group.alive():
            worker["process"].check_alive()

        with contextlib.suppress(OSError, http.client.HTTPException):
            if is_steady(group):
                return


def internal_records(group: Group) -> collections.Counter[str]:
    counts: collections.Counter[str] = group.broker.record_counts(group.name)

    return counts


def wait_until_quiet(group: Group) -> None:
    """Gives the last statuses time to arrive. If records keep coming, the next measurement shows them."""
    for _ in range(5):
        before = internal_records(group)
        time.sleep(QUIET_SECONDS)
        if internal_records(group) == before:
            return


def eviction_count(group: Group) -> int:
    logs = (worker["place"] / "worker.log" for worker in group.workers)

    return sum(log.read_text(errors="replace").count(" evicted: ") for log in logs)


def create_idle_connectors(group: Group, count: int, sink_share: float, through: int) -> list[str]:
    """Adds connectors through the first `through` workers. Returns the errors of the requests that were repeated."""
    source = group.idle()
    sink = {"connector.class": "FileStreamSink", "topics": SINK_TOPIC, "file": str(group.place / "output")}
    numbers = range(len(group.names), len(group.names) + count)
    errors: list[str] = []

    def create(number: int) -> None:
        is_sink = int((number + 1) * sink_share) > int(number * sink_share)
        config = {**(sink if is_sink else source), "tasks.max": "1"}
        port = group.workers[number % through]["port"]
        for _ in common.patience(common.REQUEST_SECONDS, 0.5, f"connector c{number}"):
            status, text = common.request(port, "PUT", f"/connectors/c{number}/config", config)
            if status in (200, 201):
                return
            if status < 500 and status != 409:
                raise RuntimeError(f"the creation of c{number} returned {status}: {text}")

            errors.append(text)

    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as clients:
        list(clients.map(create, numbers))

    group.names += [f"c{number}" for number in numbers]

    return errors


def kill_workers(group: Group) -> None:
    """A graceful stop would hand all units from each worker to the next."""
    for worker in group.alive():
        worker["process"].child.kill()

    for worker in group.alive():
        worker["process"].child.wait()
        group.ended(worker)
