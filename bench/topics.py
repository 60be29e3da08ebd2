"""Topics, and when records arrive there."""

import subprocess
import threading
import time

from common import EXAMPLES
from worker import BOUND, PHASE_SECONDS


def holds(broker, topic, count):
    """A question that is answered with yes once the topic, which must exist, has so many records. They are counted
    every 10 ms by a process of its own."""
    command = [*BOUND, EXAMPLES / "bench_floor", "await-end", broker.address, topic, str(count)]
    child = subprocess.Popen(command, stdin=subprocess.DEVNULL)

    def is_there():
        if child.poll():
            raise RuntimeError(f"the records of {topic} could not be counted")
        return child.returncode == 0

    return is_there


def delete(bench, topic):
    """The records of many rounds would fill the disk."""
    subprocess.run([bench.node, "topics", "--bootstrap-servers", bench.broker.address, "delete", topic], check=True,
                   stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)


class Reader:
    """A process whose lines are taken as they come. It reads inside of a `with` block."""

    def __init__(self, command: list):
        self.child = subprocess.Popen([*BOUND, *command], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
        self.thread = threading.Thread(target=self.follow, daemon=True)
        self.thread.start()

    def follow(self) -> None:
        for line in self.child.stdout:
            self.take(line)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.child.kill()
        self.child.wait()
        self.thread.join()


class Tail(Reader):
    """Makes a topic, reads it, and notes when each record came."""

    def __init__(self, bench, topic):
        self.lines = []
        command = [bench.node, "topics", "--bootstrap-servers", bench.broker.address]
        subprocess.run([*command, "produce", topic], input=b"ready\n", check=True, stderr=subprocess.DEVNULL)
        super().__init__([*command, "tail", topic, "--from-beginning"])

    def take(self, line: str) -> None:
        self.lines.append((time.monotonic(), line))

    def await_text(self, worker, text):
        """The time at which the first record with this text came."""
        def times():
            return [came for came, line in list(self.lines) if text in line]

        worker.wait(PHASE_SECONDS, f"a record with {text}", times)
        return times()[0]
