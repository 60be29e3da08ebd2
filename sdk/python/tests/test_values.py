"""Tests what becomes of a source's values. The slow integration tests add values from other libraries."""

import math
import sqlite3
import unittest
from collections import namedtuple
from contextlib import closing
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID

from connect_node import Record, Source, schema, testing, transformation

Point = namedtuple("Point", "x y")
LOCAL = datetime.fromisoformat("2024-03-01T12:00:00.000007")


def send(value, **options):
    [record] = testing.read(type("Test", (Source,), {"read": lambda self, offset: [Record(value, **options)]}))
    return record


def select(columns):
    with closing(sqlite3.connect(":memory:")) as database:
        database.row_factory = sqlite3.Row
        return database.execute(f"select {columns}").fetchone()


class ValuesTest(unittest.TestCase):
    def test_values_without_a_schema_become_json(self):
        for value, expected in [
            (Decimal("9.50"), 9.5),
            (Decimal(7), 7),
            (Decimal("0.12345678901234567890"), "0.12345678901234567890"),
            (2**64, str(2**64)),
            (LOCAL, "2024-03-01T12:00:00.000007"),
            (LOCAL.replace(tzinfo=UTC), "2024-03-01T12:00:00.000007Z"),
            ({date(2024, 3, 1): time(1, 2)}, {"2024-03-01": "01:02:00"}),
            ([timedelta(seconds=-1.5), timedelta(minutes=90)], ["-1.5s", "5400s"]),
            (UUID(int=7), str(UUID(int=7))),
            ({10, 9}, [9, 10]),
            (Point(1, 2), {"x": 1, "y": 2}),
            (select("1 as id"), {"id": 1}),
        ]:
            self.assertEqual(repr(send(value).value), repr(expected))
            self.assertEqual(repr(send({"a": value}).value), repr({"a": expected}))

    def test_nan_is_a_missing_field_but_no_tombstone(self):
        self.assertEqual(send({"a": math.nan}).value, {"a": None})
        self.assertTrue(math.isnan(send(math.nan).value))

    def test_transformation_in_a_sink_keeps_nan(self):
        unchanged = transformation(lambda record: record)
        [record] = testing.transform(unchanged, None, [Record({"a": math.nan}, offset=0)])

        self.assertTrue(math.isnan(record.value["a"]))

    def test_schema_decides_the_type(self):
        for value, field, expected in [
            (Decimal("9.50"), schema.decimal(2), Decimal("9.50")),
            (Point(1, 2), schema.array(schema.INT8), [1, 2]),
            (3.0, schema.INT64, 3),
            (math.nan, schema.optional(schema.STRING), None),
            (math.nan, schema.FLOAT64, math.nan),
        ]:
            record = send({"a": value}, value_schema=schema.struct({"a": field}))
            self.assertEqual(repr(record.value["a"]), repr(expected))

    def test_keys_keep_their_text_and_headers_their_types(self):
        self.assertEqual(send(None, key=Decimal("9.50")).key, "9.50")
        self.assertEqual(send(None, key=LOCAL.date()).key_schema, schema.DATE)
        self.assertEqual(send(None, headers={"day": LOCAL.date()}).header("day"), LOCAL.date())

    def test_transformation_keeps_types_in_a_sink_or_if_it_got_some(self):
        to_date = transformation(lambda record: Record(LOCAL.date()))
        records = testing.transform(to_date, None, [Record("a"), Record("a", offset=0), Record(Decimal(1))])

        self.assertEqual([record.value for record in records], ["2024-03-01", LOCAL.date(), LOCAL.date()])

    def test_values_that_would_be_changed_are_rejected(self):
        cycle = []
        cycle.append(cycle)

        for value in [object(), Decimal("NaN"), cycle, select("1 as id, 2 as id"), {LOCAL.date(): 1, "2024-03-01": 2}]:
            self.assertRaises(TypeError, send, value)
        self.assertRaises(TypeError, send, LOCAL, value_schema=schema.TIMESTAMP)

    def test_schema_is_checked(self):
        order = schema.struct({"id": schema.INT8, "price": schema.optional(schema.decimal(1))})

        for value in [{}, {"id": 128}, {"id": True}, {"id": 1, "other": 1}, {"id": 1, "price": Decimal("0.01")}]:
            self.assertRaisesRegex(ValueError, "does not match its schema", send, value, value_schema=order)
        self.assertIsNone(send(None, value_schema=order).value)
