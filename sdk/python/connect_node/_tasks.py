"""Serves the requests for a sink task and for a transformation."""

import time
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Any

from . import _notices
from ._batches import Row, decode_records, encode_records, find_bad_rows, to_row
from ._caller import Caller
from ._errors import RetriableError, retry_delay, to_report
from ._health import Health
from ._link import OK, Link, Message, Response
from ._plugins import Sink, Transformation, create, overrides
from ._record import Record
from ._snapshot import TYPED, has_logical_types

_SINGLE_RECORDS_BYTES_MAX = 32 << 20
_RETRY_MS_MIN = 10

# The worker adds this setting to a transformation if another one follows it.
IS_FOLLOWED = "task.is.followed"


class _Unflushed:
    """What `write` has accepted since the last flush."""

    def __init__(self) -> None:
        self.count = 0
        # The batches, if each has only one record. That is so while the worker isolates a bad record.
        self.single_records: list[bytes] = []
        self._size = 0

    def add(self, count: int, body: bytes) -> None:
        self.count += count
        self._size += len(body)

        if len(self.single_records) == self.count - 1 and self._size <= _SINGLE_RECORDS_BYTES_MAX:
            self.single_records.append(body)
        else:
            self.single_records.clear()


class SinkTask:
    """An instance that buffers is not trusted after an exception, because it may have lost its buffer or transaction.

    The next `pre_commit` then fails, which makes the worker deliver the records since the last commit again. A
    `RetriableError` with `keeps_buffer` avoids that.
    """

    def __init__(self, kind: type[Sink], settings: Any, request: Message, link: Link) -> None:
        self._link = link
        self._tolerates_errors = request.get("tolerates_errors")
        self._buffers = overrides(kind, Sink, "flush")
        self._unflushed = _Unflushed()
        # The last error of `write`, and when its delay ends.
        self._error: BaseException | None = None
        self._retry_at = 0.0
        self._failures = 0
        # The number of lost records that have yet to come again.
        self._awaited = 0

        health = Health(link.send)

        self._caller = Caller(kind.write)
        self._create: Callable[[], Sink] = lambda: create(kind, settings, health, _reject=self._reject)
        self._sink: Sink | None = None
        # The next `put` tries again.
        with suppress(RetriableError):
            self._open()

    def _open(self) -> Sink:
        if self._sink is None:
            try:
                sink: Sink = self._create()
                self._caller.call(sink.open)
            except BaseException:
                self._caller.close()
                raise
            self._sink = sink
        return self._sink

    def _close(self) -> None:
        sink = self._sink
        self._sink = None

        with closing(self._caller):
            if sink is not None:
                self._caller.call(sink.close)

    def _discard(self) -> None:
        with suppress(Exception):
            self._close()

    @property
    def _has_lost_records(self) -> bool:
        return self._sink is None and self._unflushed.count > 0

    def _reject(self, record: Record, error: BaseException) -> None:
        if record.origin is None:
            raise TypeError("only a record that was passed to write can be rejected")

        if self._tolerates_errors is not None:
            topic, partition, offset = record.origin
            report = {**to_report(error), "kind": "data", "external": False}
            self._link.send(
                {"type": "errant_record", "partition": [topic, partition], "offset": offset, "error": report}
            )

        if not self._tolerates_errors:
            raise error

    def on_put(self, request: Message, body: bytes) -> Response:
        records = self._decode(body)
        if not records:
            return OK

        # These records must not overtake the lost ones. When the worker goes back to those, it forgets the delay.
        if self._error is not None and (
            self._has_lost_records or (self._awaited and time.monotonic() < self._retry_at)
        ):
            self._request_retry()
            raise self._error

        self._write(records, body)

        # Without these commits, a sink that fails more often than it is flushed would never advance.
        if self._awaited:
            self._awaited = max(self._awaited - len(records), 0)
            self._link.send({"type": "sink_requests", "commit": True})
        return OK

    def _write(self, records: list[Record], body: bytes) -> None:
        try:
            self._caller.call(self._open().write, records.copy())
        except BaseException as error:
            self._error = error

            keeps_buffer = isinstance(error, RetriableError) and error.keeps_buffer
            if self._buffers and not keeps_buffer:
                self._discard()

            if isinstance(error, RetriableError):
                self._retry_at = time.monotonic() + retry_delay(error, self._failures)
                self._failures += 1
                self._request_retry()
            raise

        self._error = None
        self._failures = 0
        if self._buffers:
            self._unflushed.add(len(records), body)

    def _request_retry(self) -> None:
        delay_ms = max(round((self._retry_at - time.monotonic()) * 1000), _RETRY_MS_MIN)
        self._link.send({"type": "sink_requests", "timeout_ms": delay_ms, "commit": self._has_lost_records})

    def on_pre_commit(self, request: Message, body: bytes) -> Response:
        try:
            if self._error is not None and self._has_lost_records:
                self._awaited += self._unflushed.count
                raise self._error
            if self._sink is not None:
                self._caller.call(self._sink.flush)
        except BaseException:
            # The worker delivers the records again, so they must not join those that the instance still buffers.
            self._discard()
            raise
        finally:
            self._unflushed = _Unflushed()

        return {"type": "offsets", "offsets": request["offsets"]}, b""

    def on_publish_buffered(self, request: Message, body: bytes) -> Response:
        """Restores the records before an isolated bad one, because it can be skipped only once they are committed."""
        if self._has_lost_records:
            try:
                for batch in self._unflushed.single_records:
                    self._caller.call(self._open().write, self._decode(batch))
            except BaseException:
                self._discard()
                raise
        return OK

    def _decode(self, body: bytes) -> list[Record]:
        return decode_records(self._link.decoder.open(body), has_origins=True)

    def on_stop(self, request: Message, body: bytes) -> Response:
        self._close()
        return OK

    def _acknowledge(self, request: Message, body: bytes) -> Response:
        return OK

    on_open = on_close = _acknowledge


class TransformationTask:
    def __init__(self, kind: type[Transformation], settings: Any, link: Link, *, is_followed: bool = False) -> None:
        _notices.start(Health(link.send), "type", precedes_transformation=is_followed)

        self._link = link
        self._transformation = create(kind, settings, Health())
        self._caller = Caller(kind.apply)
        self._caller.call(self._transformation.open)

    def on_transform(self, request: Message, body: bytes) -> Response:
        kept: dict[int, Row] = {}
        dropped = []
        failed = []

        reader = self._link.decoder.open(body)
        for index, record in enumerate(decode_records(reader)):
            try:
                row = transform(self._caller, self._transformation, record, reader.has_read_logical_type)
            except Exception as error:  # noqa: BLE001
                failed.append((index, to_report(error)))
            else:
                if row is None:
                    dropped.append(index)
                else:
                    kept[index] = row

        try:
            batch = encode_records(list(kept.values()))
        except Exception:  # noqa: BLE001
            indexes = list(kept)
            for position, problem in find_bad_rows(list(kept.values())):
                failed.append((indexes[position], to_report(problem)))
                del kept[indexes[position]]
            batch = encode_records(list(kept.values()))

        return {"type": "transformed", "dropped": dropped, "failed": failed}, batch


def transform(caller: Caller, transformation: Transformation, record: Record, may_be_typed: bool = True) -> Row | None:
    """A new record gets the topic of the original if it has none, and always its Kafka offset."""
    topic = record.topic
    offset = record.offset

    # No converter follows in a sink. In a source, the chain already copes with the types that the record came with.
    keeps_types = offset is not None or (may_be_typed and _is_typed_without_schema(record))

    result = caller.call(transformation.apply, record)
    if result is None:
        return None
    if not isinstance(result, Record):
        raise TypeError(f"a transformation must return a Record or None, not a {type(result).__name__}")

    return to_row(result, result.topic or topic, offset, untyped=TYPED if keeps_types else None)


def _is_typed_without_schema(record: Record) -> bool:
    parts = ((record.key, record.key_schema), (record.value, record.value_schema))
    return any(schema is None and has_logical_types(value) for value, schema in parts)
