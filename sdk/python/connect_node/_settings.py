"""Derives a plugin's settings from a dataclass. The field `page_size` is the setting `page.size`."""

import dataclasses
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints

from ._errors import ConfigError

_METADATA_KEY = "connect_node"


def _parse_bool(text: str) -> bool:
    return bool(["false", "true"].index(text.lower()))


def _parse_list(text: str) -> list[str]:
    return [part.strip() for part in text.split(",")] if text else []


# The worker's name for each type, and its parser.
_TYPES: dict[Any, tuple[str, Callable[[str], Any]]] = {
    str: ("STRING", str),
    int: ("LONG", int),
    float: ("DOUBLE", float),
    bool: ("BOOLEAN", _parse_bool),
    Path: ("STRING", Path),
    list: ("LIST", _parse_list),
}


def setting(doc: str = "", *, default: Any = dataclasses.MISSING, secret: bool = False, name: str | None = None) -> Any:
    """Declares a field of a settings dataclass with more than its type and default.

    The worker masks a `secret` in its API and redacts it from logs. `name` replaces the one derived from the field.
    """
    metadata = {_METADATA_KEY: (doc, secret, name)}

    if isinstance(default, list):
        return dataclasses.field(default_factory=default.copy, repr=not secret, metadata=metadata)
    return dataclasses.field(default=default, repr=not secret, metadata=metadata)


def to_text(value: Any) -> str:
    """Formats a value as in a connector's configuration."""
    if isinstance(value, bool):
        return str(value).lower()
    return ",".join(value) if isinstance(value, (list, tuple)) else str(value)


class _Setting:
    def __init__(self, field: dataclasses.Field[Any], hint: Any) -> None:
        self.field = field
        self.doc, self.is_secret, name = field.metadata.get(_METADATA_KEY, ("", False, None))
        self.name = name or field.name.replace("_", ".")

        self.default = field.default if field.default_factory is dataclasses.MISSING else field.default_factory()

        alternatives = [other for other in get_args(hint) if other is not type(None)]
        if get_origin(hint) is Union and len(alternatives) == 1:
            hint = alternatives[0]
        self.choices = list(get_args(hint)) if get_origin(hint) is Literal else []

        kind = str if self.choices else get_origin(hint) or hint
        has_only_strings = all(part is str or isinstance(part, str) for part in get_args(hint))
        if kind not in _TYPES or not has_only_strings or (self.is_secret and kind is not str):
            allowed = "str" if self.is_secret else "str, int, float, bool, Path, list[str] or a Literal of strings"
            raise TypeError(f"the setting {field.name} has the type {hint}, but must be {allowed}")
        self.type_name, self._parse = _TYPES[kind]

    def describe(self) -> dict[str, Any]:
        is_required = self.default is dataclasses.MISSING

        return {
            "name": self.name,
            "type": "PASSWORD" if self.is_secret else self.type_name,
            "required": is_required,
            "default": None if is_required or self.default is None else to_text(self.default),
            "documentation": self.doc,
            "choices": self.choices,
            "importance": "HIGH" if is_required else "MEDIUM",
        }

    def parse(self, text: str) -> Any:
        if self.choices and text.strip() not in self.choices:
            raise ConfigError(f"the value must be one of {', '.join(self.choices)}", setting=self.name)

        try:
            return self._parse(text.strip())
        except ValueError:
            raise ConfigError(f"{text!r} is not a valid {self.type_name.lower()}", setting=self.name) from None


class Settings:
    """The settings of one plugin. `kind` is their dataclass, if the plugin has one."""

    def __init__(self, kind: type | None) -> None:
        if kind is not None and not dataclasses.is_dataclass(kind):
            raise TypeError(f"the settings must be a dataclass; put @dataclass before {kind!r}")

        self.kind = kind
        hints = get_type_hints(kind) if kind else {}
        fields = dataclasses.fields(kind) if kind else ()
        self._settings = [_Setting(field, hints[field.name]) for field in fields if field.init]

    def describe(self) -> list[dict[str, Any]]:
        return [setting.describe() for setting in self._settings]

    def parse(self, config: Mapping[str, str]) -> Any:
        """Returns an instance of the dataclass, whose `__post_init__` may reject the configuration."""
        return self.build(self.parse_fields(config))

    def parse_fields(self, config: Mapping[str, str]) -> dict[str, Any]:
        for setting in self._settings:
            if setting.name not in config and setting.default is dataclasses.MISSING:
                raise ConfigError("this setting is required", setting=setting.name)

        given = (setting for setting in self._settings if setting.name in config)
        return {setting.field.name: setting.parse(config[setting.name]) for setting in given}

    def build(self, fields: Mapping[str, Any]) -> Any:
        return self.kind(**fields) if self.kind else None
