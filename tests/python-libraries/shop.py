"""Plugins that copy the table `orders` to `copies`, as the manuals of their libraries would have them written."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import asyncpg
import httpx
import psycopg
from connect_node import Offset, Record, RetriableError, Sink, Source, Transformation
from psycopg.rows import namedtuple_row

OUTAGES = (psycopg.OperationalError, OSError, asyncpg.InterfaceError, asyncpg.InternalClientError)


@dataclass
class Settings:
    url: str


@contextmanager
def retrying() -> Iterator[None]:
    try:
        yield
    except Exception as error:
        if isinstance(error, OUTAGES) or str(getattr(error, "sqlstate", "")).startswith(("08", "55", "57")):
            raise RetriableError(error, delay=0.2) from error
        raise


def note_inserts(records: list[Record]) -> None:
    """Shows the test what the open transaction has."""
    with open("inserted", "a") as file:
        file.writelines(f"{record.value['id']}\n" for record in records)


class PlainOrders(Source):
    settings: Settings

    def read(self, offset: Offset) -> Iterator[Record]:
        with retrying(), psycopg.connect(self.settings.url, row_factory=namedtuple_row) as database:
            for row in database.execute("SELECT * FROM orders WHERE id > %s ORDER BY id", [offset.get("id", 0)]):
                yield Record(row, offset={"id": row.id})


class PlainLookup(Transformation):
    settings: Settings

    def open(self) -> None:
        self.client = httpx.Client(base_url=self.settings.url, trust_env=False)

    def apply(self, record: Record) -> Record:
        self.client.get(f"/{record.value['status']}").raise_for_status()
        return record


class PlainCopies(Sink):
    settings: Settings

    def open(self) -> None:
        with retrying():
            self.database = psycopg.connect(self.settings.url)

    def write(self, records: list[Record]) -> None:
        with retrying():
            for record in records:
                self.database.execute("INSERT INTO copies VALUES (%(id)s, %(name)s)", record.value)
        note_inserts(records)

    def flush(self) -> None:
        self.database.commit()

    def close(self) -> None:
        self.database.close()


class AsyncOrders(Source):
    """Subscribes to notifications."""

    settings: Settings

    async def read(self, offset: Offset) -> AsyncIterator[Record]:
        last_id = offset.get("id", 0)
        changed = asyncio.Event()

        with retrying():
            database = await asyncpg.connect(self.settings.url)
            try:
                database.add_termination_listener(lambda _: changed.set())
                await database.add_listener("orders", lambda *_: changed.set())

                while True:
                    for row in await database.fetch("SELECT * FROM orders WHERE id > $1 ORDER BY id", last_id):
                        last_id = row["id"]
                        yield Record(row, offset={"id": last_id})

                    with self.listening():
                        await changed.wait()
                    changed.clear()
            finally:
                await database.close()


class AsyncLookup(Transformation):
    settings: Settings

    def open(self) -> None:
        self.client = httpx.AsyncClient(base_url=self.settings.url, trust_env=False)

    async def apply(self, record: Record) -> Record:
        response = await self.client.get(f"/{record.value['status']}")
        response.raise_for_status()
        return record


class AsyncCopies(Sink):
    settings: Settings

    async def open(self) -> None:
        with retrying():
            self.database = await asyncpg.connect(self.settings.url)
            await self.database.execute("BEGIN")

    async def write(self, records: list[Record]) -> None:
        rows = [(record.value["id"], record.value["name"]) for record in records]
        with retrying():
            await self.database.executemany("INSERT INTO copies VALUES ($1, $2)", rows)
        note_inserts(records)

    async def flush(self) -> None:
        await self.database.execute("COMMIT AND CHAIN")

    async def close(self) -> None:
        await self.database.close()
