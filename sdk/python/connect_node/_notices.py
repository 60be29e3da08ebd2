"""Warns once that a value has lost its type on its way to a transformation, without affecting the health.

The state is global, because a process runs only one task or transformation.
"""

import logging
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._health import Health

_log = logging.getLogger("connect_node")

CONVERTED_VALUE = (
    "a Decimal, time, NaN or very large int without a schema was converted to a JSON type before the next "
    "transformation, which may calculate with an inexact float; give the record a schema, or convert the value in the "
    "plugin"
)

# The recipient of the notice and the setting to name, until it has been reported.
_pending: list[tuple[Health, str]] = []


def start(health: Health, class_setting: str, *, precedes_transformation: bool) -> None:
    """Enables the notice for a source or transformation. `class_setting` is the setting that names its plugin."""
    _pending[:] = [(health, class_setting)] if precedes_transformation else []


def report_conversion() -> None:
    try:
        health, setting = _pending.pop()
    except IndexError:
        return

    _log.warning("%s", CONVERTED_VALUE)
    health.info(CONVERTED_VALUE, CONVERTED_VALUE, setting=setting)
