"""Runs plugins without a worker.

Records are encoded, decoded and checked against their schemas as by a worker, but no converter is applied.
`settings` is a connector's configuration, whose values need not be strings, or an instance of the plugin's dataclass.
"""

import sys
import warnings
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from typing import Any

from ._batches import Row, check_offsets, decode_records, encode_records, to_row
from ._caller import Caller
from ._conform import check_record
from ._health import Health
from ._partition_reader import UNSAVED_OFFSET, Buffer, PartitionReader, Stopped
from ._plugins import Plugin, Sink, Source, create, plugin_class, settings_of
from ._record import Offset, Record
from ._settings import to_text
from ._snapshot import TYPED, snapshot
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
        with closing(Caller()) as caller:
            partition = caller.collect(create(source, parsed, Health()).partitions)[0]
    topic = settings.get("topic") if isinstance(settings, Mapping) else None

    buffer = _SingleBatch(limit, lambda: None)
    reader = PartitionReader(source, buffer, 0, partition, offset or {}, topic or getattr(parsed, "topic", TOPIC))
    instance = reader.create_source(parsed, Health())

    with _opened(instance, reader.caller), suppress(Stopped):
        reader.read(instance)
    if reader.has_unsaved_offset:
        warnings.warn(UNSAVED_OFFSET, stacklevel=2)

    offsets = [row[-1] for row in buffer.rows]
    check_offsets([*offsets, reader.offset])

    records = Records(_to_worker(list(buffer.rows)))
    records.offset = snapshot(reader.offset)
    for record, its_offset in zip(records, offsets):
        record.offset = snapshot(its_offset)
    return records


def write(sink: type[Sink], settings: Any, records: Iterable[Record]) -> list[tuple[Record, BaseException]]:
    """Calls `open`, `write`, `flush` and `close`. Returns the records that the sink has rejected, with their errors."""
    batch = _from_worker(records)
    for index, record in enumerate(batch):
        record.partition = record.partition or 0
        record.offset = index if record.offset is None else record.offset
        record.origin = (record.topic or TOPIC, record.partition, record.offset)

    rejected: list[tuple[Record, BaseException]] = []
    instance = create(sink, _parse(sink, settings), Health(), _reject=lambda *rejection: rejected.append(rejection))

    with _opened(instance, Caller(sink.write)) as caller:
        caller.call(instance.write, batch)
        caller.call(instance.flush)
    return rejected


def transform(transformation: Any, settings: Any, records: Iterable[Record]) -> list[Record]:
    """Applies a transformation, which is a class or a decorated function. Returns the records that it has kept."""
    kind = plugin_class(transformation)
    instance = create(kind, _parse(kind, settings), Health())

    with closing(Caller(kind.apply)) as caller:
        caller.call(instance.open)
        results = [transform_one(caller, instance, record) for record in _from_worker(records)]

    return _to_worker([row for row in results if row is not None])


@contextmanager
def _opened(instance: Plugin, caller: Caller) -> Iterator[Caller]:
    with closing(caller):
        caller.call(instance.open)
        try:
            yield caller
        finally:
            caller.call(instance.close)


def _parse(kind: type[Plugin], settings: Any) -> Any:
    if settings is None or isinstance(settings, Mapping):
        return settings_of(kind).parse({name: to_text(value) for name, value in (settings or {}).items()})
    return settings


def _from_worker(records: Iterable[Record]) -> list[Record]:
    return _round_trip([to_row(record, record.topic or TOPIC, record.offset, untyped=TYPED) for record in records])


def _to_worker(rows: Sequence[Row]) -> list[Record]:
    records = _round_trip(rows)
    for record in records:
        check_record(record)
    return records


def _round_trip(rows: Sequence[Row]) -> list[Record]:
    return decode_records(Decoder().open(encode_records(rows)))
