"""Calls the methods of one plugin instance, whether they are async or not."""

import inspect
import threading
from collections.abc import AsyncIterable, Callable
from types import CoroutineType
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._event_loop import EventLoop


class Caller:
    """Owns the instance's event loop, which exists only once a method needs it.

    If `main_method` is async, plain methods run on the loop too, so that they can share objects with it. Otherwise they
    run on the calling thread, where they can use `asyncio.run`.
    """

    def __init__(self, main_method: object = None) -> None:
        self._is_async = inspect.iscoroutinefunction(main_method) or inspect.isasyncgenfunction(main_method)
        self._lock = threading.Lock()
        self._loop: EventLoop | None = None
        self._is_interrupted = False
        self._is_in_plain_method = False

    def call(self, method: Callable[..., Any], *arguments: Any, is_interruptible: bool = False) -> Any:
        result = self._call_on_loop(method, arguments) if self._is_async else method(*arguments)
        if type(result) is not CoroutineType:
            return result

        return self._start_loop().run(result, is_interruptible=is_interruptible)

    async def _call_on_loop(self, method: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
        self._is_in_plain_method = True
        try:
            result = method(*arguments)
        finally:
            self._is_in_plain_method = False

        return await result if type(result) is CoroutineType else result

    def collect(self, method: Callable[[], Any]) -> list[Any]:
        """Returns the items that a method returns or yields."""
        items = self.call(method)
        return list(self.call(_to_list, items) if isinstance(items, AsyncIterable) else items)

    def _start_loop(self) -> EventLoop:
        with self._lock:
            if self._loop is None:
                # Importing asyncio costs each process time and memory.
                from ._event_loop import EventLoop

                self._loop = EventLoop()
                if self._is_interrupted:
                    self._loop.interrupt()
            return self._loop

    @property
    def loop_thread(self) -> threading.Thread | None:
        loop = self._loop
        return loop.thread if loop else None

    def can_await(self) -> bool:
        """Returns whether the running code is an async method of the instance."""
        return threading.current_thread() is self.loop_thread and not self._is_in_plain_method

    def interrupt(self) -> None:
        """Cancels the async calls that are interruptible, now and later."""
        with self._lock:
            self._is_interrupted = True
            if self._loop:
                self._loop.interrupt()

    def close(self) -> None:
        with self._lock:
            loop = self._loop
            self._loop = None

        if loop:
            loop.close()


async def _to_list(items: AsyncIterable[Any]) -> list[Any]:
    return [item async for item in items]
