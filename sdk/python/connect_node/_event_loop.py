"""Runs an event loop on a thread of its own, so that a client's background tasks continue between calls."""

import asyncio
import threading
from collections.abc import Coroutine
from typing import Any

_CLOSE_SECONDS = 1.0


class EventLoop:
    def __init__(self) -> None:
        self._interruptible: asyncio.Task[Any] | None = None
        self._is_interrupted = False

        started = threading.Event()
        self.thread = threading.Thread(target=asyncio.run, args=[self._serve(started)], name="asyncio", daemon=True)
        self.thread.start()
        started.wait()

    async def _serve(self, started: threading.Event) -> None:
        self._loop = asyncio.get_running_loop()
        self._closing = asyncio.Event()

        started.set()
        await self._closing.wait()

    def run(self, coroutine: Coroutine[Any, Any, Any], *, is_interruptible: bool = False) -> Any:
        """Blocks until the coroutine has ended."""
        future = asyncio.run_coroutine_threadsafe(self._capture(coroutine, is_interruptible), self._loop)

        result, error = future.result()
        if error is not None:
            raise error
        return result

    async def _capture(self, coroutine: Coroutine[Any, Any, Any], is_interruptible: bool) -> tuple[Any, Any]:
        """Returns an exception as a value. asyncio would replace some, and end the loop for others."""
        if is_interruptible:
            self._interruptible = asyncio.current_task()
            if self._is_interrupted:
                self._cancel()

        try:
            return await coroutine, None
        except BaseException as error:  # noqa: BLE001
            return None, error

    def interrupt(self) -> None:
        """Cancels the interruptible coroutine, and any later one."""
        self._loop.call_soon_threadsafe(self._cancel)

    def _cancel(self) -> None:
        self._is_interrupted = True

        # A second cancellation would interrupt its cleanup.
        if self._interruptible:
            self._interruptible.cancel()
            self._interruptible = None

    def close(self) -> None:
        """Cancels the tasks that are left."""
        self._loop.call_soon_threadsafe(self._closing.set)
        self.thread.join(_CLOSE_SECONDS)
