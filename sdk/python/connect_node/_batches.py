"""Encodes and decodes batches of records.

A batch consists of columns, so that built-in functions can do most of the work without a Python loop over the records.
"""

import math
import struct
from collections.abc import Iterable, Iterator, Sequence
from datetime import date, datetime, time
from decimal import Decimal
from itertools import accumulate, chain, repeat
from operator import is_
from typing import Any

from ._record import Header, Offset, Record, to_headers
from ._snapshot import PLAIN, TYPED, snapshot
from ._values import NULL, U32, Reader, Writer, to_millis
from .schema import DATE, TIME, TIMESTAMP, Schema

CONSTANT, VALUES, INTEGERS, STRINGS, BYTE_ARRAYS, MAPS = range(6)

_RECORD_COLUMNS = 9
_OFFSET_TYPES = (str, int, float, bool, type(None))
_TIME_SCHEMAS = {date: DATE, time: TIME, datetime: TIMESTAMP}

# A record's properties in the order of the columns. A source adds the index of its partition, and its offset.
Row = tuple[Any, ...]


def to_row(
    record: Record,
    topic: str | None,
    kafka_offset: int | None,
    partition: int = 0,
    offset: Any = None,
    untyped: Schema | None = None,
) -> Row:
    """Copies a record, so that the plugin may change it afterwards. `untyped` replaces a missing schema."""
    key = record.key
    key_schema = record.key_schema
    value = record.value
    kafka_partition = record.partition
    timestamp = record.timestamp
    headers = record.headers

    if timestamp is not None or kafka_partition is not None or type(topic) is not str:
        kafka_partition = snapshot(kafka_partition, None)
        timestamp = snapshot(timestamp, TIMESTAMP)
        _check_metadata(topic, kafka_partition, timestamp)

    if type(key) not in PLAIN:
        if key_schema or untyped:
            key = snapshot(key, key_schema or untyped)
        else:
            key, key_schema = _schemaless_key(key)

    if type(value) not in PLAIN:
        # A NaN must not become a tombstone, which would delete its key.
        value = snapshot(value, record.value_schema or (TYPED if isinstance(value, float) else untyped))

    return (
        topic,
        kafka_partition,
        kafka_offset,
        to_millis(timestamp) if isinstance(timestamp, datetime) else timestamp,
        key_schema,
        key,
        record.value_schema,
        value,
        _copy_headers(headers) if headers else None,
        partition,
        offset,
    )


def _schemaless_key(key: Any) -> tuple[Any, Schema | None]:
    """A decimal or time must keep its text in `StringConverter`, because that decides the Kafka partition."""
    if isinstance(key, (date, time)):
        typed = snapshot(key)
        return typed, _TIME_SCHEMAS.get(type(typed))

    copy = snapshot(key, None)
    return str(key) if isinstance(key, Decimal) and key.as_tuple().exponent else copy, None


def _copy_headers(headers: Any) -> list[tuple[str, Schema | None, Any]]:
    copy = [(name, schema, snapshot(item, schema or TYPED, 1)) for name, item, schema in to_headers(headers)]

    if not all(isinstance(name, str) for name, _, _ in copy):
        raise TypeError("the name of a header must be a str")
    return copy


def _check_metadata(topic: object, partition: object, timestamp: object) -> None:
    if not isinstance(topic, str):
        raise TypeError(f"a record's topic must be a str, not a {type(topic).__name__}")
    if partition is not None and not (type(partition) is int and 0 <= partition < 1 << 31):
        raise TypeError("a record's partition must be the number of a Kafka partition")
    if timestamp is not None and type(timestamp) is not int and not isinstance(timestamp, datetime):
        raise TypeError(f"a record's timestamp must be a datetime or an int, not a {type(timestamp).__name__}")


def find_bad_rows(rows: Sequence[Row]) -> Iterator[tuple[int, Exception]]:
    """Yields the index and the error of each row that cannot be encoded."""
    for index, row in enumerate(rows):
        try:
            encode_records([row])
        except Exception as error:  # noqa: BLE001
            yield index, error


def encode_records(rows: Sequence[Row]) -> bytes:
    writer = Writer()
    _write_records(writer, list(zip(*rows)) or [()] * _RECORD_COLUMNS)
    return writer.finish()


def encode_source_records(rows: Sequence[Row], partitions: Sequence[Offset]) -> bytes:
    columns = list(zip(*rows))
    indexes, offsets = columns[_RECORD_COLUMNS:]
    check_offsets(offsets)

    writer = Writer()
    _write_records(writer, columns)

    used = {index: position for position, index in enumerate(set(indexes))}
    writer.value([partitions[index] for index in used])
    _write_column(writer, list(map(used.__getitem__, indexes)))
    _write_column(writer, offsets)

    return writer.finish()


def check_offsets(offsets: Iterable[Offset]) -> None:
    """Rejects what the worker could not store, or would return as another type."""
    values = list(chain.from_iterable(map(dict.values, offsets)))
    kinds = set(map(type, values))

    if any(kind.__module__ == "numpy" for kind in kinds):
        values = [value.item() if _is_numpy_number(value) else value for value in values]
        kinds = set(map(type, values))

    for kind in kinds:
        if not issubclass(kind, _OFFSET_TYPES):
            raise TypeError(f"an offset or partition holds only strings, numbers and booleans, not a {kind.__name__}")

    numbers = values if kinds == {int} else [value for value in values if isinstance(value, (int, float))]
    if float in kinds and not all(math.isfinite(number) for number in numbers if isinstance(number, float)):
        raise TypeError("a number in an offset or partition must be finite; use a string")
    if numbers and not -(1 << 63) <= min(numbers) <= max(numbers) < 1 << 63:
        raise TypeError("a number in an offset or partition must fit into 64 bits with a sign; use a string")


def _is_numpy_number(value: Any) -> bool:
    return type(value).__module__ == "numpy" and not value.ndim and value.dtype.kind in "biuf"


def _write_records(writer: Writer, columns: Sequence[Sequence[Any]]) -> None:
    topics, partitions, offsets, timestamps, key_schemas, keys, value_schemas, values, headers = columns[:9]
    writer.out += U32.pack(len(topics))

    if any(headers):
        headers = [row and _flatten_headers(writer, row) for row in headers]
    key_indexes = _schema_indexes(writer, key_schemas)
    value_indexes = _schema_indexes(writer, value_schemas)

    for column in (topics, partitions, offsets, timestamps, key_indexes, keys, value_indexes, values, headers):
        _write_column(writer, column)


def _flatten_headers(writer: Writer, headers: Iterable[tuple[str, Schema | None, Any]]) -> list[Any]:
    return [part for name, schema, value in headers for part in (name, writer.schema_index(schema), value)]


def _schema_indexes(writer: Writer, schemas: Sequence[Schema | None]) -> Sequence[int | None]:
    if schemas and all(map(is_, schemas, repeat(schemas[0]))):
        return [writer.schema_index(schemas[0])] * len(schemas)
    return list(map(writer.schema_index, schemas))


def _write_column(writer: Writer, rows: Sequence[Any], *, is_field: bool = False) -> None:
    if rows and rows[0] is None and not is_field and rows.count(None) == len(rows):
        writer.out += bytes([CONSTANT, NULL])
        return

    kinds = set(map(type, rows))
    kind = kinds.pop() if len(kinds) == 1 else None
    if kind is int and not -(1 << 63) <= min(rows) <= max(rows) < 1 << 63:
        kind = None

    if not is_field and kind in (int, str) and rows[0] == rows[-1] and rows.count(rows[0]) == len(rows):
        writer.out.append(CONSTANT)
        writer.value(rows[0])
    elif kind is int:
        writer.out += struct.pack(f"<B{len(rows)}q", INTEGERS, *rows)
    elif kind in (str, bytes):
        _write_slices(writer, rows, STRINGS if kind is str else BYTE_ARRAYS)
    elif not is_field and kind is dict and _have_same_names(rows):
        _write_maps(writer, rows)
    else:
        writer.out.append(VALUES)
        for row in rows:
            writer.value(row)


def _write_slices(writer: Writer, rows: Sequence[Any], encoding: int) -> None:
    data = "".join(rows).encode() if encoding == STRINGS else b"".join(rows)
    lengths = list(map(len, rows))

    # Only in ASCII is each character one byte.
    if sum(lengths) != len(data):
        lengths = list(map(len, map(str.encode, rows)))

    writer.out += struct.pack(f"<B{len(rows)}I", encoding, *lengths)
    writer.out += data


def _have_same_names(rows: Sequence[dict[Any, Any]]) -> bool:
    names = tuple(rows[0])
    return all(type(name) is str for name in names) and all(map(names.__eq__, map(tuple, rows)))


def _write_maps(writer: Writer, rows: Sequence[dict[str, Any]]) -> None:
    writer.out.append(MAPS)
    writer.out += U32.pack(len(rows[0]))
    for name in map(str.encode, rows[0]):
        writer.out += U32.pack(len(name)) + name

    for field in zip(*map(dict.values, rows)):
        _write_column(writer, field, is_field=True)


def decode_records(reader: Reader, *, has_origins: bool = False) -> list[Record]:
    count = reader.length()
    topics, partitions, offsets, timestamps, key_indexes, keys, value_indexes, values, flat_headers = (
        _read_column(reader, count) for _ in range(_RECORD_COLUMNS)
    )

    origins: Iterable[Any] = repeat(None)
    if has_origins:
        _timestamp_types, *origin = (_read_column(reader, count) for _ in range(4))
        origins = zip(*origin)

    schema_at: dict[int | None, Schema | None] = {None: None}
    schema_at.update(enumerate(reader.schemas))
    key_schemas = map(schema_at.__getitem__, key_indexes)
    value_schemas = map(schema_at.__getitem__, value_indexes)

    headers = flat_headers
    if any(headers):
        headers = [
            flat and list(map(Header, flat[::3], flat[2::3], map(schema_at.__getitem__, flat[1::3])))
            for flat in flat_headers
        ]

    columns = (values, keys, topics, offsets, partitions, timestamps, headers, value_schemas, key_schemas, origins)
    return list(map(Record, *columns))


def _read_column(reader: Reader, count: int) -> Sequence[Any]:
    encoding = reader.take(1)[0]

    if encoding == CONSTANT:
        return [reader.value()] * count
    if encoding == VALUES:
        return [reader.value() for _ in range(count)]
    if encoding == INTEGERS:
        return struct.unpack(f"<{count}q", reader.take(8 * count))
    if encoding == MAPS:
        names = [reader.take(reader.length()).decode() for _ in range(reader.length())]
        fields = [_read_column(reader, count) for _ in names]
        return [dict(zip(names, row)) for row in (zip(*fields) if fields else repeat((), count))]

    bounds = list(accumulate(struct.unpack(f"<{count}I", reader.take(4 * count)), initial=0))
    data = reader.take(bounds[-1])
    slices = map(slice, bounds, bounds[1:])

    if encoding == BYTE_ARRAYS:
        return list(map(data.__getitem__, slices))
    if data.isascii():
        return list(map(data.decode().__getitem__, slices))
    return list(map(bytes.decode, map(data.__getitem__, slices)))
