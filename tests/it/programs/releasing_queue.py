"""A source of consecutive numbers that releases each batch at its next poll. Released numbers cannot be read again.

It speaks the protocol itself, because the Python SDK hides polls from a plugin.
"""

import json
import socket
import struct
from pathlib import Path
from typing import Any

BATCH_RECORDS = 10
NULL, INT64, STRING, ARRAY, MAP = 0, 6, 9, 11, 12
CONSTANT_COLUMN, VALUES_COLUMN = b"\0", b"\1"
FRAME_START = struct.Struct("<4sII")

link = socket.socket(fileno=0).makefile("rwb")


def encode(value: object) -> bytes:
    if isinstance(value, int):
        return struct.pack("<Bq", INT64, value)
    if isinstance(value, str):
        return struct.pack("<BI", STRING, len(value)) + value.encode("ascii")
    if isinstance(value, list):
        return struct.pack("<BI", ARRAY, len(value)) + b"".join(map(encode, value))
    if isinstance(value, dict):
        return struct.pack("<BI", MAP, len(value)) + b"".join(encode(key) + encode(value[key]) for key in value)
    return bytes([NULL])


def encode_batch(topic: str, numbers: range) -> bytes:
    nulls = CONSTANT_COLUMN + encode(None)
    topics = CONSTANT_COLUMN + encode(topic)
    values = VALUES_COLUMN + b"".join(encode(str(number)) for number in numbers)
    partitions = encode([{}]) + CONSTANT_COLUMN + encode(0)
    offsets = VALUES_COLUMN + b"".join(encode({"next": number + 1}) for number in numbers)

    return struct.pack("<I", len(numbers)) + topics + 6 * nulls + values + nulls + partitions + offsets


def send(message: dict[str, Any], payload: bytes = b"") -> None:
    head = json.dumps(message).encode()
    body = struct.pack("<I", len(payload)) + payload if payload else b""

    link.write(FRAME_START.pack(b"CNPM", len(head), len(body)) + head + body)
    link.flush()


def receive() -> tuple[dict[str, Any], bytes]:
    while start := link.read(FRAME_START.size):
        _, head_size, body_size = FRAME_START.unpack(start)
        message = json.loads(link.read(head_size))
        body = link.read(body_size)

        if message["type"] not in ("log_level", "cancel_poll"):
            return message, body

    raise SystemExit


def stored_offset() -> int:
    send({"type": "read_offsets", "id": 0}, encode([{}]))
    message, body = receive()
    assert not message.get("error"), message

    _, _, tagged_number = body.partition(encode("next"))
    return int.from_bytes(tagged_number[1:9], "little")


def run_task(settings: dict[str, str]) -> None:
    released = Path(settings["released.file"])
    position = max(stored_offset(), int(released.read_text()))

    opt_in = {"allows_poll_ahead": True} if settings["opts.in"] == "true" else {}
    send({"type": "source_started", **opt_in})

    while True:
        request, _ = receive()
        if request["type"] != "poll":
            send({"type": "records" if request["type"] == "drain" else "ok"})
            continue

        temporary = released.with_suffix(".new")
        temporary.write_text(str(position))
        temporary.replace(released)

        send({"type": "records"}, encode_batch(settings["topic"], range(position, position + BATCH_RECORDS)))
        position += BATCH_RECORDS


def main() -> None:
    responses: dict[str, dict[str, Any]] = {
        "hello": {"type": "hello", "protocol": 1},
        "describe": {"type": "plugins", "plugins": [{"kind": "source", "class": "ReleasingQueue", "settings": []}]},
        "validate": {"type": "validation", "exactly_once": True},
    }

    while True:
        request, _ = receive()
        if request["type"] == "start_source":
            return run_task(request["plugin"]["settings"])

        if request["type"] == "start_connector":
            responses["task_configs"] = {"type": "task_configs", "configs": [request["settings"]]}
        send(responses.get(request["type"], {"type": "ok"}))


main()
