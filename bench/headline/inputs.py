"""The backlogs that the workers read. Each record follows from its number, so a copy can be checked on its own."""

import functools
import json
import random
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from kafka_client import Record, Topic

LINE = b"%020d" + b"x" * 80
LINE_BYTES = len(LINE % 0) + 1
# A prime that is larger than a batch, so that no value repeats within one.
DISTINCT_ORDERS = 20_011
NOTE_WORDS = 62
VOCABULARY = (
    "please deliver the parcel before noon and leave it with a neighbour if nobody answers fragile gift "
    "wrap invoice address differs from shipping call ahead second floor back door express return label"
)


def line(number: int) -> Record:
    return None, LINE % number, None


def order(number: int) -> Record:
    value, headers = order_content(number % DISTINCT_ORDERS)
    return b'{"id":%d}' % number, value, headers


@functools.cache
def order_content(seed: int) -> tuple[bytes, list[tuple[str, bytes]]]:
    generator = random.Random(seed)
    value = {
        "id": seed,
        "customer": f"customer-{generator.getrandbits(64):016x}",
        "status": generator.choice(["created", "paid", "shipped"]),
        "quantity": generator.randrange(1, 20),
        "price": generator.getrandbits(16) / 100,
        "note": " ".join(generator.choices(VOCABULARY.split(), k=NOTE_WORDS)),
    }
    headers = [("trace-id", b"trace-%016x" % generator.getrandbits(64)), ("origin", b"web-shop")]

    return json.dumps(value).encode(), headers


@dataclass
class FileBacklog:
    path: Path
    records: int = 0

    def grow_to(self, records: int) -> None:
        template = LINE + b"\n"
        with self.path.open("ab") as file:
            file.writelines(template % number for number in range(self.records, records))

        self.records = max(self.records, records)


@dataclass
class TopicBacklog:
    topic: Topic
    record: Callable[[int], Record]
    compression: str
    records: int = 0

    def grow_to(self, records: int) -> None:
        records -= records % self.topic.partitions
        self.topic.append(map(self.record, range(self.records, records)), self.compression)
        self.records = max(self.records, records)
