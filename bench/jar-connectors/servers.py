"""Starts and stops the servers of the benchmark, all on the loopback address."""

import contextlib
import getpass
import itertools
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

HOST = "127.0.0.1"
TIMEOUT_SECONDS = 300
# Below the range that Linux uses for outgoing connections.
PORTS = itertools.count(21_000 + os.getpid() % 100 * 20)

Command = Sequence[str | Path]


def free_port() -> int:
    while True:
        port = next(PORTS)
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind((HOST, port))
            return port


def wait_until(description: str, condition: Callable[[], bool], interval: float = 0.2) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out after {TIMEOUT_SECONDS} s waiting for {description}")
        time.sleep(interval)


def run(command: Command) -> str:
    done = subprocess.run(command, input="", capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS)
    if done.returncode != 0:
        raise RuntimeError(f"{command[0]} exited with code {done.returncode}: {done.stderr}")
    return done.stdout


def write_properties(path: Path, settings: Mapping[str, object]) -> Path:
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return path


@contextlib.contextmanager
def server(command: Command, log: Path, port: int) -> Iterator[None]:
    """Runs a server for the duration of the block. Enters it once the server accepts connections."""
    with log.open("wb") as output:
        child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, cwd=log.parent)

    def is_listening() -> bool:
        if child.poll() is not None:
            raise RuntimeError(f"{command[0]} exited with code {child.returncode}; see {log}")
        with contextlib.suppress(OSError), socket.create_connection((HOST, port), 5):
            return True
        return False

    try:
        wait_until(f"the server that writes {log}", is_listening)
        yield
    finally:
        child.kill()
        child.wait()


@contextlib.contextmanager
def broker(work: Path, libs: Path) -> Iterator[str]:
    """Yields the address of a broker that is its own controller."""
    port, controller = free_port(), f"{HOST}:{free_port()}"
    listeners = f"PLAINTEXT://{HOST}:{port},CONTROLLER://{controller}"
    settings = {
        "process.roles": "broker,controller",
        "node.id": 1,
        "controller.quorum.bootstrap.servers": controller,
        "listeners": listeners,
        "advertised.listeners": listeners,
        "controller.listener.names": "CONTROLLER",
        "log.dirs": work / "broker",
        "offsets.topic.replication.factor": 1,
        "offsets.topic.num.partitions": 1,
        "transaction.state.log.replication.factor": 1,
        "transaction.state.log.min.isr": 1,
        "transaction.state.log.num.partitions": 1,
        "group.initial.rebalance.delay.ms": 0,
        "broker.session.timeout.ms": 120_000,
    }
    properties = write_properties(work / "broker.properties", settings)
    java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
    java += ["-cp", f"{libs}/*"]
    run([*java, "kafka.tools.StorageTool", "format", "--standalone", "-t", "A" * 21 + "Q", "-c", properties])
    with server([*java, "kafka.Kafka", properties], work / "broker.log", port):
        yield f"{HOST}:{port}"


class Database:
    """One session of MariaDB's client. Only one thread may use it at a time."""

    def __init__(self, port: int, client: subprocess.Popen[str]) -> None:
        self.port = port
        self.client = client

    def sql(self, statements: str) -> list[list[str]]:
        print(f"{statements} SELECT 'end';", file=self.client.stdin, flush=True)

        rows: list[list[str]] = []
        for line in self.client.stdout or ():
            if line == "end\n":
                return rows
            rows.append(line.split())
        raise RuntimeError("the MariaDB client has exited")


@contextlib.contextmanager
def mariadb(work: Path) -> Iterator[Database]:
    port = free_port()
    unix_socket = f"--socket={work}/db.sock"
    common = ["--no-defaults", f"--datadir={work}/db", f"--user={getpass.getuser()}", "--innodb-log-file-size=8M"]
    run(["mariadb-install-db", *common, "--auth-root-authentication-method=normal", "--skip-test-db"])

    settings = [f"--bind-address={HOST}", f"--port={port}", "--skip-name-resolve", "--max-connections=1000"]
    settings += ["--server-id=1", "--log-bin=binlog", "--binlog-format=ROW", "--binlog-ignore-db=copy"]
    settings += ["--innodb-flush-log-at-trx-commit=0"]
    command = ["mariadb", "--no-defaults", unix_socket, "--user=root", "--skip-column-names", "--batch", "--unbuffered"]

    with server(["/usr/sbin/mariadbd", *common, unix_socket, *settings], work / "mariadb.log", port):
        wait_until("MariaDB's socket", (work / "db.sock").exists)
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
            yield Database(port, client)
