"""Starts a Python plugin. The worker first sends the sources of its SDK, or none if the plugin uses its own."""

import json
import os
import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType


def receive(size: int) -> bytes:
    data = b""
    while len(data) < size:
        data += os.read(0, size - len(data)) or sys.exit("the worker has closed the connection")
    return data


class WorkerSdk:
    def __init__(self, sources: "dict[str, str]") -> None:
        self.sources = sources

    def find_spec(self, name: str, path: "Sequence[str] | None", target: object = None) -> "ModuleSpec | None":
        if name not in self.sources:
            return None
        return ModuleSpec(name, self, is_package="." not in name)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        module.__file__ = f"<{module.__name__}>"
        code = compile(self.sources[module.__name__], module.__file__, "exec")
        exec(code, module.__dict__)  # noqa: S102


if sys.version_info < (3, 14):
    sys.exit("the plugin needs Python 3.14 or later, but this is " + sys.version.split()[0])

sys.meta_path.insert(0, WorkerSdk(json.loads(receive(int.from_bytes(receive(4), "little")))))
sys.path.insert(0, os.getcwd())

if not (find_spec("connect_node") and find_spec("connect_node.__main__")):
    sys.exit('the manifest has "sdk": "plugin", but the plugin has no copy of connect_node; add one or remove "sdk"')

import_module("connect_node.__main__").main(sys.argv[1])
