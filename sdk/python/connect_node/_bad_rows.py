"""Replaces a source's records that cannot be sent, so that the worker can apply the `errors.*` settings to them."""

from typing import Any

from ._batches import Row
from ._errors import summary
from ._record import Offset

# A batch of reports must fit into the head of a frame, and a text into a dead letter.
_MESSAGE_LENGTH_MAX = 1000
_TEXT_LENGTH_MAX = 100_000


class BadRow(Row):
    """A row with the position of a bad record, and with the texts of its key and value for the dead letter queue."""

    message: str

    def report(self) -> dict[str, Any]:
        return {"kind": "data", "message": self.message, "remedy": "unknown"}


def bad_row(topic: object, key: Any, value: Any, partition: int, offset: Offset, reason: str) -> BadRow:
    name = str(topic).encode(errors="replace").decode()

    row = BadRow((name, None, None, None, None, _to_text(key), None, _to_text(value), None, partition, offset))
    row.message = describe(row, reason)
    return row


def replace_row(row: Row, error: Exception) -> BadRow:
    topic, _, _, _, _, key, _, value, _, partition, offset = row
    return bad_row(topic, key, value, partition, offset, summary(error))


def describe(row: Row, reason: str) -> str:
    return f"cannot send the record for {row[0]} at the offset {row[-1]!a:.300}: {reason}"[:_MESSAGE_LENGTH_MAX]


def _to_text(value: Any) -> str | None:
    try:
        return None if value is None else ascii(value)[:_TEXT_LENGTH_MAX]
    except Exception:  # noqa: BLE001
        return f"<{type(value).__name__}>"
