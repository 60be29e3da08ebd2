"""Write source connectors, sink connectors and transformations for connect-node.

A source is a `Source` with a `read` generator, a sink is a `Sink` with a `write` method, and a transformation is a
function with the `transformation` decorator. `connect_node.testing` runs them without a worker.
"""

from . import schema, testing
from ._errors import ConfigError, PluginError, RetriableError
from ._health import Health
from ._plugins import Sink, Source, Transformation, transformation
from ._record import Checkpoint, Header, Offset, Record
from ._settings import setting
from .schema import Schema

__all__ = [
    "Checkpoint",
    "ConfigError",
    "Header",
    "Health",
    "Offset",
    "PluginError",
    "Record",
    "RetriableError",
    "Schema",
    "Sink",
    "Source",
    "Transformation",
    "schema",
    "setting",
    "testing",
    "transformation",
]
