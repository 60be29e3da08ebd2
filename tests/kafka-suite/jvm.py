"""Starts the JVMs in which Kafka's tests run, and tells them how to start a worker."""

import os
import signal
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

SOURCES = Path(__file__).resolve().parent
BUILD = SOURCES.parents[1] / "target/kafka-suite"

# These classes start no worker. They test mocks and the tests' own helpers.
EXCLUDED_CLASSES = "RestForwardingIntegrationTest|StartAndStop"
# The classes that this test loads are archived, which shortens the start of every later JVM.
TRAINING_TEST = "ErrorHandlingIntegrationTest.testErrantRecordReporter"

TEST_TIMEOUT_SECONDS = 420
# JUnit only interrupts a test. A JVM that finishes no test for this long is killed.
STUCK_SECONDS = TEST_TIMEOUT_SECONDS + 300

# The JVMs are short-lived, so a quick start matters more than peak speed.
QUICK_START = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
LOGGING = f"-Dlog4j2.configurationFile={SOURCES / 'log4j2.properties'}"

# The cached scan is valid only for the mode of discovery that the tests set.
SCAN_SETTINGS = {"plugin.discovery": "hybrid_fail"}


@dataclass
class Worker:
    """How to start a worker. The mode and the configuration files follow `command`."""

    command: list[str]
    settings: dict[str, str]
    has_timeouts: bool


def jars(*patterns: str) -> list[str]:
    return [str(path) for pattern in patterns for path in sorted(BUILD.glob(pattern))]


def plugin_jars() -> list[str]:
    """Returns the tests' connectors, after the classes that connect them to the tests' JVM."""
    return jars("worker-side.jar", "lib/connect-runtime-*-test.jar", "lib/junit-jupiter-api-*", "lib/opentest4j-*")


def archive_option(name: str, is_training: bool) -> str:
    option = "ArchiveClassesAtExit" if is_training else "SharedArchiveFile"
    return f"-XX:{option}={BUILD / name}.jsa"


def java_worker(is_training: bool = False) -> Worker:
    class_path = os.pathsep.join(plugin_jars() + jars("worker-lib/*"))
    options = [*QUICK_START, "-Xmx512m", "-Xlog:disable", LOGGING, archive_option("worker", is_training)]

    # The tests' default also scans every class by reflection, at each start.
    settings = {"plugin.discovery": "service_load"}
    return Worker(["java", *options, "-cp", class_path, "suite.JavaWorker"], settings, has_timeouts=True)


def connect_node_worker(binary: Path, cache: Path) -> Worker:
    settings = {
        "java.libs": str(BUILD / "worker-lib"),
        "java.cache.dir": str(cache),
        "java.options": " ".join(QUICK_START),
    }
    class_path = os.pathsep.join(plugin_jars())
    return Worker(["env", f"CLASSPATH={class_path}", str(binary)], settings, has_timeouts=False)


def cache_plugin_list(worker: Worker) -> None:
    """Lets connect-node scan the plugins once, while none of them blocks.

    During a test, one connector blocks when it is asked for its settings. Each worker would wait for it and then
    discard the scan.
    """
    settings = worker.settings | SCAN_SETTINGS
    with tempfile.NamedTemporaryFile("w", suffix=".properties") as file:
        file.writelines(f"{name}={value}\n" for name, value in settings.items())
        file.flush()
        subprocess.run([*worker.command, "plugins", file.name], stdout=subprocess.DEVNULL, check=True)


def runner_command(options: list[str], arguments: list[str], is_training: bool = False) -> list[str]:
    class_path = jars("test-side.jar", "lib/*")
    if not is_training:
        # A directory comes first, so that it hides the same files in the test JAR. The boot class path does that
        # without invalidating the archive.
        options = [*options, f"-Xbootclasspath/a:{BUILD / 'resources'}"]

    options = [*QUICK_START, "-Xmx1g", "-Xlog:disable", LOGGING, archive_option("tests", is_training), *options]
    return ["java", *options, "-cp", os.pathsep.join(class_path), "suite.TestRunner", *arguments]


def list_tests() -> list[str]:
    cache = BUILD / "tests.txt"
    if not cache.exists():
        cache.write_bytes(subprocess.check_output(runner_command([], ["list", EXCLUDED_CLASSES])))

    return cache.read_text().split()


def create_archives() -> None:
    if (BUILD / "tests.jsa").exists():
        return

    with tempfile.TemporaryDirectory() as results:
        run_tests(java_worker(is_training=True), [TRAINING_TEST], Path(results), is_training=True)


def run_tests(worker: Worker, tests: list[str], results: Path, is_training: bool = False) -> None:
    """Runs tests of one class in one JVM. A test has no result afterwards if that JVM crashed or hung."""
    options = [f"-Dsuite.worker.setting.{name}={value}" for name, value in worker.settings.items()]
    options.append("-Dsuite.worker.command=" + "\n".join(worker.command))
    options.append(f"-Dsuite.worker.timeouts={worker.has_timeouts}")
    options.append(f"-Djunit.jupiter.execution.timeout.default={TEST_TIMEOUT_SECONDS}s")

    class_name = tests[0].split(".")[0]
    with tempfile.TemporaryDirectory(prefix="kafka-suite-") as scratch, open(results / f"{class_name}.log", "w") as log:
        options.append(f"-Djava.io.tmpdir={scratch}")
        command = runner_command(options, ["run", str(results), *tests], is_training)
        process = subprocess.Popen(
            command, cwd=scratch, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )

        try:
            wait_while_tests_finish(process, [results / f"{test}.result" for test in tests])
        finally:
            kill_group(process)


def wait_while_tests_finish(process: subprocess.Popen[bytes], result_files: list[Path]) -> None:
    finished = 0
    deadline = time.monotonic() + STUCK_SECONDS

    while process.poll() is None and time.monotonic() < deadline:
        time.sleep(1)

        count = sum(file.exists() for file in result_files)
        if count > finished:
            finished = count
            deadline = time.monotonic() + STUCK_SECONDS


def kill_group(process: subprocess.Popen[bytes]) -> None:
    """Also ends the workers that a failed test has left running."""
    try:
        os.killpg(process.pid, signal.SIGKILL)
    except ProcessLookupError:
        pass

    process.wait()
