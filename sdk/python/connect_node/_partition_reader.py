"""Runs the generator of a source for one partition, and buffers what it yields.

The generator has a thread of its own, so the worker gets its records even while it sleeps or blocks.
"""

import logging
import threading
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterable, Callable, Generator, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from typing import Any

from ._bad_rows import bad_row
from ._batches import Row, to_row
from ._caller import Caller
from ._errors import RetriableError, retry_delay, summary, worded_by
from ._health import Health
from ._plugins import Source, create
from ._record import Checkpoint, Offset, Record
from ._snapshot import TYPED

_log = logging.getLogger("connect_node")

UNSAVED_OFFSET = (
    "read has changed its offset argument but yielded no offset, so it repeats its records; "
    "yield Record(value, offset=offset) or Checkpoint(offset)"
)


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

    async def sleep_async(self, seconds: float) -> None:
        import asyncio

        self.sleep(0)
        await asyncio.sleep(seconds)


class PartitionReader:
    def __init__(
        self,
        kind: type[Source],
        buffer: Buffer,
        index: int,
        partition: Offset,
        offset: Offset,
        topic: str | None,
        *,
        marks_bad_rows: bool = False,
        keeps_types: bool = False,
    ) -> None:
        self._kind = kind
        self._untyped = TYPED if keeps_types else None
        self._marks_bad_rows = marks_bad_rows
        self._buffer = buffer
        self._index = index
        self._topic = topic
        self._failures = 0
        self.partition = partition
        self.caller = Caller(kind.read)
        # The instance while it is open. The lock keeps it from being closed during `committed`.
        self._source: Source | None = None
        self._source_lock = threading.Lock()
        # What the current call of `read` has returned, and whether it has yielded a record.
        self.items: object = None
        self._has_records = False
        self.has_unsaved_offset = False
        # The `cancel` argument of each `listening` block that `read` is in.
        self.listeners: list[Callable[[], object] | None] = []
        self._is_cancelled = False
        # The offset after everything that has been yielded.
        self.offset = offset
        # The same offset, if it came from a `Checkpoint` that no record has followed.
        self.checkpoint: Offset | None = None
        # Counts signs of life. They are not expected while the reader waits for the worker or for a timer.
        self.steps = 0
        self.is_waiting = False
        self.is_closing = False

    def create_source(self, settings: Any, health: Health) -> Source:
        hooks = {"_sleep": self._sleep, "_connect_node_listen": self._listen}
        return create(self._kind, settings, health, partition=dict(self.partition), **hooks)

    def run(self, source: Source) -> None:
        """Reads until the task stops."""
        with closing(self.caller):
            self._watch_caught_up(source)
            self._retry(source, lambda: self._call(source.open))
            self._source = source

            try:
                while True:
                    self._retry(source, lambda: self.read(source))
                    source.health.caught_up(source.poll_interval)
                    self._sleep(source.poll_interval)
            finally:
                with self._source_lock:
                    self._source = None
                self.is_closing = True
                self.caller.call(source.close)

    def report_committed(self, offset: Offset) -> bool:
        """Returns False if the instance is not open."""
        with self._source_lock:
            if self._source is not None:
                self.caller.call(self._source.committed, dict(offset))
            return self._source is not None

    def interrupt(self) -> None:
        """Ends a blocked `read`, once the buffer has been stopped."""
        self.caller.interrupt()

        # `cancel` may need a lock that the blocked call holds.
        for cancel in filter(None, self.listeners.copy()):
            self._is_cancelled = True
            threading.Thread(target=cancel, name="cancel", daemon=True).start()

    def _call(self, method: Callable[..., Any], *arguments: Any) -> Any:
        try:
            return self.caller.call(method, *arguments, is_interruptible=True)
        except BaseException as error:
            if self._buffer.stopping.is_set() and type(error).__name__ == "CancelledError":
                raise Stopped from None
            raise

    def _watch_caught_up(self, source: Source) -> None:
        source.health._on_caught_up[threading.get_ident()] = lambda: self.end_retries(source.health)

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
                return self.end_retries(source.health)

    def end_retries(self, health: Health) -> None:
        self._failures = 0
        health.clear(f"retries {self._index}")

    def read(self, source: Source) -> None:
        """Calls `read` once, and buffers all that it yields."""
        start = self.offset
        argument = dict(start)
        self._has_records = False

        self.items = items = self._call(source.read, argument)
        if items is None:
            raise TypeError(f"{type(source).__name__}.read must yield its records, but it has returned None")

        if isinstance(items, Iterable) or not isinstance(items, AsyncIterable):
            self._consume(items, source)
        else:
            self._call(self._consume_async, items, source)

        self.has_unsaved_offset = self._has_records and self.offset is start and argument != start
        if self.has_unsaved_offset:
            source.health.warning(f"unsaved offset {self._index}", UNSAVED_OFFSET)
        else:
            source.health.clear(f"unsaved offset {self._index}")

    def _consume(self, items: Iterable[Any], source: Source) -> None:
        buffer = self._buffer
        rows = buffer.rows

        try:
            for item in items:
                try:
                    self._accept(item, source)
                except TypeError as error:
                    # The traceback then has the line of the `yield`.
                    if isinstance(items, Generator):
                        items.throw(worded_by(error, "sdk").with_traceback(None))
                    raise

                if len(rows) >= buffer.limit:
                    with self._waiting():
                        buffer.wait_for_room()
        finally:
            if isinstance(items, Generator):
                items.close()

    async def _consume_async(self, items: AsyncIterable[Any], source: Source) -> None:
        import asyncio

        buffer = self._buffer
        self._watch_caught_up(source)

        try:
            async for item in items:
                try:
                    self._accept(item, source)
                except TypeError as error:
                    if isinstance(items, AsyncGenerator):
                        await items.athrow(worded_by(error, "sdk").with_traceback(None))
                    raise

                if len(buffer.rows) >= buffer.limit:
                    with self._waiting():
                        await asyncio.to_thread(buffer.wait_for_room)
                elif self._source_lock.locked():
                    # A generator that never awaits would keep `committed` from running.
                    await asyncio.sleep(0)
        finally:
            if isinstance(items, AsyncGenerator):
                await items.aclose()

    def _accept(self, item: Record | Checkpoint | None, source: Source) -> None:
        # A cancelled call may have returned half a message.
        if self._is_cancelled:
            raise Stopped
        self.steps += 1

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

            try:
                row = to_row(item, topic, None, self._index, offset, self._untyped)
            except Exception as error:
                if not self._marks_bad_rows:
                    raise
                row = bad_row(topic, item.key, item.value, self._index, offset, summary(error) + self._yield_location())

            # The checkpoint is cleared first, so that the worker never gets it after a later record.
            self.checkpoint = None
            self.offset = offset
            self._has_records = True
            self._buffer.rows.append(row)
        elif isinstance(item, Checkpoint):
            self.offset = self.checkpoint = _copy_offset(item.offset)
        elif item is not None:
            raise TypeError(f"read must yield a Record, a Checkpoint or None, not a {type(item).__name__}")

        if self._failures:
            self.end_retries(source.health)
        if self._buffer.is_worker_idle and item is not None:
            self._buffer.wake_worker()

    def _yield_location(self) -> str:
        frame = getattr(self.items, "gi_frame", None) or getattr(self.items, "ag_frame", None)
        return f" ({frame.f_code.co_filename}, line {frame.f_lineno})" if frame else ""

    def _sleep(self, seconds: float) -> Any:
        if self.caller.can_await():
            return self._sleep_async(seconds)

        with self._waiting():
            return self._buffer.sleep(seconds)

    async def _sleep_async(self, seconds: float) -> None:
        with self._waiting():
            await self._buffer.sleep_async(seconds)

    @contextmanager
    def _waiting(self) -> Iterator[None]:
        self.is_waiting = True
        try:
            yield
        finally:
            self.steps += 1
            self.is_waiting = False

    @contextmanager
    def _listen(self, cancel: Callable[[], object] | None) -> Iterator[None]:
        stopping = self._buffer.stopping
        self.steps += 1
        self.listeners.append(cancel)

        try:
            if stopping.is_set():
                raise Stopped
            yield
        except Exception:
            if stopping.is_set():
                raise Stopped from None
            raise
        finally:
            self.steps += 1
            self.listeners.remove(cancel)


def _copy_offset(offset: object) -> Offset:
    if offset is None:
        raise TypeError("each record of a source with exactly_once needs an offset")
    if not isinstance(offset, Mapping):
        raise TypeError(f'an offset must be a dict, such as {{"id": 7}}, not a {type(offset).__name__}')
    return dict(offset)
