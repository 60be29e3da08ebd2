"""Generates the records, and checks that a set of files has each of them exactly once."""

import gzip
import json
import random
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import pyarrow  # type: ignore[import-not-found]
import pyarrow.json  # type: ignore[import-not-found]
import pyarrow.parquet  # type: ignore[import-not-found]

CUSTOMERS = 1000
TIMESTAMP = "org.apache.kafka.connect.data.Timestamp"
SCHEMA = {
    "type": "struct",
    "name": "Order",
    "fields": [
        {"field": "id", "type": "int64"},
        {"field": "customer", "type": "int32"},
        {"field": "item", "type": "string"},
        {"field": "price", "type": "double"},
        {"field": "changed", "type": "int64", "name": TIMESTAMP, "version": 1},
    ],
}
# The schema is a setting, because parsing it in every record would cost more than writing the files.
CONVERTER = {
    "value.converter": "org.apache.kafka.connect.json.JsonConverter",
    "value.converter.schema.content": json.dumps(SCHEMA),
}
FIRST_TIMESTAMP = 1_700_000_000_000
# Items are slices of this text. It is too long for a compressor to find repetitions.
TEXT = random.Random(0).randbytes(8 << 20).hex()
# A prime, which spreads consecutive records over the text.
STRIDE = 1_000_003


@dataclass(frozen=True)
class Orders:
    count: int
    item_bytes: int

    def row(self, number: int) -> tuple[int, int, str, float, int]:
        start = number * STRIDE % (len(TEXT) - self.item_bytes)
        item = TEXT[start : start + self.item_bytes]
        return number, number % CUSTOMERS, item, number % 10_000 / 100, FIRST_TIMESTAMP + 7 * number

    def lines(self) -> Iterator[bytes]:
        for number, customer, item, price, changed in map(self.row, range(self.count)):
            line = f'{{"id":{number},"customer":{customer},"item":"{item}","price":{price},"changed":{changed}}}\n'
            yield line.encode()

    def verify(self, files: Iterable[tuple[str, bytes]], file_format: str, compression: str) -> dict[str, int]:
        """Compares every field of every record. Returns the number of records in each file."""
        seen = bytearray(self.count)
        counts = {}
        for key, contents in files:
            rows = read_rows(contents, file_format, compression)
            for row in rows:
                number = row[0]
                if row != self.row(number) or seen[number]:
                    raise RuntimeError(f"{key} has a wrong or duplicate record: {row}")
                seen[number] = 1
            counts[key] = len(rows)
        if 0 in seen:
            raise RuntimeError(f"{seen.count(0)} records are missing, starting with {seen.index(0)}")
        return counts


def read_rows(contents: bytes, file_format: str, compression: str) -> list[tuple[int, int, str, float, int]]:
    if file_format == "parquet":
        file = pyarrow.parquet.ParquetFile(pyarrow.BufferReader(contents))
        codec = file.metadata.row_group(0).column(0).compression.lower()
        if codec != compression:
            raise RuntimeError(f"a Parquet file is compressed with {codec}, not {compression}")
        table = file.read()
    else:
        text = gzip.decompress(contents) if compression == "gzip" else contents
        table = pyarrow.json.read_json(pyarrow.BufferReader(text))
    columns = [table["id"], table["customer"], table["item"], table["price"], table["changed"].cast("int64")]
    return list(zip(*(column.to_pylist() for column in columns)))
