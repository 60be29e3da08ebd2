"""Runs plugins without a worker.

Records are encoded and decoded as on their way to or from a worker, but no converter or schema check is applied.
`settings` is a connector's configuration, whose values need not be strings, or an instance of the plugin's dataclass.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing, suppress
from typing import Any

from ._batches import Row, check_offsets, decode_records, encode_records, to_row
from ._health import Health
from ._partition_reader import Buffer, PartitionReader, Stopped
from ._plugins import Plugin, Sink, Source, create, plugin_class, settings_of
from ._record import Offset, Record
from ._settings import to_text
from ._tasks import transform as transform_one
from ._values import Decoder

# The topic of records that have none.
TOPIC = "test"


class Records(list[Record]):
    """What a source has yielded."""

    # Where it would continue, which includes the effect of a `Checkpoint`.
    offset: Offset


class _SingleBatch(Buffer):
    def sleep(self, seconds: float) -> None:
        raise Stopped

    def wait_for_room(self) -> None:
        raise Stopped


def read(
    source: type[Source],
    settings: Any = None,
    *,
    offset: Offset | None = None,
    partition: Offset | None = None,
    limit: int = sys.maxsize,
) -> Records:
    """Calls `read` once, until it returns, calls `wait` or has yielded `limit` records.

    `partition` defaults to the source's first one.
    """
    parsed = _parse(source, settings)
    if partition is None:
        partition = next(iter(create(source, parsed, Health()).partitions()))
    topic = settings.get("topic") if isinstance(settings, Mapping) else None

    buffer = _SingleBatch(limit, lambda: None)
    reader = PartitionReader(buffer, 0, partition, offset or {}, topic or getattr(parsed, "topic", TOPIC))
    instance = reader.create_source(source, parsed, Health())

    instance.open()
    with closing(instance), suppress(Stopped):
        reader.read(instance)

    offsets = [row[-1] for row in buffer.rows]
    check_offsets([*offsets, reader.offset])

    records = Records(_round_trip(list(buffer.rows)))
    records.offset = reader.offset
    for record, its_offset in zip(records, offsets):
        record.offset = its_offset
    return records


def write(sink: type[Sink], settings: Any, records: Iterable[Record]) -> list[tuple[Record, BaseException]]:
    """Calls `open`, `write`, `flush` and `close`. Returns the records that the sink has rejected, with their errors."""
    batch = _round_trip([to_row(record, record.topic or TOPIC, record.offset) for record in records])
    for index, record in enumerate(batch):
        record.partition = record.partition or 0
        record.offset = index if record.offset is None else record.offset
        record.origin = (record.topic or TOPIC, record.partition, record.offset)

    rejected: list[tuple[Record, BaseException]] = []
    instance = create(sink, _parse(sink, settings), Health(), _reject=lambda *rejection: rejected.append(rejection))

    instance.open()
    with closing(instance):
        instance.write(batch)
        instance.flush()
    return rejected


def transform(transformation: Any, settings: Any, records: Iterable[Record]) -> list[Record]:
    """Applies a transformation, which is a class or a decorated function. Returns the records that it has kept."""
    kind = plugin_class(transformation)
    instance = create(kind, _parse(kind, settings), Health())
    instance.open()

    batch = _round_trip([to_row(record, record.topic or TOPIC, record.offset) for record in records])
    results = (transform_one(instance, record) for record in batch)
    return _round_trip([row for row in results if row is not None])


def _parse(kind: type[Plugin], settings: Any) -> Any:
    if settings is None or isinstance(settings, Mapping):
        return settings_of(kind).parse({name: to_text(value) for name, value in (settings or {}).items()})
    return settings


def _round_trip(rows: Sequence[Row]) -> list[Record]:
    return decode_records(Decoder().open(encode_records(rows)))
