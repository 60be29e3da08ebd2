"""Defines the base classes of plugins, and finds the plugins of a module."""

import inspect
import sys
from annotationlib import Format, get_annotations
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable
from contextlib import AbstractContextManager
from types import ModuleType, SimpleNamespace
from typing import Any, get_type_hints

from ._errors import worded_by
from ._health import Health
from ._record import Checkpoint, Offset, Record
from ._settings import Settings

# What a plain or async method returns or yields.
type Items[Item] = Iterable[Item] | AsyncIterable[Item] | Awaitable[Iterable[Item]]


class Plugin:
    """What all plugins have. To declare settings, annotate `settings` with a dataclass.

    Any method may be `async def`. Each instance has one event loop, which keeps running between calls.
    """

    settings: Any
    health: Health

    def open(self) -> Any:
        """Called before the first record, on the thread that reads, writes or transforms."""

    def close(self) -> Any:
        """Called when the task stops, unless its process is killed."""


class Connector(Plugin):
    def test_connection(self) -> Any:
        """Checks that the external system can be used, and raises an exception if not. `open` has not been called."""


class Source(Connector):
    """Reads from an external system. Each of its partitions has an instance and a thread of its own."""

    # Set this if each record has an offset, from which `read` continues without skipping or repeating a record.
    exactly_once: bool = False
    # With exactly-once delivery, lets the worker take more records while it commits the last ones. `read` runs ahead of
    # the commits in any case, so release data only in `committed`.
    allows_poll_ahead: bool = False
    # The seconds until `read` is called again after it has returned.
    poll_interval: float = 1.0
    # The seconds between calls of `partitions`.
    partitions_interval: float = 60.0
    # The partition that this instance reads.
    partition: Offset

    _sleep: Callable[[float], Any]
    _connect_node_listen: Callable[[Callable[[], object] | None], AbstractContextManager[None]]

    def read(self, offset: Offset) -> Items[Record | Checkpoint | None]:
        """Yields the records after `offset`, which is empty at first, and returns when there are no more for now.

        An endless generator is fine too, but it must yield or call `wait` within `task.callback.timeout.ms`. To show
        that it is alive without a record, it can yield None. A subscriber blocks inside `listening`.
        """
        raise NotImplementedError

    def partitions(self) -> Items[Offset]:
        """Returns a dict for each part of the input that has its own offset, such as `{"table": "orders"}`.

        The partitions are divided among the tasks. `open` has not been called.
        """
        return [{}]

    def committed(self, offset: Offset) -> Any:
        """Called when `offset` is durable, so that its data can be released. It may be repeated.

        It runs while `read` does: on the same event loop if that is async, and otherwise on another thread.
        """

    def check_offset(self, offset: Offset) -> Any:
        """Raises an exception to reject an offset that a user wants to set. `open` has not been called."""

    def wait(self, seconds: float) -> Any:
        """Sleeps in `read` or `open`. Unlike with `time.sleep`, the task does not look hung and can stop at once.

        An async method must await the result.
        """
        return self._sleep(seconds)

    def listening(self, cancel: Callable[[], object] | None = None) -> AbstractContextManager[None]:
        """Lets `read` block for any time inside a `with` block, without being shown as stalled or failing as hung.

        When the task stops, an async `read` is cancelled. For a plain one, another thread calls `cancel`, which should
        make the blocking call return or raise.
        """
        return self._connect_node_listen(cancel)


class Sink(Connector):
    """Writes to an external system. Each task has an instance of its own."""

    _reject: Callable[[Record, BaseException], None]

    def write(self, records: list[Record]) -> Any:
        """Writes or buffers records. After a `RetriableError`, the same records come again.

        If the sink has a `flush`, any exception ends the instance, and a new one gets the uncommitted records.
        """
        raise NotImplementedError

    def flush(self) -> Any:
        """Makes everything that `write` has accepted durable. The worker then commits the offsets."""

    def reject(self, record: Record, error: BaseException | str) -> None:
        """Skips a record that cannot be written, which goes to the dead letter queue.

        Raises the error unless the connector both tolerates errors and reports them to that queue or to the log.
        """
        self._reject(record, worded_by(ValueError(error) if isinstance(error, str) else error, "plugin"))


class Transformation(Plugin):
    """Changes or drops records. Each task has an instance of its own, whose process is killed when the task stops."""

    def apply(self, record: Record) -> Record | Awaitable[Record | None] | None:
        """Returns the record, which it may have changed, or another one, or None to drop it."""
        raise NotImplementedError


_FUNCTION_PLUGIN = "_connect_node_plugin"
_CALLED_METHODS = (
    "open",
    "close",
    "test_connection",
    "read",
    "partitions",
    "committed",
    "check_offset",
    "write",
    "flush",
    "apply",
)
_MAIN_METHODS = {Source: "read", Sink: "write", Transformation: "apply"}


def transformation[Function: Callable[..., Any]](function: Function) -> Function:
    """Makes a function a transformation, like `Transformation.apply`.

    It takes a record, and optionally its settings as a second parameter that is annotated with their dataclass.
    """
    settings = list(inspect.signature(function, annotation_format=Format.FORWARDREF).parameters.values())[1:2]

    def apply(self: Transformation, record: Record) -> Any:
        return function(record, self.settings) if settings else function(record)

    setattr(apply, "__wrapped__", function)  # noqa: B010
    annotations = {"settings": settings[0].annotation} if settings else {}
    members = {"apply": apply, "__annotations__": annotations, "__module__": function.__module__}

    setattr(function, _FUNCTION_PLUGIN, type(function.__name__, (Transformation,), members))
    return function


def plugin_class(member: Any) -> Any:
    """Returns the class of a decorated function, and anything else as it is."""
    return getattr(member, _FUNCTION_PLUGIN, member) if inspect.isfunction(member) else member


def overrides(kind: type, base: type, method: str) -> bool:
    return getattr(kind, method) is not getattr(base, method)


def find_plugins(module: ModuleType) -> dict[str, type[Plugin]]:
    """Returns the public plugins of a module by their class names in configurations."""
    members = ((name, plugin_class(member)) for name, member in vars(module).items() if not name.startswith("_"))
    # The `__mro__` of an alias such as `list[str]` is safe to search, unlike with `issubclass`.
    classes = ((name, member) for name, member in members if isinstance(member, type))

    return {
        f"{module.__name__}.{name}": kind
        for name, kind in classes
        if any(base in kind.__mro__ and overrides(kind, base, method) for base, method in _MAIN_METHODS.items())
    }


def settings_of(kind: type[Plugin]) -> Settings:
    # Other annotations may name types that are imported only for type checkers, so only this one has to be resolved.
    annotations = {base: get_annotations(base, format=Format.FORWARDREF) for base in kind.__mro__}
    owner = next(base for base in kind.__mro__ if "settings" in annotations[base])

    annotated = SimpleNamespace(__annotations__={"settings": annotations[owner]["settings"]})
    hint = get_type_hints(annotated, vars(sys.modules[owner.__module__]), dict(vars(owner)))["settings"]

    return Settings(None if hint is Any else hint)


def check_methods(kind: type[Plugin]) -> None:
    """Rejects a method whose body would not run when it is called, so that its records would be lost."""
    for name in _CALLED_METHODS:
        method = getattr(kind, name, None)
        if method is None:
            continue

        # Either a decorator or the function that it wraps may be the generator.
        functions = (method, inspect.unwrap(method))
        yields = any(inspect.isgeneratorfunction(it) or inspect.isasyncgenfunction(it) for it in functions)
        if yields and name not in ("read", "partitions"):
            raise TypeError(f"{kind.__name__}.{name} must not yield")


def create[AnyPlugin: Plugin](kind: type[AnyPlugin], settings: Any, health: Health, **attributes: Any) -> AnyPlugin:
    """Creates an instance, whose own `__init__` can already use the attributes."""
    check_methods(kind)
    plugin = kind.__new__(kind)
    vars(plugin).update(settings=settings, health=health, **attributes)

    kind.__init__(plugin)
    return plugin
