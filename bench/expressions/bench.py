"""Measures the CPU time that expressions add to a sink of JSON records."""

import argparse
import json
import statistics
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from common import ROOT, Broker, patience
from rounds import workplace
from worker import BOUND, PHASE_SECONDS, Worker

TOPIC = "orders"
POLL_SECONDS = 0.05
TARGET_PERCENT = 30
# Ends the last record, so that the end of the file shows when the sink has finished.
LAST_NOTE = "the last order"

# Each filter keeps every record, so the sink does the same work in all cases.
CASES: dict[str, dict[str, str]] = {
    "none": {},
    "one field": {"filter": "value.status != 'void'"},
    "three conditions": {
        "filter": "value.status in ['new', 'paid'] && value.price > 0 && value.address.country != 'AQ'"
    },
    "regular expression": {"filter": "value.customer.matches('^customer-[0-9]+$')"},
    "edit": {"set": "value.total = value.price * value.quantity", "remove": "value.address.city"},
}


@dataclass
class Bench:
    node: str
    work: Path
    broker: Any


class OrdersBroker(Broker):
    """Creates topics with the worker's binary, so that the benchmark needs no other build."""

    def __init__(self, work: Path, node: str) -> None:
        super().__init__(work)  # type: ignore[no-untyped-call]
        self.java: list[str] = [*BOUND, *self.java]
        self.topics = [node, "topics", "--bootstrap-servers", self.address]

    def create_topic(self, name: str) -> None:
        subprocess.run([*self.topics, "create", name], check=True, stdout=subprocess.DEVNULL)


def order(number: int, note: str) -> str:
    """Returns about 200 bytes of JSON."""
    fields = {
        "id": number,
        "customer": f"customer-{number % 10_000}",
        "status": "paid" if number % 3 else "new",
        "quantity": number % 9 + 1,
        "price": number % 5000 / 100 + 1,
        "address": {"city": "Rotterdam", "country": "NL"},
        "note": f"please leave the parcel with a neighbour, {note}",
    }
    return json.dumps(fields, separators=(",", ":")) + "\n"


def fill(bench: Bench, records: int) -> None:
    lines = bench.work / "orders.jsonl"
    with lines.open("w") as output:
        output.writelines(order(number, "thank you") for number in range(records - 1))
        output.write(order(records - 1, LAST_NOTE))

    with lines.open() as source:
        subprocess.run([*bench.broker.topics, "produce", TOPIC], stdin=source, check=True)
    lines.unlink()


def is_complete(file: Path) -> bool:
    if not file.exists():
        return False

    with file.open("rb") as output:
        output.seek(max(file.stat().st_size - 500, 0))
        return LAST_NOTE.encode() in output.read()


def measure(bench: Bench, worker: Any, name: str, settings: dict[str, str], records: int) -> float:
    """Returns the worker's CPU time per record, in microseconds."""
    file = bench.work / f"{name}.txt"
    config = {
        "connector.class": "FileStreamSink",
        "topics": TOPIC,
        "file": str(file),
        "value.converter": "JsonConverter",
        "value.converter.schemas.enable": "false",
    }
    if settings:
        config |= {"transforms": "cel", "transforms.cel.type": "Expression"}
        config |= {f"transforms.cel.{setting}": text for setting, text in settings.items()}

    before = worker.process.cpu_seconds()
    worker.create(name, config)
    for _ in patience(PHASE_SECONDS, POLL_SECONDS, f"the last record in {file}"):
        if is_complete(file):
            break
    seconds = float(worker.process.cpu_seconds() - before)

    worker.delete(name)
    with file.open("rb") as output:
        if (written := sum(1 for _ in output)) != records:
            raise RuntimeError(f"{name} wrote {written} of {records} records")
    file.unlink()

    return seconds / records * 1e6


def print_table(rounds: list[dict[str, float]]) -> None:
    print(f"| Case | CPU time per record | Added | At most {TARGET_PERCENT} % |\n| --- | ---: | ---: | --- |")
    for case, settings in CASES.items():
        micros = statistics.median(results[case] for results in rounds)
        added = statistics.median(results[case] / results["none"] - 1 for results in rounds) * 100
        verdict = ("yes" if added <= TARGET_PERCENT else "no") if "filter" in settings else ""
        print(f"| {case} | {micros:.2f} µs | {added:.0f} % | {verdict} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--node", default=str(ROOT / "target/release/connect-node"), help="the worker's binary")
    parser.add_argument("--records", type=int, default=2_000_000)
    parser.add_argument("--rounds", type=int, default=7)
    options = parser.parse_args()

    with workplace("expressions") as work, OrdersBroker(work, options.node) as broker:
        bench = Bench(options.node, work, broker)
        fill(bench, options.records)

        with Worker(bench, "node", "worker", {}) as worker:
            measure(bench, worker, "warm-up", {}, options.records)
            rounds = [
                {
                    case: measure(bench, worker, f"sink-{number}-{index}", settings, options.records)
                    for index, (case, settings) in enumerate(CASES.items())
                }
                for number in range(options.rounds)
            ]

    print_table(rounds)


if __name__ == "__main__":
    main()
