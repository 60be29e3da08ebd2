"""Tests how tasks and connectors handle failures, by sending them the worker's requests."""

import asyncio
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
from urllib.error import HTTPError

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
        self.requests = []
        self.waits = []
        self.conditions = []

    def send(self, message, body=b""):
        if message["type"] == "health":
            self.conditions = [(it["severity"], it["message"]) for it in message["conditions"].values()]
            self.waits += message["waiting_for"] or []
        elif message["type"] == "sink_requests":
            self.requests.append(message)
        elif message["type"] == "reached":
            self.reached.append(Decoder().open(body).value())

    def read_offsets(self, partitions):
        return [dict(self.stored) for _ in partitions]


def plugin(base, **members):
    return type("Test", (base,), members)


def values(body):
    return [record.value for record in decode_records(Decoder().open(body))] if body else []


def put(task, *texts):
    with patch("connect_node._tasks.decode_records", return_value=list(map(Record, texts))):
        task.on_put({}, encode_records([]))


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
    def test_async_sink_has_one_loop_that_runs_between_calls(self):
        loops = []
        has_ticked = threading.Event()

        def open_plainly(sink):
            loops.append(asyncio.get_running_loop())
            loops[0].call_later(0.01, has_ticked.set)

        async def note(sink, records=None):
            loops.append(asyncio.get_running_loop())

        task = SinkTask(plugin(Sink, open=open_plainly, write=note, flush=note, close=note), None, {}, FakeLink())
        self.assertTrue(has_ticked.wait(TIMEOUT))
        put(task, "a")
        task.on_pre_commit({"offsets": []}, b"")
        task.on_stop({}, b"")

        self.assertEqual(loops, [loops[0]] * 4)
        wait_until(loops[0].is_closed)

    def test_async_source_is_read_up_to_its_wait(self):
        class Tables(Source):
            async def partitions(self):
                yield {"table": "a"}

            async def read(self, offset):
                yield Record(self.partition["table"])
                yield Record("b")
                await self.wait(TIMEOUT)
                yield Record("c")

        self.assertEqual([record.value for record in testing.read(Tables)], ["a", "b"])
        self.assertEqual(len(testing.read(Tables, limit=1)), 1)

    def test_async_function_is_awaited_behind_a_decorator(self):
        async def enrich(record):
            return Record("b")

        @transformation
        @functools.wraps(enrich)
        def wrapper(record):
            return enrich(record)

        self.assertEqual(testing.transform(wrapper, None, [Record("a")])[0].value, "b")

    def test_plain_methods_can_run_their_own_loops(self):
        async def wait(source):
            source.wait(TIMEOUT)

        def read(source, offset):
            yield Record(asyncio.run(asyncio.sleep(0, "a")))
            asyncio.run(wait(source))
            yield Record("b")

        self.assertEqual([it.value for it in testing.read(plugin(Source, read=read, open=coroutine))], ["a"])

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

    def test_yielding_method_is_found_when_the_program_is_loaded(self):
        server = Server("shop", FakeLink())
        with patch.dict(sys.modules, shop=SimpleNamespace(__name__="shop", Orders=plugin(Sink, write=async_generator))):
            server.on_hello({}, b"")

        with self.assertRaisesRegex(TypeError, "must not yield"):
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

    def test_outages_are_told_from_bad_records(self):
        def error(name, *bases, **attributes):
            made = type(name, bases or (Exception,), {})()
            for attribute, value in attributes.items():
                setattr(made, attribute, value)
            return made

        cycle = error("Cycle")
        cycle.__cause__ = cycle
        outages = [
            error("Outer", __cause__=error("Inner", __context__=ConnectionRefusedError())),
            error("StatusError", response=SimpleNamespace(status_code=503)),
            error("BaseExceptionGroup", exceptions=[KeyError(), TimeoutError()]),
            error("OperationalError"),
            error("AdminShutdown", sqlstate="57P01"),
            error("IdleInTransactionSessionTimeout", sqlstate="25P03"),
            error("ClientError", response={"ResponseMetadata": {"HTTPStatusCode": 503}}),
            error("ClientError", status=400, response={"Error": {"Code": "ThrottlingException"}}),
            error("RpcError", code=lambda *_: SimpleNamespace(name="UNAVAILABLE")),
            HTTPError("/", 429, "", {}, None),
            FileNotFoundError(),
        ]
        bad_records = [
            error("Outer", __cause__=HTTPError("/", 404, "", {}, None)),
            error("HTTPError", OSError, response=SimpleNamespace(status_code=404), __context__=TimeoutError()),
            error("JSONDecodeError", OSError, ValueError),
            error("OperationalError", sqlstate="54000"),
            error("AfterCacheMiss", __context__=FileNotFoundError()),
            cycle,
        ]

        self.assertEqual([it for it in outages + bad_records if to_report(it)["external"]], outages)

    def test_worker_guesses_only_from_the_words_of_others(self):
        def fails(source, offset):
            raise TypeError("connection refused")

        async def fails_async(source, offset):
            yield fails(source, offset)

        def yields_text(source, offset):
            yield "a"

        for read, remedy in [(fails, None), (fails_async, None), (yields_text, "unknown"), (plain, "unknown")]:
            try:
                testing.read(plugin(Source, read=read))
                self.fail(read)
            except TypeError as error:
                self.assertEqual(to_report(error).get("remedy"), remedy)

    def test_retriable_error_has_no_trace(self):
        self.assertIsNone(to_report(RetriableError("down"))["trace"])


class SourceTaskTest(unittest.TestCase):
    def start(self, read, partitions=({},), stored=None, accepts_failed=False, **members):
        settings = {"topic": "t", "task.partitions": json.dumps(partitions)}
        request = {"defines_transactions": False, "accepts_failed": accepts_failed, "plugin": {"settings": settings}}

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
        for value, offset in [(BAD_TEXT, 2), ("b", 2**63), ("b", float("inf"))]:
            records = [Record("a", offset={"n": 1}), Record(value, offset={"n": offset}), Record("c", offset={"n": 3})]
            self.start_idle([*records, Checkpoint({"n": 4})])

            with self.assertRaisesRegex(ValueError, f"the record for t at the offset {{'n': {offset}}}"):
                self.poll_until(lambda: False)
            self.assertEqual((self.polled, self.link.reached), (["a"], []))

    def test_bad_records_are_marked_for_a_worker_that_accepts_them(self):
        self.start_idle(map(Record, ["a", BAD_TEXT, Decimal("NaN"), "d"]), accepts_failed=True)

        response, body = self.task.on_poll({}, b"")

        self.assertEqual(values(body), ["a", ascii(BAD_TEXT), "Decimal('NaN')", "d"])
        self.assertEqual([index for index, _ in response["failed"]], [1, 2])
        self.assertRegex(response["failed"][1][1]["message"], "not finite .*test_tasks.py, line")

    def test_offset_that_is_changed_but_not_yielded_is_a_warning(self):
        def read(source, offset):
            offset["next"] = 1
            yield Record("a")

        self.start(read)
        wait_until(lambda: self.link.conditions)

        self.assertRegex(repr(self.link.conditions), "'warning'.*yielded no offset")
        with self.assertWarnsRegex(UserWarning, "yielded no offset"):
            testing.read(plugin(Source, read=read))

    def test_quiet_subscriber_is_not_hung_and_is_closed(self):
        def read(source, offset):
            cancelled = threading.Event()
            with source.listening(cancelled.set):
                yield Record("a")
                cancelled.wait()
                yield Record("half a message")

        async def read_async(source, offset):
            with source.listening():
                yield Record("a")
                await asyncio.Event().wait()

        for function in [read, read_async]:
            calls = []

            def note(source, offset="closed", calls=calls):
                calls.append(offset)

            self.start(function, stored={"n": 1}, committed=note, close=note)
            self.poll_until(lambda: self.polled)
            self.link.waits.clear()

            for hours in range(3):
                with patch("connect_node._source_task.time") as clock:
                    clock.monotonic.return_value = time.monotonic() + 3600 * hours
                    self.task.on_poll({}, b"")
            self.task.on_commit({}, b"")
            with patch("connect_node._source_task._STOP_SECONDS", TIMEOUT):
                self.task.on_stop({}, b"")

            self.assertEqual((calls, self.link.waits), ([{"n": 1}, "closed"], []))
            self.assertEqual(values(self.task.on_poll({}, b"")[1]), [])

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
                if "write" in failures:
                    raise failures.pop("write")
                self.buffer += [record.value for record in records]

            def flush(self):
                if "flush" in failures:
                    raise failures.pop("flush")
                flushed.extend(self.buffer)
                self.buffer = []

        self.failures = failures
        self.link = FakeLink()
        self.task = SinkTask(Buffering, None, {}, self.link)

    def put(self, *texts):
        put(self.task, *texts)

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

    def fail_after(self, texts, error):
        self.start({})
        self.put(*texts)

        self.failures["write"] = error
        self.assertRaises(type(error), self.put, "next")

    def test_failed_write_makes_the_worker_deliver_earlier_records_again(self):
        self.fail_after(["a"], RetriableError("down", delay=0))
        self.assertTrue(self.link.requests[-1]["commit"])

        self.assertRaises(RetriableError, self.put, "next")
        self.assertRaises(RetriableError, self.flush)
        self.put("a", "next")
        self.flush()

        self.assertEqual(self.flushed, ["a", "next"])
        self.assertEqual(self.link.requests[-1], {"type": "sink_requests", "commit": True})

    def test_instance_that_keeps_its_buffer_gets_only_the_failed_batch_again(self):
        self.fail_after(["a"], RetriableError("busy", delay=0, keeps_buffer=True))
        self.assertFalse(self.link.requests[-1]["commit"])

        self.put("next")
        self.flush()

        self.assertEqual(self.flushed, ["a", "next"])

    def test_delay_outlasts_the_rewind(self):
        self.fail_after(["a"], RetriableError("down", delay=1000))
        self.assertRaises(RetriableError, self.flush)

        self.assertRaises(RetriableError, self.put, "a")
        self.assertGreater(self.link.requests[-1]["timeout_ms"], 900_000)

    def test_nothing_is_confirmed_after_a_bad_record(self):
        self.fail_after(["a", "b"], ValueError("bad"))
        self.task.on_publish_buffered({}, b"")

        self.assertRaises(ValueError, self.flush)

    def test_records_before_an_isolated_one_are_restored(self):
        self.fail_after(["a"], ValueError("bad"))

        with patch("connect_node._tasks.decode_records", return_value=[Record("a")]):
            self.task.on_publish_buffered({}, b"")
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
