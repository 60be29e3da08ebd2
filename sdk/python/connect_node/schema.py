"""Describes the types of keys and values, for converters and sinks that need them, such as Avro and JDBC.

    ORDER = schema.struct({"id": schema.INT64, "price": schema.decimal(2), "note": schema.optional(schema.STRING)})

The value of a struct is a dict or a dataclass. The worker checks each value against its schema.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any


@dataclass(frozen=True)
class Schema:
    """A schema of Kafka Connect. `values` is the schema of an array's elements or a map's values."""

    type: str
    optional: bool = False
    name: str | None = None
    version: int | None = None
    doc: str | None = None
    default: Any = None
    parameters: Mapping[str, str] = field(default_factory=dict)
    fields: Mapping[str, Schema] = field(default_factory=dict)
    keys: Schema | None = None
    values: Schema | None = None

    def with_field(self, name: str, schema: Schema) -> Schema:
        """Returns a copy of a struct's schema in which a field is added or replaced."""
        return replace(self, fields={**self.fields, name: schema})

    def without_field(self, name: str) -> Schema:
        """Returns a copy of a struct's schema without a field."""
        return replace(self, fields={other: schema for other, schema in self.fields.items() if other != name})


_LOGICAL = "org.apache.kafka.connect.data."

INT8 = Schema("INT8")
INT16 = Schema("INT16")
INT32 = Schema("INT32")
INT64 = Schema("INT64")
FLOAT32 = Schema("FLOAT32")
FLOAT64 = Schema("FLOAT64")
BOOLEAN = Schema("BOOLEAN")
STRING = Schema("STRING")
BYTES = Schema("BYTES")
DATE = Schema("INT32", name=_LOGICAL + "Date", version=1)
TIME = Schema("INT32", name=_LOGICAL + "Time", version=1)
TIMESTAMP = Schema("INT64", name=_LOGICAL + "Timestamp", version=1)


def decimal(scale: int) -> Schema:
    """Returns the schema of a `decimal.Decimal` with this many digits after the point."""
    return Schema("BYTES", name=_LOGICAL + "Decimal", version=1, parameters={"scale": str(scale)})


def struct(fields: Mapping[str, Schema], name: str | None = None) -> Schema:
    return Schema("STRUCT", name=name, fields=dict(fields))


def array(elements: Schema) -> Schema:
    return Schema("ARRAY", values=elements)


def mapping(keys: Schema, values: Schema) -> Schema:
    return Schema("MAP", keys=keys, values=values)


def optional(schema: Schema) -> Schema:
    """Returns a copy of a schema that allows None."""
    return replace(schema, optional=True)
