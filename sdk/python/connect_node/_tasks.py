"""Serves the requests for a sink task and for a transformation."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from ._batches import Row, decode_records, encode_records, find_bad_rows, to_row
from ._errors import RetriableError, retry_delay, to_report
from ._health import Health
from ._link import OK, Link, Message, Response
from ._plugins import Sink, Transformation, create
from ._record import Record


class SinkTask:
    def __init__(self, kind: type[Sink], settings: Any, request: Message, link: Link) -> None:
        self._link = link
        self._tolerates_errors = request.get("tolerates_errors")
        self._failures = 0
        health = Health(link.send)

        self._create: Callable[[], Sink] = lambda: create(kind, settings, health, _reject=self._reject)
        self._sink: Sink | None = None
        # The next `put` tries again.
        with suppress(RetriableError):
            self._open()

    def _open(self) -> Sink:
        if self._sink is None:
            sink = self._create()
            sink.open()
            self._sink = sink
        return self._sink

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
        records = decode_records(self._link.decoder.open(body), has_origins=True)
        if not records:
            return OK

        try:
            self._open().write(records)
        except RetriableError as error:
            self._link.send({"type": "sink_requests", "timeout_ms": round(retry_delay(error, self._failures) * 1000)})
            self._failures += 1
            raise

        self._failures = 0
        return OK

    def on_pre_commit(self, request: Message, body: bytes) -> Response:
        if (sink := self._sink) is not None:
            try:
                sink.flush()
            except BaseException:
                # The worker delivers the records again, so they must not join those that the instance still buffers.
                self._sink = None
                with suppress(Exception):
                    sink.close()
                raise

        return {"type": "offsets", "offsets": request["offsets"]}, b""

    def on_stop(self, request: Message, body: bytes) -> Response:
        if self._sink is not None:
            self._sink.close()
        return OK

    def _acknowledge(self, request: Message, body: bytes) -> Response:
        return OK

    on_open = on_close = on_publish_buffered = _acknowledge


class TransformationTask:
    def __init__(self, kind: type[Transformation], settings: Any, link: Link) -> None:
        self._link = link
        self._transformation = create(kind, settings, Health())
        self._transformation.open()

    def on_transform(self, request: Message, body: bytes) -> Response:
        kept: dict[int, Row] = {}
        dropped = []
        failed = []

        for index, record in enumerate(decode_records(self._link.decoder.open(body))):
            try:
                row = transform(self._transformation, record)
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


def transform(transformation: Transformation, record: Record) -> Row | None:
    """A new record gets the topic of the original if it has none, and always its Kafka offset."""
    topic = record.topic
    offset = record.offset

    result = transformation.apply(record)
    if result is None:
        return None
    if not isinstance(result, Record):
        raise TypeError(f"a transformation must return a Record or None, not a {type(result).__name__}")

    return to_row(result, result.topic or topic, offset)
