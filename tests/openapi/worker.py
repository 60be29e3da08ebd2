"""Runs a worker on an embedded store, with connectors in the states that the operations need."""

import json
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

import requests

# The port is private to the sandbox's network namespace.
ADDRESS = "127.0.0.1:18083"
URL = f"http://{ADDRESS}"

TIMEOUT_SECONDS = 60
PASSWORD = "test-password"
GRANTS = {"admin": "admin+records", "editor": "edit+records *", "viewer": "view *"}

PROPERTIES = f"""
bootstrap.servers=embedded:data
listeners={URL}
group.id=openapi
config.storage.topic=connect-configs
offset.storage.topic=connect-offsets
status.storage.topic=connect-status
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
value.converter.schemas.enable=false
offset.flush.interval.ms=500
plugin.path=plugins
access.file=access.properties
access.users.file=users.properties
access.allowed.paths=/scratch/files
"""

SINK = {"connector.class": "FileStreamSink", "topics": "orders", "file": "files/out.txt", "db.password": "a-secret"}
SOURCE = {"connector.class": "DatagenSource", "topic": "generated", "template": "orders", "rate": "2"}
TOLERANT = {
    "errors.tolerance": "all",
    "errors.deadletterqueue.topic.name": "dead-letters",
    "errors.deadletterqueue.topic.replication.factor": "1",
    "errors.deadletterqueue.context.headers.enable": "true",
    "transforms": "cast",
    "transforms.cast.type": "org.apache.kafka.connect.transforms.Cast$Value",
    "transforms.cast.spec": "id:int32",
}

# The configuration and the state of each connector. The state of a failed one is that of its task.
CONNECTORS = {
    "sink": (SINK | TOLERANT, "RUNNING"),
    "source": (SOURCE, "RUNNING"),
    "failed-sink": (SINK, "FAILED"),
    "stopped-sink": (SINK | {"topics": "generated"}, "STOPPED"),
    "stopped-source": (SOURCE, "STOPPED"),
}
SAVEPOINT = "saved"
TOPIC = "scratch"

# A stopped copy. No server listens at its source's address.
COPY = "shop"
COPY_CONNECTORS = {
    f"{COPY}-source": {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "topic.prefix": COPY,
        "database.hostname": "127.0.0.1",
        "database.dbname": COPY,
        "database.user": "app",
    },
    f"{COPY}-sink": {
        "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector",
        "topics.regex": rf"{COPY}\..*",
        "connection.url": "jdbc:sqlite:/scratch/files/copy.db",
    },
}

session = requests.Session()
session.auth = ("admin", PASSWORD)


def call(method: str, *segments: str, body: Any = None, allow: int | None = None) -> Any:
    """Returns the body of a successful response, or None if it is empty or has the status `allow`."""
    # Encode dots too, because requests removes the segments `.` and `..`.
    path = "/".join(quote(segment, safe="").replace(".", "%2E") for segment in segments)
    request = session.prepare_request(requests.Request(method, URL, json=body))
    request.url = f"{URL}/{path}"
    response = session.send(request, timeout=TIMEOUT_SECONDS)
    if response.status_code == allow:
        return None
    assert response.ok, f"{method} /{path}: {response.status_code} {response.text}"
    return json.loads(response.content) if response.content else None


def wait_until(description: str, condition: Callable[[], Any]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {description}"
        time.sleep(0.05)


def is_healthy() -> bool:
    try:
        return session.get(f"{URL}/health", timeout=TIMEOUT_SECONDS).ok
    except requests.ConnectionError:
        return False


def state_of(name: str) -> str | None:
    status = call("GET", "connectors", name, "status", allow=404)
    if status is None:
        return None
    if status["tasks"]:
        return str(status["tasks"][0]["state"])
    return "STOPPED" if status["connector"]["state"] == "STOPPED" else None


def restore_connector(name: str) -> None:
    """Gives a connector its configuration, state and savepoint, whatever a request has done to it."""
    config, state = CONNECTORS[name]
    if call("GET", "connectors", name, "config", allow=404) != config | {"name": name}:
        call("PUT", "connectors", name, "config", body=config)
    call("PUT", "connectors", name, "stop" if state == "STOPPED" else "resume")
    # A request may have moved the failed sink past its bad record.
    expected = {"FAILED", "RUNNING"} if state == "FAILED" else {state}
    wait_until(f"{name} is {state}", lambda: state_of(name) in expected)
    savepoints = {savepoint["name"] for savepoint in call("GET", "connectors", name, "savepoints")["savepoints"]}
    for savepoint in savepoints - {SAVEPOINT}:
        call("DELETE", "connectors", name, "savepoints", savepoint)
    if SAVEPOINT not in savepoints:
        call("POST", "connectors", name, "savepoints", body={"name": SAVEPOINT})


def restore_copy() -> None:
    for name, config in COPY_CONNECTORS.items():
        call("DELETE", "connectors", name, allow=404)
        call("POST", "connectors", body={"name": name, "config": config, "initial_state": "STOPPED"})


def delete_other_connectors() -> None:
    for name in set(call("GET", "connectors")) - set(CONNECTORS) - set(COPY_CONNECTORS):
        call("DELETE", "connectors", name)


def fill_topic(name: str) -> None:
    """Appends a good record, two that a sink rejects, and a tombstone."""
    values = ['{"id": 1}', '{"id": "one"}', {"base64": "/w=="}, None]
    call("POST", "topics", name, "records", body={"records": [{"key": "k", "value": value} for value in values]})


@contextmanager
def running_worker(binary: str) -> Iterator[None]:
    for directory in ["files", "plugins"]:
        Path(directory).mkdir()
    Path("worker.properties").write_text(PROPERTIES)
    Path("access.properties").write_text("".join(f"{user}={grant}\n" for user, grant in GRANTS.items()))
    Path("users.properties").write_text("".join(f"{user}={PASSWORD}\n" for user in GRANTS))
    with Path("worker.log").open("w") as log:
        process = subprocess.Popen([binary, "distributed", "worker.properties"], stdout=log, stderr=log)
    try:
        wait_until("the worker is healthy", lambda: process.poll() is not None or is_healthy())
        assert process.poll() is None, Path("worker.log").read_text()
        for topic in ["orders", "generated", TOPIC]:
            fill_topic(topic)
        for name in CONNECTORS:
            restore_connector(name)
        restore_copy()
        wait_until("there are dead letters", lambda: call("GET", "connectors", "sink", "dead-letters")["records"])
        call("POST", "connectors", "sink", "dead-letters", "replay")
        yield
        assert is_healthy(), "the worker is no longer healthy"
    finally:
        process.kill()
        process.wait()
