"""Runs the generator of a source for one partition, and buffers what it yields.

The generator has a thread of its own, so the worker gets its records even while it sleeps or blocks.
"""

from __future__ import annotations

import logging
import threading
from collections import deque
from collections.abc import Callable, Generator, Mapping
from typing import Any

from ._batches import Row, to_row
from ._errors import RetriableError, retry_delay, summary
from ._health import Health
from ._plugins import Source, create
from ._record import Checkpoint, Offset, Record

_log = logging.getLogger("connect_node")


class Stopped(BaseException):
    """Ends `read` when the task stops. An `except Exception` of the plugin does not catch it."""


class Buffer:
    """The records that the readers of a task have yielded, and that the worker has not polled yet."""

    def __init__(self, limit: int, notify_worker: Callable[[], None]) -> None:
        self.rows: deque[Row] = deque()
        self.limit = limit
        # Whether the worker's last poll was empty, so that it wants to be told of the next record.
        self.is_worker_idle = False
        self.stopping = threading.Event()
        self._notify_worker = notify_worker
        self._room = threading.Condition()

    def wake_worker(self) -> None:
        if self.is_worker_idle:
            self.is_worker_idle = False
            self._notify_worker()

    def resize(self, limit: int) -> None:
        """Sets the limit, and wakes the readers that wait for room."""
        with self._room:
            # A stopping reader finds the buffer full at its next record, and so needs no other check.
            self.limit = 0 if self.stopping.is_set() else limit
            self._room.notify_all()

    def stop(self) -> None:
        self.stopping.set()
        self.resize(0)

    def wait_for_room(self) -> None:
        with self._room:
            self._room.wait_for(lambda: len(self.rows) < self.limit or self.stopping.is_set())
        self.sleep(0)

    def sleep(self, seconds: float) -> None:
        if self.stopping.wait(seconds):
            raise Stopped


class PartitionReader:
    def __init__(self, buffer: Buffer, index: int, partition: Offset, offset: Offset, topic: str | None) -> None:
        self._buffer = buffer
        self._index = index
        self._topic = topic
        self._failures = 0
        self.partition = partition
        self.source: Source | None = None
        # The offset after everything that has been yielded.
        self.offset = offset
        # The same offset, if it came from a `Checkpoint` that no record has followed.
        self.checkpoint: Offset | None = None
        # Counts signs of life. They are not expected while the reader waits for the worker or for a timer.
        self.steps = 0
        self.is_waiting = False
        self.is_closing = False

    def create_source(self, kind: type[Source], settings: Any, health: Health) -> Source:
        return create(kind, settings, health, partition=dict(self.partition), _sleep=self._sleep)

    def run(self, source: Source) -> None:
        """Reads until the task stops."""
        source.health._on_caught_up[threading.get_ident()] = lambda: self._end_retries(source)
        self._retry(source, source.open)
        self.source = source
        try:
            while True:
                self._retry(source, lambda: self.read(source))
                source.health.caught_up(source.poll_interval)
                self._sleep(source.poll_interval)
        finally:
            self.source = None
            self.is_closing = True
            source.close()

    def _retry(self, source: Source, call: Callable[[], None]) -> None:
        while True:
            try:
                call()
            except RetriableError as error:
                delay = retry_delay(error, self._failures)
                self._failures += 1

                _log.warning("%s; retrying in %.1f s", summary(error), delay)
                source.health.blocked(f"retries {self._index}", f"cannot read from the source: {error}")
                self._sleep(delay)
            else:
                return self._end_retries(source)

    def _end_retries(self, source: Source) -> None:
        self._failures = 0
        source.health.clear(f"retries {self._index}")

    def read(self, source: Source) -> None:
        """Calls `read` once, and buffers all that it yields."""
        buffer = self._buffer
        rows = buffer.rows
        items = source.read(dict(self.offset))
        if items is None:
            raise TypeError(f"{type(source).__name__}.read must yield its records, but it has returned None")

        try:
            for item in items:
                self.steps += 1
                try:
                    self._accept(item, source)
                except TypeError as error:
                    # The traceback then has the line of the `yield`.
                    if isinstance(items, Generator):
                        items.throw(error.with_traceback(None))
                    raise

                if buffer.is_worker_idle and item is not None:
                    buffer.wake_worker()
                if len(rows) >= buffer.limit:
                    self._wait(buffer.wait_for_room)
        finally:
            if isinstance(items, Generator):
                items.close()

    def _accept(self, item: Record | Checkpoint | None, source: Source) -> None:
        if isinstance(item, Record):
            offset = item.offset
            if type(offset) is dict:
                offset = offset.copy()
            elif offset is None and not source.exactly_once:
                offset = self.offset
            else:
                offset = _copy_offset(offset)

            topic = item.topic or self._topic
            if not topic:
                raise TypeError("the record has no topic; set `topic` in it, or in the connector's configuration")
            row = to_row(item, topic, None, self._index, offset)

            # The checkpoint is cleared first, so that the worker never gets it after a later record.
            self.checkpoint = None
            self.offset = offset
            self._buffer.rows.append(row)
        elif isinstance(item, Checkpoint):
            self.offset = self.checkpoint = _copy_offset(item.offset)
        elif item is not None:
            raise TypeError(f"read must yield a Record, a Checkpoint or None, not a {type(item).__name__}")

        if self._failures:
            self._end_retries(source)

    def _sleep(self, seconds: float) -> None:
        self._wait(lambda: self._buffer.sleep(seconds))

    def _wait(self, wait: Callable[[], None]) -> None:
        self.is_waiting = True
        try:
            wait()
        finally:
            self.steps += 1
            self.is_waiting = False


def _copy_offset(offset: object) -> Offset:
    if offset is None:
        raise TypeError("each record of a source with exactly_once needs an offset")
    if not isinstance(offset, Mapping):
        raise TypeError(f'an offset must be a dict, such as {{"id": 7}}, not a {type(offset).__name__}')
    return dict(offset)
