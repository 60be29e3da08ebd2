"""Warns about results that differ from those of version 0.3.0, without affecting the health.

The state is global, because a process runs only one task or transformation.
"""

from __future__ import annotations

import logging
from importlib.machinery import PathFinder

from ._health import Health

_log = logging.getLogger("connect_node")

IGNORED_SDK = (
    "the plugin runs with the worker's Python SDK instead of its copy from 0.3.0, which can change schemaless records "
    'and retries; to use the copy, add "sdk": "plugin" to connect-plugin.json, or else update or remove the copy'
)
CONVERTED_VALUE = (
    "a Decimal, time, NaN or very large int without a schema was converted to a JSON type before the next "
    "transformation, which may calculate with an inexact float; give the record a schema, convert the value in the "
    "plugin, or keep a source's types with task.keeps.types=true"
)
NAMED_TUPLE = (
    "a named tuple reaches the next transformation as a dict, but was a list in 0.3.0; choose with list() or _asdict()"
)
NAMED_TUPLE_KEY = (
    "a named tuple in a key becomes a dict, but was a list in 0.3.0, so older records of the same row have another "
    "key; choose with list() or _asdict()"
)
REPEATED_RECORDS = (
    "write raised RetriableError, so a new instance gets the records since the last commit, and may write them twice; "
    "pass keeps_buffer=True if the instance still has them, and otherwise keeps_buffer=False"
)

# The notices that apply and have not been reported, each with its recipient and the setting to name.
_pending: dict[str, tuple[Health, str]] = {}


def start(health: Health, class_setting: str, *, precedes_transformation: bool = False) -> None:
    """Enables the notices of a task or transformation. `class_setting` is the setting that names its plugin."""
    notices = [IGNORED_SDK, NAMED_TUPLE_KEY, REPEATED_RECORDS]
    if precedes_transformation:
        notices += [CONVERTED_VALUE, NAMED_TUPLE]

    _pending.clear()
    _pending.update(dict.fromkeys(notices, (health, class_setting)))

    if _has_old_sdk():
        report(IGNORED_SDK)


def report(notice: str) -> None:
    """Reports a notice the first time that it applies."""
    recipient = _pending.pop(notice, None)

    if recipient:
        health, setting = recipient
        _log.warning("%s", notice)
        health.info(notice, notice, setting=setting)


def _has_old_sdk() -> bool:
    """Returns whether `sys.path` has the SDK of 0.3.0. A copy has no version, but all later ones have `_snapshot`."""
    copy = PathFinder.find_spec("connect_node")
    if copy is None or copy.origin is None or not copy.submodule_search_locations:
        return False

    return PathFinder.find_spec("connect_node._snapshot", copy.submodule_search_locations) is None
