"""Prints the rows of Parquet and Avro files as JSON lines, using pyarrow and fastavro."""

import json
import sys

import fastavro
import pyarrow.parquet


def read(path: str) -> list[object]:
    with open(path, "rb") as file:
        if path.endswith(".parquet"):
            return pyarrow.parquet.ParquetFile(file).read().to_pylist()
        return list(fastavro.reader(file))


def to_text(value: object) -> str:
    """Names the Python type, which shows whether the reader recognized a logical type."""
    return f"{type(value).__name__} {value.hex() if isinstance(value, bytes) else value}"


for path in sys.argv[1:]:
    for row in read(path):
        print(json.dumps(row, default=to_text))
