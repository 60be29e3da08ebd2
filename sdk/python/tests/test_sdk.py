"""Tests the SDK without a worker. crates/program-host tests it with the worker's side of the protocol."""

import enum
import math
import traceback
import unittest
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Literal, Optional

from connect_node import Checkpoint, ConfigError, Header, Record, Sink, Source, schema, setting, testing, transformation
from connect_node._plugins import settings_of


@transformation
def identity(record):
    return record


def round_trip(*values):
    return [record.value for record in testing.transform(identity, None, [Record(it, offset=0) for it in values])]


def source_of(function, **members):
    return type("Test", (Source,), {"read": function, **members})


class AnnotationsTest(unittest.TestCase):
    def test_names_that_only_a_type_checker_knows_are_not_resolved(self):
        @dataclass
        class Options:
            prefix: str

        class Orders(Source):
            client: OnlyForTypeCheckers  # noqa: F821
            settings: Options

        @transformation
        def prefixed(record: OnlyForTypeCheckers, settings: Options):  # noqa: F821
            return Record(settings.prefix + record.value)

        self.assertIsNotNone(settings_of(Orders))
        self.assertEqual(testing.transform(prefixed, Options("a"), [Record("b", offset=0)])[0].value, "ab")


class ValuesTest(unittest.TestCase):
    def test_values_keep_their_types_in_every_kind_of_column(self):
        moment = datetime(1969, 12, 31, 23, 59, 59, 999000, UTC)
        values = [None, True, 0, -(2**63), 0.1, math.inf, "", "é€😀", b"\0\xff", [1, [None]], {1: "a", (2, 3): {}}, {}]
        values += [Decimal("-123456789012345678901234567890.10"), date(1, 1, 1), time(23, 59, 59, 999000), moment]

        for column in [values, *([value] * 2 for value in values), ["a", "éé", ""], [1, 2], [1, True], [b"a", b""]]:
            self.assertEqual(repr(round_trip(*column)), repr(column))

    def test_dicts_keep_their_order_and_missing_keys(self):
        for column in [[{"a": 1, "b": None}, {"a": 1, "b": [2]}], [{"a": 1, "b": 2}, {"b": 1, "a": 2}, {"a": 1}]]:
            self.assertEqual(repr(round_trip(*column)), repr(column))

    def test_other_types_are_converted(self):
        @dataclass
        class Point:
            x: tuple

        color = enum.Enum("Color", {"RED": "red"})
        local = datetime(2024, 1, 1, 2, tzinfo=timezone(timedelta(hours=2)))

        self.assertEqual(
            round_trip(Point((1,)), color.RED, bytearray(b"a"), 2**64, local),
            [{"x": [1]}, "red", b"a", Decimal(2**64), local],
        )

    def test_schemas_and_headers_survive(self):
        order = schema.struct({"tags": schema.mapping(schema.STRING, schema.array(schema.decimal(2)))}, "Order")
        headers = [Header("a", 1, schema.INT8), Header("a", None)]
        record = Record({"tags": {}}, "k", "t", 5, 1, 7, headers, schema.optional(order), schema.STRING)
        plain = Record(None, topic="u")

        self.assertEqual(testing.transform(identity, None, [record, plain]), [record, plain])


class SourceTest(unittest.TestCase):
    def test_record_is_copied_when_it_is_yielded(self):
        def read(self, offset):
            value = {"seen": []}
            for number in range(2):
                value["seen"].append(number)
                offset["next"] = number + 1
                yield Record(value, offset=offset)

        records = testing.read(source_of(read))

        self.assertEqual([record.value for record in records], [{"seen": [0]}, {"seen": [0, 1]}])
        self.assertEqual([record.offset for record in records], [{"next": 1}, {"next": 2}])

    def test_record_without_offset_has_the_last_one(self):
        def read(self, offset):
            yield from [Record("a"), Checkpoint({"page": 2}), None, Record("b"), Checkpoint({"page": 3})]
            self.wait(1000)
            yield Record("c")

        records = testing.read(source_of(read), offset={"page": 1})

        self.assertEqual([record.offset for record in records], [{"page": 1}, {"page": 2}])
        self.assertEqual(records.offset, {"page": 3})

    def test_mistake_is_raised_at_its_yield(self):
        for item, message in [("a", "not a str"), (Record(1), "needs an offset"), (Record(1, offset=1), "a dict")]:

            def read(self, offset, item=item):
                yield item

            try:
                testing.read(source_of(read, exactly_once=True))
                self.fail(message)
            except TypeError:
                self.assertRegex(traceback.format_exc(), f"yield item(.|\n)*{message}")

    def test_nested_offset_is_rejected(self):
        with self.assertRaisesRegex(TypeError, "not a list"):
            testing.read(source_of(lambda self, offset: [Record(1, offset={"ids": [1]})]))


@dataclass
class Settings:
    api_token: str = setting("The token.", secret=True)
    mode: Literal["fast", "safe"] = "safe"
    limit: Optional[int] = None  # noqa: UP045
    tables: list[str] = setting(default=["a", "b"], name="table.include.list")  # noqa: RUF009
    verbose: bool = False
    directory: Path = Path("out")


class Picky(Sink):
    settings: Settings

    def write(self, records):
        for record in records:
            if record.value not in self.settings.tables:
                self.reject(record, "unknown table")


class SettingsTest(unittest.TestCase):
    def test_fields_become_settings(self):
        described = [(it["name"], it["type"], it["required"], it["default"]) for it in settings_of(Picky).describe()]

        self.assertEqual(
            described,
            [
                ("api.token", "PASSWORD", True, None),
                ("mode", "STRING", False, "safe"),
                ("limit", "LONG", False, None),
                ("table.include.list", "LIST", False, "a,b"),
                ("verbose", "BOOLEAN", False, "false"),
                ("directory", "STRING", False, "out"),
            ],
        )

    def test_texts_are_parsed_and_secrets_are_not_shown(self):
        config = {"api.token": "hunter2", "limit": " 7 ", "table.include.list": "x , y", "verbose": "TRUE"}
        parsed = settings_of(Picky).parse(config)

        self.assertEqual(parsed, Settings("hunter2", "safe", 7, ["x", "y"], True))
        self.assertNotIn("hunter2", repr(parsed))

    def test_error_names_its_setting(self):
        for name, value in [("mode", "slow"), ("limit", "many"), ("verbose", "yes")]:
            with self.assertRaisesRegex(ConfigError, f"^{name}: "):
                testing.write(Picky, {"api.token": "t", name: value}, [])

    def test_sink_rejects_records(self):
        [(record, error)] = testing.write(Picky, Settings("t"), [Record("a"), Record("z")])

        self.assertEqual((record.origin, str(error)), (("test", 0, 1), "unknown table"))
