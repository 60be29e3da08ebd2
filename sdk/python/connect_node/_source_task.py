"""Serves the requests for a source task."""

import json
import logging
import sys
import threading
import time
import traceback
from contextlib import ExitStack
from typing import Any

from . import _notices
from ._bad_rows import BadRow, describe, replace_row
from ._batches import Row, check_offsets, encode_source_records, find_bad_rows
from ._errors import ConfigError, HangError, RetriableError, summary, worded_by
from ._health import Health
from ._link import OK, Link, Message, Response
from ._partition_reader import Buffer, PartitionReader, Stopped
from ._plugins import Source, overrides
from ._record import Offset
from ._values import encode_value

_log = logging.getLogger("connect_node")

# The task setting with the task's partitions, as JSON.
PARTITIONS = "task.partitions"

# Keeps decimals and times without a schema. The worker sets it if a converter or transformation accepts them.
KEEPS_TYPES = "task.keeps.types"

# Batches start small, and grow up to these limits.
_FIRST_BATCH_RECORDS = 16
_BATCH_RECORDS = 4096
_BATCH_BYTES = 4 << 20
# A batch that turns out to be larger is split.
_BATCH_BYTES_MAX = 64 << 20

_IDLE_POLL_MS = 1000
_STOP_SECONDS = 1.0

_NO_RECORDS: Response = ({"type": "records"}, b"")


class _Watch:
    """Notices that a reader's generator neither yields nor waits."""

    def __init__(self, reader: PartitionReader, thread: threading.Thread) -> None:
        self.reader = reader
        self.thread = thread
        self._steps = reader.steps
        self._seen_at = time.monotonic()
        self._report: ExitStack | None = None

    def check(self, health: Health, timeout: float) -> None:
        now = time.monotonic()

        if self.reader.is_waiting or self.reader.steps != self._steps or not self.thread.is_alive():
            self._steps = self.reader.steps
            self._seen_at = now
            if self._report:
                self._report.close()
                self._report = None
        elif self.reader.listeners:
            # A subscription that lasts shows that the source has recovered, even if no record comes.
            if now - self._seen_at > _IDLE_POLL_MS / 2000:
                self.reader.end_retries(health)
        elif now - self._seen_at > timeout:
            hang = f"read has not yielded, returned or called wait() within {timeout * 1000:.0f} ms"
            raise HangError(f"{hang} (task.callback.timeout.ms); a subscriber needs listening()", self._stack())
        elif not self._report and now - self._seen_at > _IDLE_POLL_MS / 2000:
            self._report = ExitStack()
            self._report.enter_context(health.waiting_for(f"{self.thread.name} to yield, return or call wait()"))

    def _stack(self) -> str:
        threads = [self.thread, self.reader.caller.loop_thread]
        frames = [sys._current_frames().get(thread.ident or 0) for thread in threads if thread]
        # A suspended generator is on no thread's stack.
        frames.append(getattr(self.reader.items, "ag_frame", None))

        return "".join(line for frame in frames if frame for line in traceback.format_stack(frame))


class SourceTask:
    def __init__(self, kind: type[Source], settings: Any, request: Message, link: Link, timeout: float) -> None:
        if request["defines_transactions"]:
            raise ConfigError("a Python source cannot define transactions", setting="transaction.boundary")
        config = request["plugin"]["settings"]

        self._kind = kind
        self._link = link
        self._timeout = timeout
        self._health = Health(link.send)
        self._buffer = Buffer(_FIRST_BATCH_RECORDS, lambda: link.send({"type": "changed"}))
        self._error: BaseException | None = None
        # Once rows have been dropped, no later offset may reach the worker.
        self._has_lost_rows = False
        self._marks_bad_rows = bool(request.get("accepts_failed"))
        self._is_interrupted = False

        self._partitions = json.loads(config[PARTITIONS])
        offsets = link.read_offsets(self._partitions)
        # An earlier run may not have reported its last offset.
        self._committed: list[Offset] = [{} for _ in offsets]
        # The checkpoints that follow only records which the worker has polled.
        self._due: dict[PartitionReader, Offset] = {}
        self._sent_checkpoints: dict[PartitionReader, object] = {}
        self._watches: list[_Watch] = []

        has_transformations = bool(config.get("transforms", "").strip())
        _notices.start(self._health, "connector.class", precedes_transformation=has_transformations)

        topic = config.get("topic", "").strip() or getattr(settings, "topic", None)
        for index, (partition, offset) in enumerate(zip(self._partitions, offsets)):
            reader = PartitionReader(
                kind,
                self._buffer,
                index,
                partition,
                offset,
                topic,
                marks_bad_rows=self._marks_bad_rows,
                keeps_types=config.get(KEEPS_TYPES, "false").strip().lower() != "false",
            )
            self._start(reader, settings)

    def _start(self, reader: PartitionReader, settings: Any) -> None:
        def run() -> None:
            try:
                reader.run(reader.create_source(settings, self._health))
            except Stopped:
                pass
            except BaseException as error:  # noqa: BLE001
                if self._buffer.stopping.is_set():
                    # No poll will report this one.
                    _log.exception("%s has failed while its task was stopping", self._kind.__name__)

                # The other readers stop too, so that the buffer runs empty and the error is reported.
                self._error = self._error or error
                self._buffer.stop()
                self._buffer.wake_worker()

        thread = threading.Thread(target=run, name=f"{self._kind.__name__}.read", daemon=True)
        thread.start()
        self._watches.append(_Watch(reader, thread))

    def on_poll(self, request: Message, body: bytes) -> Response:
        buffer = self._buffer
        buffer.is_worker_idle = True

        # Both are read before the buffer, because they must not overtake earlier records.
        error = self._error
        readers = (watch.reader for watch in self._watches)
        checkpoints = {reader: offset for reader in readers if (offset := reader.checkpoint) is not None}
        unsent = {key: offset for key, offset in checkpoints.items() if offset is not self._sent_checkpoints.get(key)}
        buffered = len(buffer.rows)

        for watch in self._watches:
            watch.check(self._health, self._timeout)

        if not buffered and not self._has_lost_rows:
            self._due = unsent
        if self._due:
            return self._send_checkpoint(*self._due.popitem())

        if buffered and not self._has_lost_rows:
            buffer.is_worker_idle = False
            response, count = self._take_batch()
            if count >= buffered:
                self._due = unsent
            return response
        if error:
            # The worker would retry the poll for a retriable error of `__init__`, although its reader has ended.
            raise worded_by(RuntimeError(str(error)), "plugin") if isinstance(error, RetriableError) else error

        return {"type": "records", "next_poll_ms": _IDLE_POLL_MS}, b""

    def _send_checkpoint(self, reader: PartitionReader, checkpoint: Offset) -> Response:
        # Skip a checkpoint that a later record has replaced, because that record may have been sent already.
        if reader.checkpoint is checkpoint:
            check_offsets([checkpoint])
            self._sent_checkpoints[reader] = checkpoint
            self._link.send({"type": "reached"}, encode_value([reader.partition, checkpoint]))
        return _NO_RECORDS

    def _repair(self, rows: list[Row]) -> list[Row]:
        """Replaces the rows that cannot be encoded. One that has no valid offset fails the task at the next poll."""
        if self._marks_bad_rows:
            for index, problem in find_bad_rows(rows):
                rows[index] = replace_row(rows[index], problem)

        for index, row in enumerate(rows):
            try:
                encode_source_records([row], self._partitions)
            except Exception as error:  # noqa: BLE001
                self._has_lost_rows = True
                self._error = ValueError(describe(row, summary(error)))
                self._buffer.stop()
                return rows[:index]

        return rows

    def _take_batch(self) -> tuple[Response, int]:
        """Returns the response with a batch, and the number of its records."""
        buffer = self._buffer
        rows = [buffer.rows.popleft() for _ in range(min(len(buffer.rows), _BATCH_RECORDS))]

        try:
            batch = encode_source_records(rows, self._partitions)
        except Exception:  # noqa: BLE001
            rows = self._repair(rows)
            if not rows:
                return _NO_RECORDS, 0
            batch = encode_source_records(rows, self._partitions)

        while len(batch) > _BATCH_BYTES_MAX and len(rows) > 1:
            half = len(rows) // 2
            buffer.rows.extendleft(reversed(rows[half:]))
            rows = rows[:half]
            batch = encode_source_records(rows, self._partitions)

        buffer.resize(max(min(2 * buffer.limit, _BATCH_RECORDS, len(rows) * _BATCH_BYTES // len(batch)), 1))

        failed = [(index, row.report()) for index, row in enumerate(rows) if type(row) is BadRow]
        return ({"type": "records", "failed": failed}, batch), len(rows)

    def _stop_readers(self) -> None:
        self._buffer.stop()

        if not self._is_interrupted:
            self._is_interrupted = True
            for watch in self._watches:
                watch.reader.interrupt()

    def on_drain(self, request: Message, body: bytes) -> Response:
        self._stop_readers()
        return self._take_batch()[0] if self._buffer.rows and not self._has_lost_rows else _NO_RECORDS

    def on_commit(self, request: Message, body: bytes) -> Response:
        if not overrides(self._kind, Source, "committed"):
            return OK

        try:
            self._report_committed()
        except Exception as error:
            # The worker only logs the error, and calls again at the next commit.
            self._health.warning("committed", f"cannot release the data that has been committed: {summary(error)}")
            raise

        self._health.clear("committed")
        return OK

    def _report_committed(self) -> None:
        for index, offset in enumerate(self._link.read_offsets(self._partitions)):
            if offset != self._committed[index] and self._watches[index].reader.report_committed(offset):
                self._committed[index] = offset

    def on_stop(self, request: Message, body: bytes) -> Response:
        self._stop_readers()

        deadline = time.monotonic() + _STOP_SECONDS
        for watch in self._watches:
            watch.thread.join(max(deadline - time.monotonic(), 0))

            # Only the worker's timeout for stopping a task limits `close`.
            if watch.reader.is_closing:
                watch.thread.join()

        if any(watch.thread.is_alive() for watch in self._watches):
            _log.info("read is still running and ends with the process, without close; use wait() or listening(cancel)")
        return OK
