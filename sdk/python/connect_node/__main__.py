"""The entry point of a plugin's process: `python -m connect_node MODULE`, with the connection as standard input."""

import faulthandler
import gc
import io
import logging
import os
import signal
import sys

from ._link import Link
from ._server import Server

_LEVELS = ((logging.ERROR, "ERROR"), (logging.WARNING, "WARN"), (logging.INFO, "INFO"))

# Above the number of objects in a batch. With the default, a fifth of a source's time goes to scanning its buffer.
_GC_THRESHOLD = 20_000


class _Formatter(logging.Formatter):
    """Writes an entry as one line, from which the worker reads its level and logger."""

    def format(self, record: logging.LogRecord) -> str:
        level = next((name for lowest, name in _LEVELS if record.levelno >= lowest), "DEBUG")
        message = super().format(record).replace("\n", "\x02")
        return f"\x01{level}\x1f{record.name}\x1f{message}"


def main(module: str) -> None:
    """Serves the worker. Workers of later versions call this too, so its signature must not change."""
    link = Link.from_standard_input()

    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors="backslashreplace", line_buffering=True)

    handler = logging.StreamHandler()
    handler.setFormatter(_Formatter())
    logging.basicConfig(level=logging.INFO, handlers=[handler])

    # The worker sends SIGUSR1 to a program that hangs. The handler prints the stacks even without the GIL.
    faulthandler.enable()
    faulthandler.register(signal.SIGUSR1, chain=True)
    # A service manager may signal every process of the worker, which still has to stop its tasks in order.
    signal.signal(signal.SIGTERM, lambda *_: None)
    os.register_at_fork(after_in_child=lambda: signal.signal(signal.SIGTERM, signal.SIG_DFL))

    gc.set_threshold(_GC_THRESHOLD)

    Server(module, link).run()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python -m connect_node MODULE")
    main(sys.argv[1])
