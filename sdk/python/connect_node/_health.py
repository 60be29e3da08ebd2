"""Lets a plugin report what only it knows about its health."""

import itertools
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Any

from ._errors import Remedy
from ._values import to_millis


class Health:
    """A plugin's `self.health`. Any thread may use it, but each change is a message, so do not report per record.

    A condition lasts until it is cleared. Every viewer of the connector can read it, so it must not quote records.
    """

    def __init__(self, send: Callable[[dict[str, Any]], None] = lambda _: None) -> None:
        self._send = send
        self._lock = threading.RLock()
        self._conditions: dict[str, dict[str, Any]] = {}
        self._waits: dict[int, str] = {}
        self._wait_ids = itertools.count()
        self._backlog: dict[str, Any] | None = None
        # Tells the reader of a partition that its source has recovered. The keys are the readers' thread IDs.
        self._on_caught_up: dict[int, Callable[[], None]] = {}

    def blocked(self, key: str, message: str, *, setting: str | None = None, remedy: Remedy | None = None) -> None:
        """Reports that some or all data is not flowing. The connector is `stalled`."""
        condition = {"severity": "blocked", "message": message, "setting": setting}
        if remedy:
            condition["remedy"] = remedy

        self._set(key, condition)

    def warning(self, key: str, message: str, *, setting: str | None = None) -> None:
        """Reports that data will be lost or stop flowing unless an operator acts. The connector is `at_risk`."""
        self._set(key, {"severity": "warning", "message": message, "setting": setting})

    def info(
        self, key: str, message: str, *, progress: tuple[int, int] | None = None, setting: str | None = None
    ) -> None:
        """Shows something that does not affect the health. `progress` is the work that is done, and the total.

        If it names a `setting`, `connect-node doctor` shows it as a warning.
        """
        condition = {"severity": "info", "message": message, "progress": progress}
        if setting:
            condition["setting"] = setting

        self._set(key, condition)

    def clear(self, key: str) -> None:
        """Ends a condition. Call it when a request succeeds, and not when a retry starts."""
        with self._lock:
            if self._conditions.pop(key, None):
                self._publish()

    def caught_up(self, next_check: float) -> None:
        """Confirms that a source has found nothing to read, and will look again in `next_check` seconds."""
        self._on_caught_up.get(threading.get_ident(), lambda: None)()
        self._send({"type": "caught_up", "next_check_ms": max(round(next_check * 1000), 0)})

    def backlog(self, *, records: int | None = None, size: int | None = None, oldest: datetime | None = None) -> None:
        """Reports what a source has not read yet, or a sink has not published. `size` is in bytes."""
        counts = {name: count and max(int(count), 0) for name, count in (("records", records), ("bytes", size))}

        with self._lock:
            self._backlog = {**counts, "oldest_ms": oldest and max(to_millis(oldest), 0)}
            self._publish()

    @contextmanager
    def waiting_for(self, what: str) -> Iterator[None]:
        """Names what the `with` block waits for. If that takes too long, the connector is `stalled` for this reason."""
        with self._lock:
            wait_id = next(self._wait_ids)
            self._waits[wait_id] = what
            self._publish()
        try:
            yield
        finally:
            with self._lock:
                del self._waits[wait_id]
                self._publish()

    def _set(self, key: str, condition: dict[str, Any]) -> None:
        condition["message"] = str(condition["message"])

        with self._lock:
            if self._conditions.get(key) != condition:
                self._conditions[key] = condition
                self._publish()

    def _publish(self) -> None:
        oldest_wait = next(((what, wait_id) for wait_id, what in self._waits.items()), None)
        state = {"conditions": self._conditions, "waiting_for": oldest_wait, "backlog": self._backlog}
        self._send({"type": "health", **state})
