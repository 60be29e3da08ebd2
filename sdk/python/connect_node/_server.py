"""Implements the main loop, which passes each request to the method `on_TYPE` of what the process runs."""

import importlib
import math
from contextlib import closing
from typing import Any

from ._caller import Caller
from ._connectors import SinkConnector, SourceConnector, test_connection
from ._errors import ConfigError, to_report
from ._health import Health
from ._link import OK, Link, Message, Response
from ._plugins import Sink, Source, check_methods, create, find_plugins, overrides, settings_of
from ._source_task import SourceTask
from ._tasks import IS_FOLLOWED, SinkTask, TransformationTask

_PROTOCOL = 1

_TOPIC_SETTING = {"name": "topic", "type": "STRING", "documentation": "The topic of the records that name none."}


class Server:
    def __init__(self, module: str, link: Link) -> None:
        self._module = module
        self._link = link
        self._plugins: dict[str, Any] = {}
        self._callback_timeout = math.inf
        self._running: object = self

    def run(self) -> None:
        while True:
            try:
                request, body = self._link.receive()
            except EOFError, ConnectionError:
                return

            try:
                response = getattr(self._running, "on_" + request["type"])(request, body)
            except BaseException as error:  # noqa: BLE001
                response = {"type": "error", **to_report(error)}, b""
            self._link.send(*response)

    def _find(self, plugin: Message) -> Any:
        if plugin["class"] not in self._plugins:
            raise ConfigError(f"the module {self._module} no longer has the plugin {plugin['class']}")
        return self._plugins[plugin["class"]]

    def _prepare(self, plugin: Message) -> tuple[Any, Any]:
        """Returns the class and its settings."""
        kind = self._find(plugin)
        return kind, settings_of(kind).parse(plugin["settings"])

    def on_hello(self, request: Message, body: bytes) -> Response:
        self._callback_timeout = (request.get("callback_timeout_ms") or math.inf) / 1000
        self._plugins = find_plugins(importlib.import_module(self._module))
        return {"type": "hello", "protocol": _PROTOCOL}, b""

    def on_describe(self, request: Message, body: bytes) -> Response:
        plugins = []
        for name, kind in self._plugins.items():
            kind_name = "source" if issubclass(kind, Source) else "sink" if issubclass(kind, Sink) else "transformation"

            check_methods(kind)
            settings = settings_of(kind).describe()
            if kind_name == "source" and all(setting["name"] != "topic" for setting in settings):
                settings.append(_TOPIC_SETTING)

            plugins.append({"kind": kind_name, "class": name, "settings": settings})

        return {"type": "plugins", "plugins": plugins}, b""

    def on_validate(self, request: Message, body: bytes) -> Response:
        kind = self._find(request)
        settings = settings_of(kind)
        response = {"type": "validation", "exactly_once": bool(getattr(kind, "exactly_once", False))}

        try:
            fields = settings.parse_fields(request["settings"])
        except ConfigError:
            # The worker finds all such errors itself.
            return response, b""

        try:
            settings.build(fields)
        except ValueError as error:
            name = (isinstance(error, ConfigError) and error.setting) or "connector.class"
            response["settings"] = [{"name": name, "errors": [str(error)]}]
        return response, b""

    def on_test_connection(self, request: Message, body: bytes) -> Response:
        return {"type": "findings", "findings": test_connection(*self._prepare(request["plugin"]))}, b""

    def on_alter_source_offsets(self, request: Message, body: bytes) -> Response:
        kind, settings = self._prepare(request)
        changes = self._link.decoder.open(body).value()

        for partition, offset in zip(changes[::2], changes[1::2]):
            if offset is not None and overrides(kind, Source, "check_offset"):
                with closing(Caller()) as caller:
                    caller.call(create(kind, settings, Health(), partition=partition).check_offset, offset)

        # A source that releases data has state in its external system too.
        return {"type": "altered", "handled": not overrides(kind, Source, "committed")}, b""

    def on_alter_sink_offsets(self, request: Message, body: bytes) -> Response:
        return {"type": "altered", "handled": True}, b""

    def on_start_connector(self, request: Message, body: bytes) -> Response:
        kind, settings = self._prepare(request)

        if issubclass(kind, Source):
            self._running = SourceConnector(kind, settings, request["settings"], self._link)
        else:
            self._running = SinkConnector(request["settings"])
        return OK

    def on_start_source(self, request: Message, body: bytes) -> Response:
        kind, settings = self._prepare(request["plugin"])
        self._running = SourceTask(kind, settings, request, self._link, self._callback_timeout)

        return {"type": "source_started", "allows_poll_ahead": kind.allows_poll_ahead is True}, b""

    def on_start_sink(self, request: Message, body: bytes) -> Response:
        self._running = SinkTask(*self._prepare(request["plugin"]), request, self._link)
        return OK

    def on_start_transformation(self, request: Message, body: bytes) -> Response:
        is_followed = IS_FOLLOWED in request["settings"]
        self._running = TransformationTask(*self._prepare(request), self._link, is_followed=is_followed)
        return OK

    def on_stop(self, request: Message, body: bytes) -> Response:
        """The start has failed."""
        return OK

    on_commit = on_stop
