"""Tests the SDK with the values and exceptions of real libraries."""

import socket
import threading
import unittest
from datetime import date
from decimal import Decimal
from http.server import HTTPServer
from typing import Any

import httpx
import numpy
import pandas
import psycopg
import pydantic
import requests
import sqlalchemy
from api import Handler
from connect_node import Record, Source, schema, testing
from connect_node._outages import is_outage


def send(value: Any, **options: Any) -> Record:
    return testing.read(type("Test", (Source,), {"read": lambda self, offset: [Record(value, **options)]}))[0]


class Order(pydantic.BaseModel):
    price: Decimal
    days: set[date]
    link: pydantic.HttpUrl


class ValuesTest(unittest.TestCase):
    def test_values_become_json(self) -> None:
        with sqlalchemy.create_engine("sqlite://").connect() as database:
            row = database.execute(sqlalchemy.text("SELECT 1 AS id")).one()
        order = Order(price="9.50", days=["2024-03-01"], link="http://shop.example/")
        moments = ["2024-03-01T12:00:00", "2024-03-01T12:00:00.000000001"]

        for value, expected in [
            (row, {"id": 1}),
            (order, {"price": 9.5, "days": ["2024-03-01"], "link": "http://shop.example/"}),
            ([numpy.uint8(1), numpy.bool_(True), numpy.float32(0.5), numpy.str_("a")], [1, True, 0.5, "a"]),
            (numpy.array([[1, numpy.nan]]), [[1.0, None]]),
            (numpy.array([*moments, "NaT"], "datetime64[ns]"), [*moments, None]),
            (numpy.array([(1, 2)], [("x", "i4"), ("y", "m8[s]")]), [{"x": 1, "y": "2s"}]),
            ([pandas.NA, pandas.NaT, pandas.Timedelta("90s")], [None, None, "90s"]),
        ]:
            self.assertEqual(repr(send(value).value), repr(expected))

        for value in [pydantic.SecretStr("a"), pandas.DataFrame({"a": [1]}), numpy.complex64(1)]:
            self.assertRaises(TypeError, send, value)

    def test_rows_of_a_data_frame(self) -> None:
        moments = pandas.to_datetime(["2024-03-01", None], utc=True)
        frame = pandas.DataFrame({"id": [1, None], "item": ["a", None], "paid": moments})
        fields = {"id": schema.INT64, "item": schema.STRING, "paid": schema.TIMESTAMP}
        order = schema.struct({name: schema.optional(field) for name, field in fields.items()})

        for full, empty in [frame.to_dict("records"), frame.itertuples(index=False), (frame.iloc[0], frame.iloc[1])]:
            self.assertEqual(send(full).value, {"id": 1, "item": "a", "paid": "2024-03-01T00:00:00Z"})
            self.assertEqual(send(full, value_schema=order).value["paid"], moments[0])
            for value_schema in [None, order]:
                self.assertEqual(send(empty, value_schema=value_schema).value, dict.fromkeys(fields))

    def test_numpy_integers_outside_the_value(self) -> None:
        one = numpy.int64(1)
        record = send(None, key=one, offset={"id": one}, partition=one, timestamp=one)

        self.assertEqual(repr([record.key, record.offset["id"], record.partition, record.timestamp]), "[1, 1, 1, 1]")


class OutagesTest(unittest.TestCase):
    def setUp(self) -> None:
        refusing = self.enterContext(socket.socket())
        refusing.bind(("127.0.0.1", 0))
        self.refusing_port = refusing.getsockname()[1]

    def test_http_clients(self) -> None:
        server = self.enterContext(HTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)

        session = requests.Session()
        session.trust_env = False
        port = server.server_port
        outages = [f"{self.refusing_port}/200", f"{port}/0", f"{port}/401", f"{port}/429", f"{port}/503"]

        for client in [session, httpx.Client(trust_env=False)]:
            for target in [*outages, f"{port}/404", f"{port}/422", f"{port}/200"]:
                with self.assertRaises((OSError, ValueError, httpx.HTTPError)) as raised:
                    response = client.get(f"http://127.0.0.1:{target}")
                    response.raise_for_status()
                    response.json()

                self.assertEqual(is_outage(raised.exception), target in outages, repr(raised.exception))

    def test_database_that_is_down(self) -> None:
        with self.assertRaises(psycopg.Error) as raised:
            psycopg.connect(host="127.0.0.1", port=self.refusing_port)

        self.assertTrue(is_outage(raised.exception))
