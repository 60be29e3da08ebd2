"""Runs MySQL, and writes the benchmark's rows."""

import contextlib
import getpass
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from common import START_SECONDS, Process, free_port, patience
from worker import BOUND, PHASE_SECONDS

BATCH = 1000
DOCUMENT_BYTES = 1024
# The large transaction updates each document this many times.
REVISIONS = 10

SETUP = f"""
CREATE USER bench@'127.0.0.1' IDENTIFIED BY 'bench';
GRANT ALL ON *.* TO bench@'127.0.0.1';
CREATE DATABASE shop;
CREATE TABLE shop.numbers (n int PRIMARY KEY);
INSERT INTO shop.numbers VALUES {", ".join(f"({n})" for n in range(BATCH))};
CREATE TABLE shop.orders (id bigint PRIMARY KEY, customer varchar(50), status varchar(10), quantity int,
    price decimal(10, 2), created datetime(3), note varchar(500));
CREATE TABLE shop.documents (id bigint PRIMARY KEY, revision int, body text);
"""
INSERT_ORDERS = """
INSERT INTO shop.orders SELECT {first} + n, concat('customer-', n), 'created', n % 20, n / 100, now(3),
    sha2({first} + n, 256) FROM shop.numbers WHERE n < {count};
"""


@dataclass
class Shop:
    port: int
    socket: Path

    def run(self, statements: str) -> str:
        client = ["mariadb", "--no-defaults", f"--socket={self.socket}", "--user=root", "--skip-column-names"]
        return subprocess.run(client, input=statements, text=True, check=True, stdout=subprocess.PIPE).stdout

    def fill_orders(self, rows: int) -> None:
        self.run("".join(INSERT_ORDERS.format(first=first, count=BATCH) for first in range(0, rows, BATCH)))

    def change_orders(self, changes: int) -> None:
        """Writes transactions of 400 inserts, 200 updates and 400 deletes, so that the table keeps its size."""
        oldest, end = map(int, self.run("SELECT min(id), max(id) + 1 FROM shop.orders").split())

        def transaction(shift: int) -> str:
            return f"""BEGIN; {INSERT_ORDERS.format(first=end + shift, count=400)}
                UPDATE shop.orders SET status = 'paid' WHERE id >= {end + shift + 200};
                DELETE FROM shop.orders WHERE id BETWEEN {oldest + shift} AND {oldest + shift + 399}; COMMIT;"""

        self.run("".join(transaction(number * 400) for number in range(changes // BATCH)))

    def fill_documents(self, rows: int) -> None:
        body = f"repeat(sha2(rand(), 256), {DOCUMENT_BYTES // 64})"
        insert = "INSERT INTO shop.documents SELECT {} + n, 0, {} FROM shop.numbers;"
        self.run("".join(insert.format(first, body) for first in range(0, rows, BATCH)))

    def revise_documents(self) -> int:
        """Writes one transaction, and returns its size in the log."""
        before = self.log_bytes()
        self.run("BEGIN;" + "UPDATE shop.documents SET revision = revision + 1;" * REVISIONS + "COMMIT;")
        return self.log_bytes() - before

    def log_bytes(self) -> int:
        return sum(int(line.split()[1]) for line in self.run("SHOW BINARY LOGS").splitlines())


@contextlib.contextmanager
def start(mysqld: str, directory: Path) -> Iterator[Shop]:
    shop = Shop(free_port(), directory / "socket")
    command = [mysqld, "--no-defaults", f"--datadir={directory}", f"--user={getpass.getuser()}"]
    subprocess.run([*command, "--initialize-insecure"], check=True, stdin=subprocess.DEVNULL, capture_output=True)

    command += [f"--socket={shop.socket}", "--bind-address=127.0.0.1", f"--port={shop.port}", "--mysqlx=OFF"]
    command += ["--binlog-row-metadata=FULL", "--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--sync-binlog=0"]
    command += ["--innodb-flush-log-at-trx-commit=0", "--innodb-buffer-pool-size=1G", "--default-time-zone=+00:00"]
    # A paused connector does not read from its connection.
    command += [f"--net-write-timeout={PHASE_SECONDS}", "--skip-name-resolve"]

    server = Process([*BOUND, *command], directory.with_suffix(".log"))
    try:
        for _ in patience(START_SECONDS, 0.1, "MySQL's start"):
            server.check_alive()
            if "ready for connections" in server.log.read_text():
                break

        shop.run(SETUP)
        yield shop
    finally:
        server.stop(seconds=0)
        shutil.rmtree(directory)
