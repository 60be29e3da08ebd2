"""An application's tables in PostgreSQL or MySQL, and its transactions."""

import subprocess
from collections.abc import Iterable

import orders
from postgres import Postgres
from shop import Shop
from sides import QUERY_SECONDS

COUNT = 100
NAMES = [f"t{number}" for number in range(COUNT)]
TIMEOUT_SECONDS = 900

Database = Postgres | Shop


def write(database: Database, transactions: Iterable[list[str]]) -> None:
    """Does not wait for the disk after each transaction, because no caller is timed."""
    if isinstance(database, Shop):
        database.run("USE shop;\n" + "".join(f"BEGIN; {'; '.join(each)}; COMMIT;\n" for each in transactions))
        return

    # psql sends statements that are joined with \; in one request, which is one transaction.
    script = "SET synchronous_commit = off;\n" + "".join("\\; ".join(each) + ";\n" for each in transactions)
    command = database.client("psql", "-qX", "-v", "ON_ERROR_STOP=1")
    subprocess.run(command, input=script, text=True, check=True)


def create(database: Database, time_type: str) -> None:
    columns = orders.COLUMNS.replace("timestamptz", time_type)
    write(database, [[f"CREATE TABLE {table} ({columns})" for table in NAMES]])


def insert(table: str, ids: Iterable[int | str]) -> str:
    """An ID may be an SQL expression."""
    rows = ", ".join(f"({key}, ({key}) % 1000, concat('item ', {key}, ' of {table}'), 9.99, now())" for key in ids)
    return f"INSERT INTO {table} VALUES {rows}"


def fill(database: Database, ids: range) -> None:
    write(database, [[insert(table, ids) for table in NAMES]])


def write_backlog(database: Database, rows: int) -> None:
    """Writes a transaction for each existing row. No row changes twice, so a sink cannot merge changes."""

    def transaction(table: int, key: int | str) -> list[str]:
        return [
            f"UPDATE {NAMES[table]} SET price = price + 1 WHERE id = {key}",
            insert(NAMES[table - 1], [f"{rows} + {key}"]),
            insert(NAMES[table - 2], [f"{2 * rows} + {key}"]),
        ]

    if isinstance(database, Shop):
        write(database, (transaction(table, key) for key in range(rows) for table in range(COUNT)))
        return

    # A loop in the server plans each statement once, which shortens a round by a quarter.
    body = "".join(f"{'; '.join(transaction(table, 'n'))}; COMMIT; " for table in range(COUNT))
    write(database, [[f"DO $$ BEGIN FOR n IN 0 .. {rows - 1} LOOP {body} END LOOP; END $$"]])


def write_marker(database: Database, key: int) -> None:
    fill(database, range(key, key + 1))


def wait_for_marker(target: Postgres, key: int) -> None:
    """Polls one table at a time, and holds no lock while it sleeps."""
    sleep = f"COMMIT; PERFORM pg_sleep({QUERY_SECONDS});"
    loops = (f"WHILE NOT EXISTS (SELECT FROM {table} WHERE id = {key}) LOOP {sleep} END LOOP;" for table in NAMES)
    command = target.client("psql", "-qX", "-c", f"SET statement_timeout = '{TIMEOUT_SECONDS}s'")
    command += ["-c", "SET enable_seqscan = off", "-c", f"DO $$ BEGIN {' '.join(loops)} END $$"]

    if subprocess.run(command, check=False, stdin=subprocess.DEVNULL).returncode:
        raise RuntimeError(f"the row {key} did not reach every table of the target")


def select(database: Database, item: str, condition: str = "true") -> list[str]:
    """Returns a line for each row of all tables. `item` may contain {table}."""
    schema = "shop" if isinstance(database, Shop) else "public"
    queries = (f"SELECT {item.format(table=table)} FROM {schema}.{table} WHERE {condition}" for table in NAMES)
    return str(database.run(" UNION ALL ".join(queries))).splitlines()


def are_equal(source: Database, target: Postgres) -> bool:
    row = "concat_ws('|', '{table}', id, customer, item, price, changed)"
    return sorted(select(source, row)) == sorted(select(target, row))
