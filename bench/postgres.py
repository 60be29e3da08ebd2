"""A PostgreSQL of Debian's packages with logical decoding, and what connectors are told of it."""

import os
import pathlib
import resource
import shutil
import signal
import subprocess
import tempfile
import time

from common import START_SECONDS, Process, free_port, patience
from worker import BOUND

# Where Debian has the programs of each version.
PROGRAMS = pathlib.Path("/usr/lib/postgresql")
# The user of the system that Debian's package makes. The server refuses to run as root.
USER = "postgres"
JSON = "org.apache.kafka.connect.json.JsonConverter"


class Postgres:
    """It runs inside of a `with` block."""

    def __init__(self, fsync=False):
        self.fsync = "on" if fsync else "off"
        versions = sorted(PROGRAMS.glob("*/bin/initdb"), key=lambda program: float(program.parts[-3]))
        if not versions:
            raise RuntimeError("there is no PostgreSQL. On Debian: apt install postgresql")
        self.programs = versions[-1].parent
        self.port = free_port()
        self.process = None

    def __enter__(self):
        # The build may lie where the user of the server may not go.
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="bench-postgres-"))
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        if self.process is not None:
            # At once, whoever is connected: nobody needs the data any more.
            self.process.child.send_signal(signal.SIGQUIT)
            self.process.stop()
        shutil.rmtree(self.folder)

    def start(self):
        identity = []
        if os.geteuid() == 0:
            shutil.chown(self.folder, USER, USER)
            identity = ["--reuid", USER, "--regid", USER, "--clear-groups"]
        own = ["env", "-C", self.folder, "setpriv", *identity, "--pdeathsig", "QUIT"]
        data = self.folder / "data"
        subprocess.run([*own, self.programs / "initdb", "-A", "trust", "-U", USER, "-E", "UTF8", "--locale=C.UTF-8",
                        "-N", "-D", data], check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        settings = ["wal_level=logical", f"fsync={self.fsync}", "max_replication_slots=50", "max_wal_senders=50"]
        self.process = Process([*own, self.programs / "postgres", "-D", data, "-k", self.folder, "-h", "127.0.0.1",
                                "-p", str(self.port), *(part for setting in settings for part in ("-c", setting))],
                               self.folder / "log")
        self.await_answer()

    def await_answer(self):
        for _ in patience(START_SECONDS, 0.05, "an answer of PostgreSQL"):
            self.process.check_alive()
            if self.psql("SELECT 1").returncode == 0:
                return

    def client(self, program, *arguments):
        """The command of a client that logs in."""
        login = ["-h", "127.0.0.1", "-p", str(self.port), "-U", USER, "-d", "postgres"]
        return [*BOUND, self.programs / program, *login, *arguments]

    def statement(self, sql):
        return self.client("psql", "-v", "ON_ERROR_STOP=1", "-qAtX", "-c", sql)

    def psql(self, sql):
        return subprocess.run(self.statement(sql), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, text=True)

    def run(self, sql):
        """What the statement has said."""
        done = self.psql(sql)
        if done.returncode:
            raise RuntimeError(f"{sql}: {done.stdout}")
        return done.stdout.strip()

    def holds(self, condition, seconds=0.01):
        """Returns a function that says whether the condition has held yet. The server checks it at this interval."""
        loop = f"WHILE ({condition}) IS NOT TRUE LOOP PERFORM pg_sleep({seconds}); END LOOP"
        child = subprocess.Popen(self.statement(f"DO $$ BEGIN {loop}; END $$"), stdin=subprocess.DEVNULL)

        def is_there():
            if child.poll():
                raise RuntimeError(f"the server could not look for {condition}")
            return child.returncode == 0

        return is_there

    @staticmethod
    def cost(command, **files):
        """Seconds, and CPU seconds, of a client alone."""
        def cpu():
            children = resource.getrusage(resource.RUSAGE_CHILDREN)
            return children.ru_utime + children.ru_stime

        begin, before = time.monotonic(), cpu()
        subprocess.run(command, check=True, **{"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, **files})
        return time.monotonic() - begin, cpu() - before

    def create_table(self, table):
        """For connectors that come. The slots of those that were there would keep their part of the log."""
        self.run("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active")
        self.run(f"CREATE TABLE {table} (id bigserial PRIMARY KEY, note text)")

    def drop_slot(self, slot):
        """The server notices the end of a connection a little later than its client."""
        for _ in patience(START_SECONDS, 0.1, f"the end of slot {slot}"):
            if self.psql(f"SELECT pg_drop_replication_slot('{slot}')").returncode == 0:
                return

    def insert(self, table, note):
        self.run(f"INSERT INTO {table} (note) VALUES ('{note}')")

    def login(self):
        """As settings of Debezium."""
        return {
            "database.hostname": "127.0.0.1",
            "database.port": self.port,
            "database.user": USER,
            "database.password": "any",
            "database.dbname": "postgres",
        }

    def debezium(self, table, prefix):
        """A connector that sends the rows of a table to PREFIX.public.TABLE."""
        return {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            # connect-node has a connector of this class itself. With a setting that begins so it takes that of the jar.
            "java.options": "-XX:+UseSerialGC",
            **self.login(),
            "plugin.name": "pgoutput",
            "slot.name": prefix,
            # The server notices the end of a connection a little later than the worker.
            "slot.max.retries": 100,
            "slot.retry.delay.ms": 200,
            "publication.name": prefix,
            "publication.autocreate.mode": "filtered",
            "table.include.list": f"public.{table}",
            "topic.prefix": prefix,
            "poll.interval.ms": 50,
            "key.converter": JSON,
            "key.converter.schemas.enable": "false",
            "value.converter": JSON,
            "value.converter.schemas.enable": "false",
            "transforms": "unwrap",
            "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState",
        }
