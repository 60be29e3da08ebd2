"""Serves the requests for a connector, which divides the work among tasks."""

import json
import threading
import time
from contextlib import closing
from typing import Any

from ._batches import check_offsets
from ._caller import Caller
from ._errors import ConfigError, RetriableError, retry_delay, summary
from ._health import Health
from ._link import OK, Link, Message, Response
from ._plugins import Connector, Source, create, overrides
from ._record import Offset
from ._snapshot import snapshot
from ._source_task import PARTITIONS


class SinkConnector:
    def __init__(self, config: dict[str, str]) -> None:
        self._config = config

    def on_task_configs(self, request: Message, body: bytes) -> Response:
        return {"type": "task_configs", "configs": [self._config] * request["tasks_max"]}, b""

    def on_stop(self, request: Message, body: bytes) -> Response:
        return OK


class SourceConnector(SinkConnector):
    def __init__(self, kind: type[Source], settings: Any, config: dict[str, str], link: Link) -> None:
        super().__init__(config)
        self._link = link
        self._caller = Caller()
        self._source = create(kind, settings, Health(link.send))
        self._partitions = self._wait_for_partitions()

        if overrides(kind, Source, "partitions"):
            threading.Thread(target=self._watch_partitions, name="partitions", daemon=True).start()

    def _wait_for_partitions(self) -> list[Offset]:
        """Delays the start instead of reporting no partitions, which would stop the running tasks."""
        failures = 0
        while True:
            try:
                partitions = self._find_partitions()
            except RetriableError as error:
                self._source.health.blocked("partitions", f"cannot look for partitions: {error}")
                time.sleep(retry_delay(error, failures))
                failures += 1
            else:
                self._source.health.clear("partitions")
                return partitions

    def _find_partitions(self) -> list[Offset]:
        """Sorts the fields and the partitions, because another order would mean other offsets or a task restart."""
        found = self._caller.collect(self._source.partitions)
        if not all(isinstance(partition, dict) for partition in found):
            raise TypeError('partitions must return dicts, such as [{"table": "orders"}]')
        check_offsets(found)

        self._link.send({"type": "missing_input", "description": None if found else "the source has no partitions"})
        texts = {json.dumps(partition, sort_keys=True, default=snapshot) for partition in found}
        return [json.loads(text) for text in sorted(texts)]

    def _watch_partitions(self) -> None:
        health = self._source.health

        while True:
            time.sleep(self._source.partitions_interval)
            try:
                with health.waiting_for(f"{type(self._source).__name__}.partitions to return"):
                    partitions = self._find_partitions()
            except Exception as error:  # noqa: BLE001
                health.warning("partitions", f"cannot look for new partitions: {summary(error)}")
                continue

            health.clear("partitions")
            if partitions != self._partitions:
                self._partitions = partitions
                self._link.send({"type": "reconfigure"})

    def on_task_configs(self, request: Message, body: bytes) -> Response:
        partitions = self._partitions
        tasks = min(request["tasks_max"], len(partitions))

        configs = [{**self._config, PARTITIONS: json.dumps(partitions[task::tasks])} for task in range(tasks)]
        return {"type": "task_configs", "configs": configs}, b""


def test_connection(kind: type[Connector], settings: Any) -> list[Message]:
    if not overrides(kind, Connector, "test_connection"):
        return []

    try:
        with closing(Caller()) as caller:
            caller.call(create(kind, settings, Health()).test_connection)
    except Exception as error:  # noqa: BLE001
        setting = error.setting if isinstance(error, ConfigError) else None
        remedy = "Check the connector's settings and the external system"
        finding = {"outcome": "failed", "message": summary(error), "setting": setting, "remedy": remedy}
    else:
        finding = {"outcome": "passed", "message": "the plugin's test has passed"}

    return [{"subject": "connection", **finding}]
