"""Runs SQL on the Iceberg tables in a directory. PyIceberg reads and writes them, and SQLite evaluates the statements.

Each line of the input is a JSON array with a method of `Lake` and its arguments, and gets one line of output.
"""

import datetime
import decimal
import hashlib
import json
import os
import re
import shutil
import sqlite3
import sys
import tempfile
import warnings
from pathlib import Path

import pyarrow
from pyiceberg.catalog.noop import NoopCatalog
from pyiceberg.table import CommitTableResponse, StaticTable, Table
from pyiceberg.table.update import update_table_metadata

HINT = "metadata/version-hint.text"


class DirectoryCatalog(NoopCatalog):
    """Makes one commit, as Java's HadoopCatalog does. A conflict raises FileExistsError."""

    def __init__(self, directory):
        super().__init__("directory")
        self.directory = directory
        self.version = max(int(file.name[1:].split(".")[0]) for file in directory.glob("metadata/v*.metadata.json"))

    def open(self):
        table = StaticTable.from_metadata(str(metadata_file(self.directory, self.version)))
        return Table(table.name(), table.metadata, table.metadata_location, table.io, self)

    def commit_table(self, table, requirements, updates):
        metadata = update_table_metadata(table.metadata, updates, metadata_location=table.metadata_location)
        staged, published = self.directory / "staged", metadata_file(self.directory, self.version + 1)

        staged.write_text(metadata.model_dump_json())
        os.link(staged, published)
        staged.unlink()

        staged.write_text(str(self.version + 1))
        staged.replace(self.directory / HINT)
        return CommitTableResponse(metadata=metadata, metadata_location=str(published))


class Lake:
    def __init__(self, root):
        self.root = root
        # The content of the metadata file from which each table in SQLite was loaded.
        self.loaded = {}

        self.database = sqlite3.connect(":memory:", isolation_level=None)
        self.database.create_function("md5", 1, md5)
        self.database.create_function("concat", -1, lambda *values: join("", *values))
        self.database.create_function("concat_ws", -1, join)

    def execute(self, script):
        statements = filter(None, map(str.strip, script.split(";")))
        directories = self.directories()

        return "\n".join(join("|", *row) for statement in statements for row in self.run(statement, directories))

    def columns(self):
        lines = []
        for name, directory in self.directories().items():
            self.refresh(name, directory)
            lines += [f"{name}|{column[1]}" for column in self.database.execute(f"PRAGMA table_info({quote(name)})")]

        return "\n".join(lines)

    def snapshot(self, name):
        return str(StaticTable.from_metadata(str(self.directories()[name])).metadata.current_snapshot_id)

    def roll_back(self, name, snapshot):
        commit(
            self.directories()[name],
            lambda table: table.manage_snapshots().rollback_to_snapshot(int(snapshot)).commit(),
        )
        return ""

    def directories(self):
        return {unescape(hint.parents[1].name): hint.parents[1] for hint in sorted(self.root.glob(f"*/*/{HINT}"))}

    def run(self, statement, directories):
        match statement.split():
            case ["DROP", "TABLE", name]:
                trash = tempfile.mkdtemp(dir=self.root.parent)
                shutil.rmtree(directories[name].replace(trash))
            case ["ALTER", "TABLE", name, "DROP", column]:
                commit(directories[name], lambda table: table.update_schema().delete_column(column).commit())
            case ["ALTER", "TABLE", name, "RENAME", old, "TO", new]:
                commit(directories[name], lambda table: table.update_schema().rename_column(old, new).commit())
            case ["UPDATE", name, *_] | ["INSERT" | "DELETE", _, name, *_]:
                commit(directories[name], lambda table: self.overwrite(name, table, statement))
            case _:
                return self.query(statement, directories)
        return []

    def query(self, statement, directories):
        for name in self.loaded.keys() - directories.keys():
            self.forget(name)

        for name, directory in directories.items():
            if name in statement or quote(name) in statement:
                self.refresh(name, directory)

        return self.database.execute(statement).fetchall()

    def overwrite(self, name, table, statement):
        self.load(name, table)
        self.database.execute(statement)

        schema = table.schema().as_arrow()
        rows = [dict(zip(schema.names, row)) for row in self.database.execute(f"SELECT * FROM {quote(name)}")]
        table.overwrite(pyarrow.Table.from_pylist(rows, schema))

    def refresh(self, name, directory):
        file = metadata_file(directory, (directory / HINT).read_text())
        content = file.read_bytes()

        if self.loaded.get(name) != content:
            self.load(name, StaticTable.from_metadata(str(file)))
            self.loaded[name] = content

    def load(self, name, table):
        data = table.scan().to_arrow()
        rows = zip(*(map(cell, column.to_pylist()) for column in data.columns))

        self.forget(name)
        self.loaded[name] = None
        self.database.execute(f"CREATE TABLE {quote(name)} ({', '.join(map(quote, data.column_names))})")
        self.database.executemany(f"INSERT INTO {quote(name)} VALUES ({', '.join('?' * data.num_columns)})", rows)

    def forget(self, name):
        self.loaded.pop(name, None)
        self.database.execute(f"DROP TABLE IF EXISTS {quote(name)}")


def commit(directory, change):
    while True:
        try:
            return change(DirectoryCatalog(directory).open())
        except FileExistsError:
            continue


def metadata_file(directory, version):
    return directory / f"metadata/v{version}.metadata.json"


def unescape(name):
    return re.sub("~(..)", lambda match: chr(int(match[1], 16)), name)


def cell(value):
    """Converts the types that SQLite lacks to strings."""
    match value:
        case bool():
            return str(value).lower()
        case decimal.Decimal():
            return f"{value:f}"
        case datetime.datetime():
            return value.replace(tzinfo=None).isoformat(" ", "microseconds")
        case datetime.date():
            return value.isoformat()
        case list():
            return "{" + ",".join("NULL" if item is None else str(cell(item)) for item in value) + "}"
    return value


def quote(name):
    return '"' + name.replace('"', '""') + '"'


def join(separator, *values):
    return separator.join("" if value is None else str(value) for value in values)


def md5(value):
    if value is None:
        return None
    return hashlib.md5(value if isinstance(value, bytes) else str(value).encode()).hexdigest()


def main():
    warnings.filterwarnings("ignore", "Merge on read is not yet supported")
    lake = Lake(Path(sys.argv[1]))

    for line in sys.stdin.buffer:
        method, *arguments = json.loads(line)
        try:
            response = {"Ok": getattr(lake, method)(*arguments)}
        except Exception as error:  # noqa: BLE001
            response = {"Err": f"{type(error).__name__}: {error}"}

        print(json.dumps(response), flush=True)


if __name__ == "__main__":
    main()
