"""Runs Schemathesis against a worker, which must never respond with 5xx, hang, panic or contradict its document.

Start it with tests/openapi/run, which provides the sandbox. Generated requests would nearly all end in a 404 or in the
first check of a configuration, so the hooks put real names into most of them.
"""

import base64
import random
import sys
from collections import Counter
from pathlib import Path
from typing import Any

import schemathesis
import worker
from schemathesis.cli import schemathesis as command_line

# The checks for the rejection of invalid data are omitted, because the worker is as lenient as Kafka Connect.
CHECKS = [
    "not_a_server_error",
    "status_code_conformance",
    "content_type_conformance",
    "response_headers_conformance",
    "response_schema_conformance",
    "unsupported_method",
    "allow_header_conformance",
]

OPTIONS = [
    "--seed=1",
    "--max-examples=30",
    "--phases=examples,coverage,fuzzing",
    f"--checks={','.join(CHECKS)}",
    f"--request-timeout={worker.TIMEOUT_SECONDS}",
    "--generation-with-security-parameters=false",
    "--generation-database=none",
    "--suppress-health-check=all",
    "--warnings=off",
    # The requests change the worker, so a failure would not shrink reliably.
    "--no-shrink",
    "--continue-on-failure",
]

# These succeed only for another worker, or on one.
NEVER_SUCCEED = {"POST /cluster/observe", "POST /cluster/members/{member}/evict"}
# This needs a PostgreSQL source.
NEVER_SUCCEED |= {"POST /connectors/{connector}/tables/copy"}
# These need a copy of a PostgreSQL database.
NEVER_SUCCEED |= {f"{method} /connectors/{{connector}}/verification" for method in ("GET", "POST", "DELETE")}
NEVER_SUCCEED |= {"POST /connectors/{connector}/verification/repair", "POST /replications/{copy}/promotion"}
NEVER_SUCCEED |= {"POST /connectors/{connector}/publish", "GET /replications/{copy}/promotion"}
# These need a mirror flow between two Kafka clusters.
NEVER_SUCCEED |= {
    "GET /connectors/{connector}/migration",
    "POST /connectors/{connector}/migration/cutover",
    "POST /connectors/{connector}/migration/comparison",
}

# Long polls wait for as long as the generated request says only this often per operation.
LONG_POLLS_MAX = 3

# Large values of these are valid, and would keep the worker busy with thousands of tasks or millions of records.
NEVER_STORED = {"tasks.max", "rate"}

BOUNDARIES = [0, 1, -1, 2**31 - 1, 2**31, 2**63 - 1, 2**63, -(2**63), 1.5, "1", None]
TOPIC_SETTINGS = ["cleanup.policy", "max.message.bytes", "retention.bytes", "retention.ms", "delete.retention.ms"]

choices = random.Random(1)
long_polls: Counter[str] = Counter()
statuses: Counter[int] = Counter()
called: set[str] = set()
succeeded: set[str] = set()
setting_names: dict[str, list[str]] = {}


def usually() -> bool:
    return choices.random() < 0.8


def suitable_connectors(case: schemathesis.Case) -> list[str]:
    """Returns the connectors that are in the state which the operation needs."""
    if "dead-letters" in case.path:
        return ["sink"]
    if case.method != "GET" and case.path.endswith(("/offsets", "/restore")):
        return ["stopped-sink", "stopped-source"]
    return list(worker.CONNECTORS)


def real_names(case: schemathesis.Case, connector: str) -> dict[str, str]:
    return {
        "connector": connector,
        "plugin": worker.CONNECTORS[connector][0]["connector.class"],
        "task": "0",
        "name": worker.SAVEPOINT,
        "topic": worker.TOPIC if case.method != "GET" else choices.choice([worker.TOPIC, "dead-letters"]),
        "logger": "connect_node",
        "member": worker.ADDRESS,
        "copy": worker.COPY,
    }


def with_real_settings(settings: dict[str, Any], connector: str, is_stored: bool) -> dict[str, Any]:
    """Assigns the generated values to settings that the connector has."""
    names = [name for name in setting_names[connector] if not (is_stored and name in NEVER_STORED)]
    values = [value if usually() else choices.choice(BOUNDARIES) for value in settings.values()]
    return {choices.choice(names): value for value in values}


def sink_offset() -> dict[str, Any]:
    """Returns an offset with the fields of a sink, which the document cannot prescribe."""
    topic = choices.choice(["generated", "generated", "missing", "", 1])
    partition = choices.choice([0, *BOUNDARIES]) if choices.random() < 0.5 else 0
    offset = {"kafka_offset": choices.choice(BOUNDARIES)}
    return {"partition": {"kafka_topic": topic, "kafka_partition": partition}, "offset": offset}


def make_body_plausible(case: schemathesis.Case, connector: str) -> None:
    body, config = case.body, worker.CONNECTORS[connector][0]
    if not isinstance(body, dict):
        return
    if case.path.endswith(("/config", "/validate", "/connection-test")):
        settings = with_real_settings(body, connector, is_stored=case.path.endswith("/config"))
        case.body = settings if case.method == "PATCH" else config | settings
    elif case.path in ("/connectors", "/connectors/{connector}/trial"):
        for field, base in [("config", config), ("patch", {})]:
            if isinstance(body.get(field), dict):
                settings = with_real_settings(body[field], connector, is_stored=case.path == "/connectors")
                case.body = body = body | {field: base | settings}
    elif case.path.endswith("/offsets") and connector.endswith("sink") and isinstance(body.get("offsets"), list):
        case.body = body | {"offsets": [sink_offset() for _ in body["offsets"][:2]]}
    elif case.path.endswith("/offsets/move") and choices.random() < 0.5:
        case.body = dict([choices.choice([("at", "latest"), ("savepoint", worker.SAVEPOINT)])])
    elif case.path.startswith("/topics") and isinstance(body.get("config"), dict):
        values = [choices.choice([value, str(choices.choice(BOUNDARIES))]) for value in body["config"].values()]
        case.body = body | {"config": {choices.choice(TOPIC_SETTINGS): value for value in values}}
    elif case.path == "/cluster/moves" and choices.random() < 0.5:
        case.body = {"moves": [{"connector": connector, "task": 0, "to": worker.ADDRESS}]}
    elif case.path.startswith("/admin/") and choices.random() < 0.5:
        case.body = body | {"level": choices.choice(["WARN", "info", "ERROR"])}


@schemathesis.hook
def before_call(context: schemathesis.HookContext, case: schemathesis.Case, **kwargs: Any) -> None:
    user = "admin" if usually() else choices.choice(list(worker.GRANTS))
    case.headers["Authorization"] = "Basic " + base64.b64encode(f"{user}:{worker.PASSWORD}".encode()).decode()
    connector = choices.choice(suitable_connectors(case) if usually() else list(worker.CONNECTORS))
    for name, value in real_names(case, connector).items():
        if name in case.path_parameters and usually():
            case.path_parameters[name] = value
    for header in ["If-Match", "If-None-Match"]:
        if usually():
            case.headers.pop(header, None)
    if usually():
        make_body_plausible(case, connector)
    if case.path == "/cluster/reaches" and choices.random() < 0.5:
        case.query = {"worker_id": worker.ADDRESS, "nonce": worker.call("GET", "cluster", "self")["nonce"]}
    if case.operation.label == "PUT /cluster/members/{member}/drain" and choices.random() < 0.5:
        case.query["force"] = "true"
    wait = case.query.get("wait")
    if isinstance(wait, int) and wait > 100:
        long_polls[case.path] += 1
        if long_polls[case.path] > LONG_POLLS_MAX:
            case.query["wait"] = 100


@schemathesis.hook
def after_call(context: schemathesis.HookContext, case: schemathesis.Case, response: schemathesis.Response) -> None:
    statuses[response.status_code] += 1
    called.add(case.operation.label)
    if response.status_code >= 300 or case.method.upper() != case.operation.method.upper():
        return
    succeeded.add(case.operation.label)
    if case.method.upper() != "GET" and "dry-run" not in response.headers:
        undo(case)


def undo(case: schemathesis.Case) -> None:
    """Restores what later requests need after a successful write."""
    if case.path.startswith("/connectors"):
        connector = case.path_parameters.get("connector")
        if connector in worker.CONNECTORS:
            worker.restore_connector(connector)
        else:
            worker.delete_other_connectors()
    elif case.operation.label == "PUT /cluster/members/{member}/drain":
        worker.call("DELETE", "cluster", "members", worker.ADDRESS, "drain")
        for name in worker.CONNECTORS:
            worker.restore_connector(name)
    elif case.path == "/replications/{copy}":
        worker.restore_copy()
    elif case.path == "/topics/{topic}":
        worker.call("DELETE", "topics", worker.TOPIC, allow=404)
        worker.fill_topic(worker.TOPIC)


def main(binary: str, *options: str) -> int:
    with worker.running_worker(binary):
        for name, (config, _) in worker.CONNECTORS.items():
            plugin = config["connector.class"]
            validation = worker.call("PUT", "connector-plugins", plugin, "config", "validate", body=config)
            names = [setting["value"]["name"] for setting in validation["configs"]]
            setting_names[name] = [name for name in names if name not in ("name", "connector.class")]
        try:
            command_line(["run", "/openapi.json", f"--url={worker.URL}", *OPTIONS, *options])
        except SystemExit as exit:
            if exit.code:
                return 1
    print("Responses by status:", dict(sorted(statuses.items())))
    problems = [f"no request succeeded: {label}" for label in sorted(called - succeeded - NEVER_SUCCEED)]
    problems += [line for line in Path("worker.log").read_text(errors="replace").splitlines() if "panicked" in line]
    print("\n".join(problems), file=sys.stderr)
    return 1 if problems or not succeeded else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
