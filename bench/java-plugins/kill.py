"""From the kill -9 of a connector's process until data that came after it is in Kafka."""

import os
import signal
import time

from start import file_source
from topics import Tail

# Kills of each connector in a round.
TRIES = 3
FIGURES = [
    ("file_seconds", "connect-file", "s", None),
    ("debezium_seconds", "Debezium PostgreSQL", "s", ("value", "<=", 4)),
]
# A run that is longer than the longest back-off makes the next one the first again.
RESTART = {"restart.policy": "on-failure", "restart.backoff.initial.ms": 100, "restart.backoff.max.ms": 1000}
# Longer than that, and than it takes to store offsets.
SETTLE_SECONDS = 3


def run(bench, name):
    with bench.worker("node", name) as worker:
        return {"node": {"file_seconds": of_file(bench, worker, f"{name}-file"),
                         "debezium_seconds": of_debezium(bench, worker, f"{name}-rows".replace("-", "_"))}}


def of_file(bench, worker, name):
    file = bench.work / name

    def write(text):
        with open(file, "a", encoding="ascii") as lines:
            lines.write(f"{text}\n")

    write("first")
    with Tail(bench, name) as tail:
        return kills(worker, tail, name, file_source(file, name), write)


def of_debezium(bench, worker, name):
    postgres = bench.postgres
    postgres.create_table(name)
    with Tail(bench, f"{name}.public.{name}") as tail:
        return kills(worker, tail, name, postgres.debezium(name, name), lambda text: postgres.insert(name, text))


def kills(worker, tail, name, config, write):
    worker.create(name, {**config, **RESTART, "java.process": "connector"})
    write("begin")
    tail.await_text(worker, "begin")
    seconds = []
    for number in range(TRIES):
        time.sleep(SETTLE_SECONDS)
        begin = time.monotonic()
        os.kill(worker.java_processes()[name], signal.SIGKILL)
        write(f"after kill {number}")
        seconds.append(tail.await_text(worker, f"after kill {number}") - begin)
    worker.delete(name)
    return seconds
