"""Encodes and decodes the values and schemas of the protocol."""

import dataclasses
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from struct import Struct
from typing import Any

from ._snapshot import hashable, snapshot
from .schema import TIMESTAMP as TIMESTAMP_SCHEMA
from .schema import Schema

NULL, FALSE, TRUE, INT8, INT16, INT32, INT64, FLOAT32, FLOAT64 = range(9)
STRING, BYTES, ARRAY, MAP, STRUCT, DECIMAL, DATE, TIME, TIMESTAMP = range(9, 18)

U32 = Struct("<I")
_I32 = Struct("<i")
_I64 = Struct("<q")
_NUMBERS = {
    INT8: Struct("<b"),
    INT16: Struct("<h"),
    INT32: _I32,
    INT64: _I64,
    FLOAT32: Struct("<f"),
    FLOAT64: Struct("<d"),
}
_tag_and_length = Struct("<BI").pack
_tag_and_i32 = Struct("<Bi").pack
_tag_and_i64 = Struct("<Bq").pack
_tag_and_f64 = Struct("<Bd").pack

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)
_MS_PER_DAY = 86_400_000


def to_millis(moment: datetime) -> int:
    checked: datetime = snapshot(moment, TIMESTAMP_SCHEMA)
    return (checked - _EPOCH) // _MILLISECOND


class Writer:
    """Writes one body."""

    def __init__(self) -> None:
        self.out = bytearray()
        self._table: dict[bytes, int] = {}
        # Each schema is kept, so that its id is not reused.
        self._indexes: dict[int, tuple[int, Schema]] = {}

    def finish(self) -> bytes:
        return b"".join([U32.pack(len(self.out)), self.out, *self._table])

    def value(self, value: Any) -> None:
        out = self.out
        kind = type(value)

        if kind is str:
            encoded = value.encode()
            out += _tag_and_length(STRING, len(encoded))
            out += encoded
        elif kind is int and -(1 << 63) <= value < 1 << 63:
            out += _tag_and_i64(INT64, value)
        elif value is None:
            out.append(NULL)
        elif kind is float:
            out += _tag_and_f64(FLOAT64, value)
        elif kind is bool:
            out.append(TRUE if value else FALSE)
        elif kind is dict:
            out += _tag_and_length(MAP, len(value))
            for key, item in value.items():
                self.value(key)
                self.value(item)
        elif kind is list:
            out += _tag_and_length(ARRAY, len(value))
            for item in value:
                self.value(item)
        elif kind is bytes:
            out += _tag_and_length(BYTES, len(value))
            out += value
        else:
            self._other(snapshot(value))

    def _other(self, value: Any) -> None:
        if type(value) is datetime:
            self.out += _tag_and_i64(TIMESTAMP, to_millis(value))
        elif type(value) is date:
            self.out += _tag_and_i32(DATE, value.toordinal() - _EPOCH.toordinal())
        elif type(value) is time:
            self.out += _tag_and_i32(TIME, to_millis(datetime.combine(_EPOCH, value, UTC)))
        elif type(value) is Decimal or (type(value) is int and not -(1 << 63) <= value < 1 << 63):
            self._decimal(Decimal(value))
        else:
            self.value(value)

    def _decimal(self, value: Decimal) -> None:
        # Arithmetic would round to the precision of the context.
        sign, digits, exponent = value.as_tuple()
        unscaled = int(Decimal((sign, digits, 0)))

        encoded = unscaled.to_bytes(unscaled.bit_length() // 8 + 1, "big", signed=True)
        self.out += _tag_and_i32(DECIMAL, -int(exponent)) + U32.pack(len(encoded)) + encoded

    def schema_index(self, schema: Schema | None) -> int | None:
        """Returns the index of a schema, and adds it to the table if it is new."""
        if schema is None:
            return None

        if id(schema) not in self._indexes:
            entry = Writer()
            entry.value(self._describe(schema))
            self._indexes[id(schema)] = (self._table.setdefault(bytes(entry.out), len(self._table)), schema)

        return self._indexes[id(schema)][0]

    def _describe(self, schema: Schema) -> dict[str, Any]:
        if not isinstance(schema, Schema):
            raise TypeError(f"a schema must be a connect_node.Schema, not a {type(schema).__name__}")

        description = {
            **vars(schema),
            "fields": {name: self.schema_index(field) for name, field in schema.fields.items()},
            "keys": self.schema_index(schema.keys),
            "values": self.schema_index(schema.values),
        }
        return {name: value for name, value in description.items() if value is not None}


class Reader:
    """Reads values from a position."""

    def __init__(self, data: bytes, position: int, schemas: list[Schema]) -> None:
        self.data = data
        self.position = position
        self.schemas = schemas
        self.has_read_logical_type = False

    def take(self, size: int) -> bytes:
        start = self.position
        self.position += size
        return self.data[start : self.position]

    def length(self) -> int:
        return int.from_bytes(self.take(4), "little")

    def value(self) -> Any:
        data = self.data
        tag = data[self.position]
        start = self.position + 1

        if tag == STRING:
            self.position = end = start + 4 + U32.unpack_from(data, start)[0]
            return data[start + 4 : end].decode()
        if tag in _NUMBERS:
            number = _NUMBERS[tag]
            self.position = start + number.size
            return number.unpack_from(data, start)[0]

        self.position = start
        if tag <= TRUE:
            return None if tag == NULL else tag == TRUE
        if tag == STRUCT:
            return {name: self.value() for name in self.schemas[self.length()].fields}
        if tag == MAP:
            return {hashable(self.value()): self.value() for _ in range(self.length())}
        if tag == ARRAY:
            return [self.value() for _ in range(self.length())]
        if tag == BYTES:
            return self.take(self.length())
        return self._logical(tag)

    def _logical(self, tag: int) -> Any:
        self.has_read_logical_type = True
        number = int.from_bytes(self.take(8 if tag == TIMESTAMP else 4), "little", signed=True)

        if tag == DECIMAL:
            sign, digits, _ = Decimal(int.from_bytes(self.take(self.length()), "big", signed=True)).as_tuple()
            return Decimal((sign, digits, -number))
        if tag == TIME:
            return (_EPOCH + number * _MILLISECOND).time() if 0 <= number < _MS_PER_DAY else number
        if tag not in (DATE, TIMESTAMP):
            raise ValueError(f"{tag} is not the tag of a value")

        try:
            return _EPOCH.date() + timedelta(days=number) if tag == DATE else _EPOCH + number * _MILLISECOND
        except OverflowError:
            # Python's dates end with the year 9999.
            return number


class Decoder:
    """Opens bodies. It keeps the schemas of the last one, because the next usually has the same."""

    def __init__(self) -> None:
        self._table = b""
        self._schemas: list[Schema] = []

    def open(self, body: bytes) -> Reader:
        table = body[4 + U32.unpack_from(body)[0] :]
        if table != self._table:
            self._schemas = _read_table(table)
            self._table = table

        return Reader(body, 4, self._schemas)


def _read_table(table: bytes) -> list[Schema]:
    schemas: list[Schema] = []
    reader = Reader(table, 0, schemas)
    known = {field.name for field in dataclasses.fields(Schema)}

    while reader.position < len(table):
        entry = {name: value for name, value in reader.value().items() if name in known}
        entry["fields"] = {name: schemas[index] for name, index in entry.get("fields", {}).items()}
        entry.update({name: schemas[entry[name]] for name in ("keys", "values") if name in entry})
        schemas.append(Schema(**entry))

    return schemas


def encode_value(value: Any) -> bytes:
    writer = Writer()
    writer.value(value)
    return writer.finish()
