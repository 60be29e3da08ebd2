"""Defines the base classes of plugins, and finds the plugins of a module."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterable, Sequence
from types import ModuleType, SimpleNamespace
from typing import Any, TypeVar, get_type_hints

from ._health import Health
from ._record import Checkpoint, Offset, Record
from ._settings import Settings


class Plugin:
    """What all plugins have. To declare settings, annotate `settings` with a dataclass."""

    settings: Any
    health: Health

    def open(self) -> None:
        """Called before the first record, on the thread that reads, writes or transforms."""

    def close(self) -> None:
        """Called when the task stops, unless its process is killed."""


class Connector(Plugin):
    def test_connection(self) -> None:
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

    _sleep: Callable[[float], None]

    def read(self, offset: Offset) -> Iterable[Record | Checkpoint | None]:
        """Yields the records after `offset`, which is empty at first, and returns when there are no more for now.

        An endless generator is fine too, but it must yield or call `wait` within `task.callback.timeout.ms`. To show
        that it is alive without a record, it can yield None.
        """
        raise NotImplementedError

    def partitions(self) -> Sequence[Offset]:
        """Returns a dict for each part of the input that has its own offset, such as `{"table": "orders"}`.

        The partitions are divided among the tasks. `open` has not been called.
        """
        return [{}]

    def committed(self, offset: Offset) -> None:
        """Called on another thread when `offset` is durable, so that its data can be released. It may be repeated."""

    def check_offset(self, offset: Offset) -> None:
        """Raises an exception to reject an offset that a user wants to set. `open` has not been called."""

    def wait(self, seconds: float) -> None:
        """Sleeps in `read` or `open`. Unlike with `time.sleep`, the task does not look hung and can stop at once."""
        self._sleep(seconds)


class Sink(Connector):
    """Writes to an external system. Each task has an instance of its own."""

    _reject: Callable[[Record, BaseException], None]

    def write(self, records: list[Record]) -> None:
        """Writes or buffers records. After a `RetriableError`, it is called with the same records again."""
        raise NotImplementedError

    def flush(self) -> None:
        """Makes everything that `write` has accepted durable. The worker then commits the offsets."""

    def reject(self, record: Record, error: BaseException | str) -> None:
        """Skips a record that cannot be written, which goes to the dead letter queue.

        Raises the error unless the connector both tolerates errors and reports them to that queue or to the log.
        """
        self._reject(record, ValueError(error) if isinstance(error, str) else error)


class Transformation(Plugin):
    """Changes or drops records. Each task has an instance of its own, whose process is killed when the task stops."""

    def apply(self, record: Record) -> Record | None:
        """Returns the record, which it may have changed, or another one, or None to drop it."""
        raise NotImplementedError


Function = TypeVar("Function", bound=Callable[..., Any])
AnyPlugin = TypeVar("AnyPlugin", bound=Plugin)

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


def transformation(function: Function) -> Function:
    """Makes a function a transformation, like `Transformation.apply`.

    It takes a record, and optionally its settings as a second parameter that is annotated with their dataclass.
    """
    settings = list(inspect.signature(function).parameters.values())[1:2]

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
    owner = next(base for base in kind.__mro__ if "settings" in getattr(base, "__annotations__", {}))

    # Only this annotation is evaluated, because others may name types that are imported only for type checkers.
    annotated = SimpleNamespace(__annotations__={"settings": owner.__annotations__["settings"]})
    hint = get_type_hints(annotated, vars(sys.modules[owner.__module__]), dict(vars(owner)))["settings"]

    return Settings(None if hint is Any else hint)


def check_methods(kind: type[Plugin]) -> None:
    """Rejects a method whose body would not run when it is called, so that its records would be lost."""
    for name in _CALLED_METHODS:
        method = getattr(kind, name, None)
        if method is None:
            continue

        # Either a decorator or the function that it wraps may be the async one.
        functions = (method, inspect.unwrap(method))
        if any(map(inspect.iscoroutinefunction, functions)) or any(map(inspect.isasyncgenfunction, functions)):
            raise TypeError(f"{kind.__name__}.{name} must not be async; call asyncio.run in it")
        if any(map(inspect.isgeneratorfunction, functions)) and name not in ("read", "partitions"):
            raise TypeError(f"{kind.__name__}.{name} must not yield")


def create(kind: type[AnyPlugin], settings: Any, health: Health, **attributes: Any) -> AnyPlugin:
    """Creates an instance, whose own `__init__` can already use the attributes."""
    check_methods(kind)
    plugin = kind.__new__(kind)
    vars(plugin).update(settings=settings, health=health, **attributes)

    kind.__init__(plugin)
    return plugin
