"""Implements the program's side of the connection to the worker."""

import json
import logging
import os
import socket
import struct
import sys
import threading
from collections.abc import Sequence
from typing import Any

from ._errors import PluginError
from ._record import Offset
from ._values import Decoder, encode_value

Message = dict[str, Any]
# A response and its body.
Response = tuple[Message, bytes]

OK: Response = ({"type": "ok"}, b"")

_MAGIC = b"CNPM"
_FRAME_START = struct.Struct("<4sII")
_LOG_LEVELS = {"ERROR": logging.ERROR, "WARN": logging.WARNING, "INFO": logging.INFO}


class Link:
    """Any thread may send, but only the main thread receives."""

    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection
        self._input = connection.makefile("rb")
        self._send_lock = threading.Lock()
        self.decoder = Decoder()

    @classmethod
    def from_standard_input(cls) -> Link:
        """Moves the connection off standard input, where the plugin or its subprocesses might read from it."""
        try:
            connection = socket.socket(fileno=os.dup(0))
        except OSError:
            sys.exit("this is a plugin of connect-node; put its directory into a worker's plugin.path")

        with open(os.devnull, "rb") as nothing:
            os.dup2(nothing.fileno(), 0)
        return cls(connection)

    def send(self, message: Message, body: bytes = b"") -> None:
        # A file name in an error may have bytes that are not UTF-8.
        head = json.dumps(message, ensure_ascii=False).encode(errors="replace")

        with self._send_lock:
            self._socket.sendall(b"".join([_FRAME_START.pack(_MAGIC, len(head), len(body)), head, body]))

    def receive(self) -> tuple[Message, bytes]:
        """Returns the next message that needs the caller. Raises `EOFError` once the connection is closed."""
        while True:
            magic, head_size, body_size = _FRAME_START.unpack(self._read(_FRAME_START.size))
            if magic != _MAGIC:
                raise ValueError("the worker's message does not start with the magic bytes")

            message = json.loads(self._read(head_size))
            body = self._read(body_size)

            if message["type"] == "log_level":
                logging.getLogger().setLevel(_LOG_LEVELS.get(message["level"], logging.DEBUG))
            # A poll never waits, so there is nothing to cancel.
            elif message["type"] != "cancel_poll":
                return message, body

    def _read(self, size: int) -> bytes:
        data = self._input.read(size)
        if len(data) < size:
            raise EOFError
        return data

    def read_offsets(self, partitions: Sequence[Offset]) -> list[Offset]:
        """Returns the committed offsets, in which a missing one is empty. Only a request's handler may call this."""
        self.send({"type": "read_offsets", "id": 0}, encode_value(partitions))

        message, body = self.receive()
        if message.get("error"):
            raise PluginError(f"cannot read the committed offsets: {message['error']['message']}", remedy="wait")
        return [offset or {} for offset in self.decoder.open(body).value()]
