"""Defines records, and what else a source can yield."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, NamedTuple

from .schema import Schema

# A source's position. Its values are strings, numbers, booleans or None.
Offset = dict[str, Any]


class Header(NamedTuple):
    name: str
    value: Any
    schema: Schema | None = None


class Checkpoint(NamedTuple):
    """Advances a source's offset without a record. It is committed after all earlier records."""

    offset: Offset


class Record:
    """A record on its way to or from Kafka. Keys and values are plain Python objects, and their schemas are optional.

    In a source, `offset` is where `read` continues after this record. In a sink, it is the record's offset in Kafka,
    and `origin` is its topic, partition and offset before any transformation. `timestamp` is in milliseconds since
    1970. `partition` is the Kafka partition.
    """

    # The order of the arguments, which `__eq__` and `__repr__` use too.
    __slots__ = (  # noqa: RUF023
        "value",
        "key",
        "topic",
        "offset",
        "partition",
        "timestamp",
        "headers",
        "value_schema",
        "key_schema",
        "origin",
    )

    def __init__(
        self,
        value: Any,
        key: Any = None,
        topic: str | None = None,
        offset: Any = None,
        partition: int | None = None,
        timestamp: int | datetime | None = None,
        headers: Mapping[str, Any] | Sequence[Header] | None = None,
        value_schema: Schema | None = None,
        key_schema: Schema | None = None,
        origin: tuple[str, int, int] | None = None,
    ) -> None:
        self.value = value
        self.key = key
        self.topic = topic
        self.offset = offset
        self.partition = partition
        self.timestamp = timestamp
        self.headers: list[Header] = to_headers(headers) if headers else []
        self.value_schema = value_schema
        self.key_schema = key_schema
        self.origin = origin

    def header(self, name: str, default: Any = None) -> Any:
        """Returns the value of the last header with this name."""
        return next((header.value for header in reversed(to_headers(self.headers)) if header.name == name), default)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Record) and all(getattr(self, name) == getattr(other, name) for name in self.__slots__)

    def __repr__(self) -> str:
        fields = ((name, getattr(self, name)) for name in self.__slots__)
        return f"Record({', '.join(f'{name}={value!r}' for name, value in fields if value not in (None, []))})"


def to_headers(headers: Mapping[str, Any] | Sequence[tuple[Any, ...]]) -> list[Header]:
    items = headers.items() if isinstance(headers, Mapping) else headers
    return [item if isinstance(item, Header) else Header(*item) for item in items]
