"""Tests how tasks and connectors handle failures, by sending them the worker's requests."""

from __future__ import annotations

import functools
import json
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import connect_node
from connect_node import Checkpoint, Record, RetriableError, Sink, Source, Transformation, testing, transformation
from connect_node._batches import decode_records, encode_records, to_row
from connect_node._connectors import SourceConnector
from connect_node._errors import PluginError, to_report
from connect_node._link import Link
from connect_node._server import Server
from connect_node._source_task import SourceTask
from connect_node._tasks import SinkTask, TransformationTask
from connect_node._values import Decoder

TIMEOUT = 30
# A lone surrogate cannot be encoded as UTF-8.
BAD_TEXT = "\ud83d"


class FakeLink:
    def __init__(self, stored=None):
        self.decoder = Decoder()
        self.stored = stored or {}
        self.reached = []
        self.conditions = []

    def send(self, message, body=b""):
        if message["type"] == "health":
            self.conditions = [(it["severity"], it["message"]) for it in message["conditions"].values()]
        elif message["type"] == "reached":
            self.reached.append(Decoder().open(body).value())

    def read_offsets(self, partitions):
        return [dict(self.stored) for _ in partitions]


def plugin(base, **members):
    return type("Test", (base,), members)


def values(body):
    return [record.value for record in decode_records(Decoder().open(body))] if body else []


def wait_until(condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.001)


async def coroutine(self, argument=None):
    pass


async def async_generator(self, argument=None):
    yield


def generator(self, argument=None):
    yield


def plain(self, argument=None):
    pass


class MethodsTest(unittest.TestCase):
    def test_async_methods_are_rejected(self):
        sink_methods = ["open", "write", "flush", "close", "test_connection"]
        source_methods = ["open", "read", "partitions", "committed", "check_offset"]

        for function in [coroutine, async_generator]:
            for name in sink_methods:
                with self.subTest(name), self.assertRaisesRegex(TypeError, f"Test.{name} must not be async"):
                    testing.write(plugin(Sink, **{"write": plain, name: function}), None, [Record("a")])

            for name in source_methods:
                with self.subTest(name), self.assertRaisesRegex(TypeError, f"Test.{name} must not be async"):
                    testing.read(plugin(Source, **{"read": generator, name: function}))

    def test_async_transformation_function_is_rejected(self):
        @transformation
        async def enrich(record):
            return record

        with self.assertRaisesRegex(TypeError, "enrich.apply must not be async"):
            testing.transform(enrich, None, [Record("a")])

    def test_decorator_does_not_hide_an_async_method(self):
        @functools.wraps(plain)
        async def async_wrapper(self, records):
            plain(self, records)

        @functools.wraps(coroutine)
        def plain_wrapper(self, records):
            return coroutine(self, records)

        for write in [async_wrapper, plain_wrapper]:
            with self.assertRaisesRegex(TypeError, "must not be async"):
                testing.write(plugin(Sink, write=write), None, [Record("a")])

    def test_only_read_and_partitions_may_yield(self):
        for name in ["write", "flush"]:
            with self.assertRaisesRegex(TypeError, f"Test.{name} must not yield"):
                testing.write(plugin(Sink, **{"write": plain, name: generator}), None, [Record("a")])

        class Tables(Source):
            def partitions(self):
                yield {"table": "a"}

            def read(self, offset):
                yield Record(self.partition["table"])

        self.assertEqual([record.value for record in testing.read(Tables)], ["a"])

    def test_async_method_is_found_when_the_program_is_loaded(self):
        server = Server("shop", FakeLink())
        with patch.dict(sys.modules, shop=SimpleNamespace(__name__="shop", Orders=plugin(Sink, write=coroutine))):
            server.on_hello({}, b"")

        with self.assertRaisesRegex(TypeError, "must not be async"):
            server.on_describe({}, b"")


class ReportTest(unittest.TestCase):
    def test_trace_starts_with_the_cause(self):
        try:
            raise ValueError("cannot load the order") from ConnectionError("no route\nto the host")
        except ValueError as error:
            report = to_report(error)

        self.assertEqual(report["message"], "ValueError: cannot load the order")
        self.assertEqual(report["trace"].splitlines()[0], "ConnectionError: no route")
        self.assertIn("in test_trace_starts_with_the_cause", report["trace"])

    def test_plugin_names_its_remedy(self):
        for remedy, kind, is_external in [
            ("wait", "fatal", True),
            ("edit_credentials", "config", False),
            ("skip_record", "data", False),
        ]:
            report = to_report(PluginError("no", remedy=remedy, setting="token"))
            fields = [report[name] for name in ("remedy", "setting", "kind", "external")]

            self.assertEqual(fields, [remedy, "token", kind, is_external])

        with self.assertRaisesRegex(ValueError, "must be one of wait"):
            PluginError("no", remedy="skip")

    def test_retriable_error_has_no_trace(self):
        self.assertIsNone(to_report(RetriableError("down"))["trace"])


class SourceTaskTest(unittest.TestCase):
    def start(self, read, partitions=({},), stored=None, **members):
        settings = {"topic": "t", "task.partitions": json.dumps(partitions)}
        request = {"defines_transactions": False, "plugin": {"settings": settings}}

        self.link = FakeLink(stored)
        self.task = SourceTask(plugin(Source, read=read, **members), None, request, self.link, TIMEOUT)
        self.addCleanup(self.task.on_stop, {}, b"")
        self.polled = []

    def start_idle(self, items, **options):
        """Starts a source, and waits until it has yielded the items."""
        has_yielded = threading.Event()

        def read(source, offset):
            yield from items
            has_yielded.set()
            source.wait(TIMEOUT)

        self.start(read, **options)
        self.assertTrue(has_yielded.wait(TIMEOUT))

    def poll_until(self, condition):
        def poll():
            self.polled += values(self.task.on_poll({}, b"")[1])
            return condition()

        wait_until(poll)

    def test_bad_record_fails_the_task_after_the_records_before_it(self):
        for value, offset in [(BAD_TEXT, 2), (Decimal("NaN"), 2), ("b", 2**63), ("b", float("inf"))]:
            records = [Record("a", offset={"n": 1}), Record(value, offset={"n": offset}), Record("c", offset={"n": 3})]
            self.start_idle([*records, Checkpoint({"n": 4})])

            with self.assertRaisesRegex(ValueError, f"the record for t at the offset {{'n': {offset}}}"):
                self.poll_until(lambda: False)
            self.assertEqual((self.polled, self.link.reached), (["a"], []))

    def test_drain_returns_nothing_after_a_bad_record(self):
        # Each batch has two records, so that the last one stays in the buffer.
        with patch("connect_node._source_task._BATCH_RECORDS", 2):
            self.start_idle([Record("a"), Record(BAD_TEXT), Record("c")])
            drained = [values(self.task.on_drain({}, b"")[1]) for _ in range(2)]

        self.assertEqual(drained, [["a"], []])

    def test_bad_metadata_is_named(self):
        for name, value in [("timestamp", 1.5), ("partition", -1), ("topic", 7)]:
            record = Record("a", **{name: value})

            with self.assertRaisesRegex(TypeError, f"a record's {name} must be"):
                testing.read(plugin(Source, read=lambda self, offset, record=record: [record]))

    def test_endless_read_ends_its_retries_without_a_record(self):
        for sign_of_life in ["caught_up", "None"]:
            while_retrying = []

            def read(source, offset, sign_of_life=sign_of_life, while_retrying=while_retrying):
                if not source.health._conditions:
                    raise RetriableError("down", delay=0)

                conditions = dict(source.health._conditions)
                if sign_of_life == "caught_up":
                    source.health.caught_up(1)
                else:
                    yield None
                while_retrying.extend(conditions.values())
                source.wait(TIMEOUT)

            with self.assertLogs("connect_node", "WARNING"):
                self.start(read)
                wait_until(while_retrying.__len__)

            self.assertEqual((while_retrying[0]["severity"], self.link.conditions), ("blocked", []))

    def test_checkpoint_is_sent_before_a_failure(self):
        def read(source, offset):
            yield from [Record("a"), Checkpoint({"page": 2})]
            raise KeyError("page 2")

        self.start(read)

        with self.assertRaisesRegex(KeyError, "page 2"):
            self.poll_until(lambda: False)
        self.assertEqual((self.polled, self.link.reached), (["a"], [[{}, {"page": 2}]]))

    def test_checkpoint_is_sent_while_another_partition_is_busy(self):
        def read(source, offset):
            while source.partition["busy"]:
                yield Record("busy")
            yield from [Record("idle"), Checkpoint({"page": 2})]
            source.wait(TIMEOUT)

        self.start(read, partitions=[{"busy": True}, {"busy": False}])

        # No poll may find the buffer empty.
        def refill():
            wait_until(lambda: self.task._buffer.rows)
            return self.link.reached

        refill()
        self.poll_until(refill)

        self.assertEqual(self.link.reached, [[{"busy": False}, {"page": 2}]])
        self.assertIn("idle", self.polled)

    def test_stored_offset_is_reported_once_after_a_restart(self):
        committed = []
        self.start_idle([], stored={"n": 7}, committed=lambda source, offset: committed.append(offset))

        for _ in range(2):
            self.task.on_commit({}, b"")

        self.assertEqual(committed, [{"n": 7}])

    def test_failure_of_committed_is_a_warning_until_it_succeeds(self):
        errors = [OSError("down")]

        def committed(source, offset):
            if errors:
                raise errors.pop()

        self.start_idle([], stored={"n": 7}, committed=committed)

        with self.assertRaises(OSError):
            self.task.on_commit({}, b"")
        self.assertRegex(repr(self.link.conditions), "'warning'.*OSError: down")

        self.task.on_commit({}, b"")
        self.assertEqual(self.link.conditions, [])

    def test_stop_waits_for_a_slow_close_and_logs_its_failure(self):
        is_closing = threading.Event()

        def close(source):
            is_closing.set()
            time.sleep(0.05)
            raise OSError("cannot log out")

        self.start_idle([], close=close)

        with patch("connect_node._source_task._STOP_SECONDS", 0), self.assertLogs("connect_node", "ERROR") as logs:
            self.task.on_drain({}, b"")
            self.assertTrue(is_closing.wait(TIMEOUT))
            self.task.on_stop({}, b"")

        self.assertIn("cannot log out", logs.output[0])

    def test_first_call_of_partitions_is_retried(self):
        link = FakeLink()

        def partitions(source):
            if not link.conditions:
                raise RetriableError("down", delay=0)
            return [{"severity": link.conditions[0][0]}]

        connector = SourceConnector(plugin(Source, partitions=partitions), None, {}, link)

        response, _ = connector.on_task_configs({"tasks_max": 1}, b"")
        self.assertEqual(response["configs"], [{"task.partitions": '[{"severity": "blocked"}]'}])
        self.assertEqual(link.conditions, [])


class SinkTaskTest(unittest.TestCase):
    def start(self, failures):
        """Starts a sink that buffers. Each method in `failures` raises its error once."""
        self.flushed = flushed = []

        class Buffering(Sink):
            def open(self):
                if "open" in failures:
                    raise failures.pop("open")
                self.buffer = []

            def write(self, records):
                self.buffer += [record.value for record in records]

            def flush(self):
                if "flush" in failures:
                    raise failures.pop("flush")
                flushed.extend(self.buffer)
                self.buffer = []

        self.task = SinkTask(Buffering, None, {}, FakeLink())

    def put(self, value):
        with patch("connect_node._tasks.decode_records", return_value=[Record(value)]):
            self.task.on_put({}, encode_records([]))

    def flush(self):
        self.task.on_pre_commit({"offsets": []}, b"")

    def test_records_are_not_multiplied_after_a_failed_flush(self):
        self.start({"flush": OSError("down")})
        self.put("a")
        with self.assertRaises(OSError):
            self.flush()

        self.put("a")
        self.flush()

        self.assertEqual(self.flushed, ["a"])

    def test_open_is_retried_at_the_next_put(self):
        self.start({"open": RetriableError("down")})
        self.flush()

        self.put("a")
        self.flush()

        self.assertEqual(self.flushed, ["a"])


class TransformationTaskTest(unittest.TestCase):
    def test_result_that_cannot_be_encoded_fails_only_its_record(self):
        results = {"drop": None, "bad": Record(BAD_TEXT), "good": Record("kept")}
        kind = plugin(Transformation, apply=lambda self, record: results[record.value])
        batch = encode_records([to_row(Record(value), "t", 0) for value in results])

        response, body = TransformationTask(kind, None, FakeLink()).on_transform({}, batch)

        [(index, report)] = response["failed"]
        self.assertEqual((response["dropped"], index, values(body)), ([0], 1, ["kept"]))
        self.assertIn("UnicodeEncodeError", report["message"])


class ProcessTest(unittest.TestCase):
    def test_sigterm_ends_a_forked_child_but_not_the_program(self):
        code = """if True:
            import os, signal
            child = os.fork()
            os.kill(os.getpid(), signal.SIGTERM)
            if not child:
                os._exit(0)
            assert os.WIFSIGNALED(os.waitpid(child, 0)[1])
        """
        ours, theirs = socket.socketpair()
        ours.settimeout(TIMEOUT)
        command = [sys.executable, "-B", "-m", "connect_node", "forks"]
        environment = {**os.environ, "PYTHONPATH": str(Path(connect_node.__file__).resolve().parents[1])}

        with tempfile.TemporaryDirectory() as directory, ours, theirs:
            Path(directory, "forks.py").write_text(code)

            with subprocess.Popen(command, stdin=theirs, cwd=directory, env=environment):
                link = Link(ours)
                try:
                    link.send({"type": "hello"})
                    response, _ = link.receive()
                finally:
                    ours.shutdown(socket.SHUT_RDWR)

        self.assertEqual(response, {"type": "hello", "protocol": 1})
