"""Repeats the worker's schema check for `testing`. The worker's own is in `sdk/rust/src/protocol/conform.rs`."""

import struct
from datetime import date, datetime, time
from decimal import Decimal
from fractions import Fraction
from typing import Any

from ._record import Record
from .schema import DATE, TIME, TIMESTAMP, Schema, decimal

_DECIMAL = decimal(0).name
_SCALARS = {"BOOLEAN": bool, "STRING": str, "BYTES": bytes, "FLOAT32": float, "FLOAT64": float}


def check_record(record: Record) -> None:
    """Raises a `ValueError` if a part of a decoded record does not match its schema."""
    parts = [("the key", record.key, record.key_schema), ("the value", record.value, record.value_schema)]
    parts += [(f"the header {name}", value, schema) for name, value, schema in record.headers]

    for location, value, schema in parts:
        if value is not None:
            _check(value, schema, f"the record does not match its schema: {location}")


def _check(value: Any, schema: Schema | None, location: str) -> None:
    if schema is None or (value is None and schema.optional):
        return

    if schema.type == "STRUCT" and isinstance(value, dict):
        for name in value.keys() - schema.fields.keys():
            raise ValueError(f"{location}: the schema has no field named {name}")
        for name, field in schema.fields.items():
            if value.get(name) is not None or field.default is None:
                _check(value.get(name), field, f"{location}: {name}")
    elif schema.type == "MAP" and isinstance(value, dict):
        for key, item in value.items():
            _check(key, schema.keys, location)
            _check(item, schema.values, location)
    elif schema.type == "ARRAY" and isinstance(value, (list, tuple)):
        for item in value:
            _check(item, schema.values, location)
    elif not _fits(value, schema):
        found = "None" if value is None else f"this {type(value).__name__}"
        raise ValueError(f"{location}: {found} does not fit into {schema.name or schema.type}")


def _fits(value: Any, schema: Schema) -> bool:
    kind = type(value)

    if schema.name == _DECIMAL:
        factor = Fraction(10) ** int(schema.parameters["scale"])
        return kind in (int, Decimal) and (Fraction(value) * factor).denominator == 1
    if kind in (date, time, datetime):
        return schema.name in (DATE.name, TIME.name, TIMESTAMP.name)

    if kind is int and schema.type.startswith("INT"):
        limit = 1 << (int(schema.type.removeprefix("INT")) - 1)
        return value in range(-limit, limit)
    if kind is int and schema.type.startswith("FLOAT"):
        code = "f" if schema.type == "FLOAT32" else "d"
        return struct.unpack(code, struct.pack(code, value)) == (value,)

    return kind is _SCALARS.get(schema.type)
