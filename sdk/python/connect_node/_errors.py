"""Defines the exceptions that mean something to the worker, and how any exception is reported to it."""

import traceback
from typing import Any, Literal, get_args

from ._outages import is_outage

_MESSAGE_LENGTH_MAX = 2_000
_TRACE_LENGTH_MAX = 20_000
_AUTHOR = "_connect_node_author"

Remedy = Literal["wait", "edit_config", "edit_credentials", "skip_record"]


class RetriableError(Exception):
    """The same call may succeed later, for example when a server is back.

    `delay` is the number of seconds until the next attempt. By default, it grows with each failure in a row.

    `keeps_buffer` is for the `write` of a sink with `flush`. If it is true, the instance still has all records of the
    earlier calls, and gets only this batch again. Otherwise, a new instance gets the records since the last commit.
    """

    # A subclass may not call the constructor.
    keeps_buffer = False

    def __init__(self, message: object = "", *, delay: float | None = None, keeps_buffer: bool | None = None) -> None:
        super().__init__(message)
        self.delay = delay
        if keeps_buffer is not None:
            self.keeps_buffer = keeps_buffer


class ConfigError(ValueError):
    """A setting is invalid. `setting` is its name in the connector's configuration."""

    def __init__(self, message: str, *, setting: str | None = None) -> None:
        super().__init__(f"{setting}: {message}" if setting else message)
        self.setting = setting


class PluginError(Exception):
    """An error that says what fixes it, so that the connector's health does not have to guess from its message.

    `setting` is the name of the setting to change. Unless the remedy is `skip_record`, no record is skipped for it.
    """

    def __init__(self, message: object, *, remedy: Remedy, setting: str | None = None) -> None:
        if remedy not in get_args(Remedy):
            raise ValueError(f"remedy is {remedy!r}, but must be one of {', '.join(get_args(Remedy))}")

        super().__init__(message)
        self.remedy = remedy
        self.setting = setting


class HangError(TimeoutError):
    """Reports code that hangs on another thread, with that thread's stack."""

    def __init__(self, message: str, stack: str) -> None:
        super().__init__(message)
        self.stack = stack


def retry_delay(error: RetriableError, earlier_failures: int) -> float:
    return min(0.1 * 2.0 ** min(earlier_failures, 10), 30) if error.delay is None else max(error.delay, 0)


def summary(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}".removesuffix(": ")[:_MESSAGE_LENGTH_MAX]


def to_report(error: BaseException) -> dict[str, Any]:
    """Returns the error as the protocol describes it."""
    frames = error.__traceback__
    while frames and frames.tb_frame.f_globals.get("__package__") == __package__:
        frames = frames.tb_next
    trace = "".join(traceback.format_exception(type(error), error, frames)).rstrip()
    if isinstance(error, HangError):
        trace = f"Traceback (most recent call last):\n{error.stack.rstrip()}"

    # The worker shows the first line of a trace as the cause.
    cause = summary(error.__cause__ or error).splitlines()[0]
    has_trace = frames or error.__cause__ or isinstance(error, (SyntaxError, HangError))

    kind = "retriable" if isinstance(error, RetriableError) else "config" if isinstance(error, ConfigError) else "fatal"

    return {
        "kind": kind,
        "message": summary(error),
        "trace": None
        if kind == "retriable"
        else f"{cause}\n{trace[-_TRACE_LENGTH_MAX:] if has_trace else ''}".rstrip(),
        "external": kind != "retriable" and is_outage(error),
        **_wording(error),
        **_diagnosis(error),
    }


def _is_raised_by_sdk(error: BaseException) -> bool:
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    return bool(frames) and frames[-1].f_globals.get("__package__") == __package__


def worded_by[AnyError: BaseException](error: AnyError, author: Literal["sdk", "plugin"]) -> AnyError:
    """Marks an error whose traceback does not show whose words it has."""
    vars(error)[_AUTHOR] = author
    return error


def _wording(error: BaseException) -> dict[str, Any]:
    """Keeps the worker from guessing a remedy from the SDK's own words."""
    author = vars(error).get(_AUTHOR)
    is_ours = author == "sdk" if author else _is_raised_by_sdk(error)

    if not is_ours:
        return {}
    return {"remedy": "edit_config" if isinstance(error, ConfigError) else "unknown"}


def _diagnosis(error: BaseException) -> dict[str, Any]:
    """Returns the fields of a report that the exception names itself."""
    if isinstance(error, HangError):
        return {"remedy": "wait"}

    if not isinstance(error, (ConfigError, PluginError)):
        return {}

    # A subclass may not have called the constructor.
    setting = getattr(error, "setting", None)
    fields = {"setting": str(setting)} if setting else {}

    if isinstance(error, ConfigError):
        return fields

    kind = {"wait": "fatal", "skip_record": "data"}.get(error.remedy, "config")
    return {**fields, "kind": kind, "remedy": error.remedy, "external": error.remedy == "wait"}
