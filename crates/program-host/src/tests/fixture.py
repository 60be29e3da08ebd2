"""Plugins for the tests of this crate and for the integration tests."""

import json
import logging
import os
import re
import stat
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from connect_node import Checkpoint, ConfigError, Record, RetriableError, Sink, Source, schema, setting, transformation

Fault = Literal["none", "raise", "exit", "sleep", "spin", "garbage", "print"]


def misbehave(fault):
    if fault == "raise":
        raise KeyError("no such order")
    if fault == "exit":
        print("last words")
        os._exit(3)
    if fault == "sleep":
        time.sleep(10_000)
    if fault == "spin":
        # This never releases the GIL.
        re.match("(a+)+b", "a" * 100)
    if fault == "garbage":
        os.write(next(fd for fd in range(3, 9) if stat.S_ISSOCK(os.fstat(fd).st_mode)), b"?")
        time.sleep(10_000)
    if fault == "print":
        print("CNPM printed by the plugin")


@dataclass
class CounterSettings:
    topic: str
    limit: int = 3
    # A file with the names of the partitions.
    shards: str = ""
    # A file that makes the source unreachable.
    outage: str = ""
    pause: float = 0
    fault: Fault = "none"
    pin: str = setting("Logged on purpose.", default="", secret=True)

    def __post_init__(self):
        if self.limit < 0:
            raise ConfigError("must not be negative", setting="limit")


class Counter(Source):
    settings: CounterSettings
    exactly_once = True
    allows_poll_ahead = True
    poll_interval = partitions_interval = 0.05

    def partitions(self):
        if not self.settings.shards:
            return [{}]
        return [{"shard": name} for name in Path(self.settings.shards).read_text().split()]

    def open(self):
        logging.getLogger("counter").warning("opened with %s in process %d", self.settings.pin, os.getpid())

    def read(self, offset):
        if os.path.exists(self.settings.outage):
            raise RetriableError("the server is down", delay=0.05)

        for number in range(offset.get("next", 0), self.settings.limit):
            yield Record(f"{self.partition.get('shard', '')}{number}", offset={"next": number + 1})
            if self.settings.pause and number % 10 == 0:
                time.sleep(self.settings.pause)
        misbehave(self.settings.fault)

    def check_offset(self, offset):
        if "next" not in offset:
            raise ValueError("the offset needs next")

    def test_connection(self):
        if os.path.exists(self.settings.outage):
            raise ConnectionError("the server is down")


class Queue(Source):
    def read(self, offset):
        yield Record("a")
        yield Checkpoint({"cursor": "b"})
        self.wait(10_000)

    def committed(self, offset):
        self.health.info("released", f"released up to {offset['cursor']}")


@dataclass
class LinesSettings:
    file: Path
    reject: str = ""
    fault: Fault = "none"


class Lines(Sink):
    """Loses everything since the last flush if it is killed."""

    settings: LinesSettings

    def open(self):
        self.lines = []

    def write(self, records):
        misbehave(self.settings.fault)
        for record in records:
            if record.value == self.settings.reject:
                self.reject(record, "not wanted")
            else:
                self.lines.append(record.value if isinstance(record.value, str) else json.dumps(record.value))

    def flush(self):
        # The first line break ends a line that a killed process has left incomplete.
        with self.settings.file.open("a") as file:
            file.write("".join(f"\n{line}" for line in self.lines) + "\n")
        self.lines = []


@transformation
def identity(record):
    return record


@dataclass
class TagSettings:
    tag: str


@transformation
def tag_even(record, settings: TagSettings):
    number = int(record.value)
    if number % 2:
        return None

    record.value = {"number": number, "tag": settings.tag}
    record.value_schema = schema.struct({"number": schema.INT8, "tag": schema.STRING})
    return record
