"""Tests the warning about values that are converted before a transformation."""

import unittest
from datetime import date
from decimal import Decimal
from typing import NamedTuple
from unittest.mock import Mock, patch

from connect_node import Record, _notices, schema
from connect_node._batches import to_row


class Key(NamedTuple):
    shop: str
    id: int


def notices(record: Record, *, precedes_transformation: bool) -> list[str]:
    """Returns what is logged for two such records."""
    _notices.start(Mock(), "type", precedes_transformation=precedes_transformation)

    with patch.object(_notices, "_log") as log:
        for _ in range(2):
            to_row(record, "t", None)

    return [call.args[1] for call in log.warning.call_args_list]


class NoticesTest(unittest.TestCase):
    def test_converted_value_is_reported_once_if_a_transformation_follows(self) -> None:
        for item in [Decimal("19.90"), date(2024, 3, 1), float("nan"), 1 << 70]:
            record = Record({"items": [item]})

            self.assertEqual(notices(record, precedes_transformation=True), [_notices.CONVERTED_VALUE])
            self.assertEqual(notices(record, precedes_transformation=False), [])

    def test_unchanged_record_is_not_reported(self) -> None:
        for record in [
            Record({"price": 19.9}, key=("eu", 7), headers={"day": date(2024, 3, 1)}),
            Record(Decimal("19.90"), value_schema=schema.decimal(2)),
            Record("a", key=Key("eu", 7), key_schema=schema.struct({"shop": schema.STRING, "id": schema.INT64})),
        ]:
            self.assertEqual(notices(record, precedes_transformation=True), [])
