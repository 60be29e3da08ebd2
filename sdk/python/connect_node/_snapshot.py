"""Copies a plugin's values to the types that the protocol has. It recognizes libraries without importing them."""

import dataclasses
import math
from collections.abc import Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from typing import Any

from . import _notices
from .schema import TIME, TIMESTAMP, Schema

# The placeholder schema for data that has none, but keeps its decimals and times.
TYPED = Schema("ANY")

# The types that need no copy and no check.
PLAIN = frozenset({str, bytes, bool, type(None)})

INT64_MIN = -(1 << 63)
INT64_MAX = (1 << 63) - 1

# The protocol's limit.
_DEPTH_MAX = 200

# The packages whose objects are stored as their text. For pydantic, these are URLs.
_TEXT_PACKAGES = frozenset({"uuid", "ipaddress", "pathlib", "pydantic", "pydantic_core"})


def snapshot(value: Any, schema: Schema | None = TYPED, depth: int = 0) -> Any:
    """Returns a copy that later changes do not affect. Without a schema, it has only types that JSON can hold."""
    kind = type(value)

    if kind is dict or kind is list:
        if depth >= _DEPTH_MAX:
            raise TypeError(f"a value contains itself, or is nested more than {_DEPTH_MAX} levels deep")
        if kind is dict:
            return _copy_dict(value, schema, depth + 1)

        elements = schema and (schema.values or TYPED)
        return [item if type(item) in PLAIN else snapshot(item, elements, depth + 1) for item in value]

    if kind is float:
        return _copy_float(value, schema)
    if kind is int:
        if schema or INT64_MIN <= value <= INT64_MAX:
            return value
        _notices.report_conversion()
        return str(value)
    if kind in PLAIN:
        return value

    if isinstance(value, Decimal):
        return _copy_decimal(Decimal(value), schema)
    if kind.__name__ in ("NaTType", "NAType", "MaskedConstant"):
        return None
    if isinstance(value, (date, time)):
        if schema is None:
            _notices.report_conversion()
        return _copy_time(value, schema)

    return snapshot(_simplify(value, schema), schema, depth)


def _copy_dict(value: dict[Any, Any], schema: Schema | None, depth: int) -> dict[Any, Any]:
    copy = {}

    for key, item in value.items():
        if type(key) is not str:
            key = hashable(snapshot(key, schema and (schema.keys or TYPED), depth))

        kind = type(item)
        if kind in PLAIN or (kind is int and INT64_MIN <= item <= INT64_MAX):
            copy[key] = item
        else:
            copy[key] = snapshot(item, schema and (schema.fields.get(key) or schema.values or TYPED), depth)

    if len(copy) < len(value):
        raise TypeError("two keys of a dict become the same; convert them to distinct strings")
    return copy


def _copy_float(value: float, schema: Schema | None) -> float | None:
    """pandas marks a missing value of any type as NaN, and turns the other integers of that column into floats."""
    if math.isnan(value):
        if schema is None:
            _notices.report_conversion()
        return value if schema and (schema is TYPED or schema.type.startswith("FLOAT")) else None

    if schema and schema.type.startswith("INT") and not schema.name and value.is_integer() and abs(value) < 1 << 53:
        return int(value)
    return value


def _copy_decimal(value: Decimal, schema: Schema | None) -> Any:
    """Without a schema, returns a number if one has the same digits, and otherwise the text."""
    if not value.is_finite():
        raise TypeError("a record cannot contain a Decimal that is not finite")
    if schema:
        return value

    _notices.report_conversion()

    if int(value.as_tuple().exponent) >= 0 and INT64_MIN <= value <= INT64_MAX:
        return int(value)

    number = float(value)
    return number if Decimal(repr(number)) == value else str(value)


def _copy_time(value: date | time, schema: Schema | None) -> Any:
    if schema is None:
        return value.isoformat().replace("+00:00", "Z")

    if isinstance(value, datetime):
        if value.utcoffset() is not None:
            return datetime.combine(value.date(), value.timetz())
        if schema.name == TIMESTAMP.name:
            raise TypeError("a datetime needs a time zone, for example .replace(tzinfo=datetime.UTC)")
    elif isinstance(value, date):
        return date(value.year, value.month, value.day)
    elif value.tzinfo is None:
        return time(value.hour, value.minute, value.second, value.microsecond)
    elif schema.name == TIME.name:
        raise TypeError("a time of day cannot have a time zone")

    # The protocol has no type for it.
    return _copy_time(value, None)


def _simplify(value: Any, schema: Schema | None) -> Any:
    """Returns the content of an object as a more basic type."""
    kind: type = type(value)
    packages = _packages(kind)

    if isinstance(value, Enum):
        return value.value
    if isinstance(value, Mapping):
        return dict(value.items())
    if "numpy" in packages and hasattr(value, "dtype"):
        return _simplify_numpy(value, schema)

    # Named tuples, and the rows of SQLAlchemy.
    if hasattr(kind, "_asdict"):
        return list(value) if schema and schema.type == "ARRAY" else _row(value._fields, value)
    if isinstance(value, (list, tuple)):
        return list(value)
    if isinstance(value, (set, frozenset)):
        return sorted(value, key=lambda item: (type(item).__name__, item if type(item) in (int, float) else str(item)))
    if dataclasses.is_dataclass(kind):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(kind)}

    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    if isinstance(value, str):
        # `str` alone may return the subclass again.
        return str.__str__(str(value))
    if isinstance(value, (int, float)):
        return int(value) if isinstance(value, int) else float(value)
    if isinstance(value, timedelta):
        seconds, microseconds = divmod(abs(value) // timedelta(microseconds=1), 1_000_000)
        return ("-" if value.days < 0 else "") + f"{seconds}.{microseconds:06}".rstrip("0").rstrip(".") + "s"

    if hasattr(kind, "model_dump"):
        return value.model_dump()
    if "pydantic" in packages and hasattr(kind, "dict"):
        return value.dict()
    # Iterating over these rows gives their values.
    if packages & {"sqlite3", "asyncpg", "pandas"} and hasattr(kind, "keys") and getattr(value, "ndim", 1) == 1:
        return _row(value.keys(), value)
    # The text of a secret is only a mask.
    if packages & _TEXT_PACKAGES and not hasattr(kind, "get_secret_value"):
        return str(value)

    raise TypeError(f"a record cannot contain a {kind.__name__}; convert it to a str, number, list or dict")


@lru_cache(maxsize=256)
def _packages(kind: type) -> frozenset[str]:
    return frozenset(str(base.__module__).partition(".")[0] for base in kind.__mro__)


def _row(names: Any, values: Any) -> dict[Any, Any]:
    row = dict(zip(names, values))
    if len(row) < len(values):
        raise TypeError("two columns of a row have the same name; give one an alias")
    return row


def _simplify_numpy(value: Any, schema: Schema | None) -> Any:
    dtype = value.dtype

    # `tolist` drops the names of fields, and turns nanosecond times into bare numbers.
    if value.ndim and (dtype.names or dtype.kind in "mM"):
        return list(value)
    if dtype.names:
        return _row(dtype.names, value)
    if dtype.kind == "M" and schema is None and type(value.tolist()) is int:
        return str(value).rstrip("0").rstrip(".")
    if dtype.kind in "mM" and type(value.tolist()) is int:
        return value.astype(f"{dtype.kind}8[us]").tolist()

    return float(value) if dtype.kind == "f" and not value.ndim else value.tolist()


def has_logical_types(value: Any) -> bool:
    """Returns whether a decoded value contains a decimal or a time."""
    if isinstance(value, (dict, list)):
        return any(map(has_logical_types, value.values() if isinstance(value, dict) else value))
    return isinstance(value, (Decimal, date, time))


class _MapKey(dict[Any, Any]):
    """A map or struct that is the key of another map."""

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self))


def hashable(key: Any) -> Any:
    if type(key) is list:
        return tuple(map(hashable, key))
    return _MapKey(key) if type(key) is dict else key
