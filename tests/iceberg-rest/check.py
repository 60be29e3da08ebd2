"""Copies a changing database through faults, and then compares it in three engines.

The copy is not verified in the background, so that no repair can hide a wrong row.
"""

import collections
import contextlib
import itertools
import shutil
import signal
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from gateway import CLIENT_ID, CLIENT_SECRET, LIFETIME_SECONDS, OWN_KEY, REGION, SECRET, TIMEOUT_SECONDS, Trap, error

from cluster import WAIT_SECONDS, Cluster, wait_for

KILLS = 20
SOURCE, SINK = "shop-source", "shop-sink"
TABLES = ["accounts", "history", "visits", "order lines"]
BUSY_TABLES = TABLES[:3]

SCHEMA = """
    CREATE TABLE accounts (id uuid PRIMARY KEY, n int, balance numeric(12, 2), changed timestamp, note text);
    INSERT INTO accounts SELECT md5(i::text)::uuid, 0, i, now(), repeat(md5(i::text), 3) FROM generate_series(0, 999) i;

    CREATE TABLE history (n int);
    ALTER TABLE history REPLICA IDENTITY FULL;
    INSERT INTO history VALUES (0);

    CREATE TABLE visits (n int, page text);
    ALTER TABLE visits REPLICA IDENTITY FULL;
    INSERT INTO visits SELECT 0, nullif(i % 5, 0) FROM generate_series(1, 200) i;

    CREATE TABLE "order lines" (n int PRIMARY KEY, day date);
    INSERT INTO "order lines" SELECT i, date '2020-01-01' + i FROM generate_series(1, 100) i"""

TRANSACTION = """
    UPDATE accounts SET balance = balance + 0.01, changed = now() WHERE id = md5(({n} * 37 % 1000)::text)::uuid;
    DELETE FROM accounts WHERE id = md5(({n} * 101 % 3000)::text)::uuid;
    INSERT INTO accounts VALUES (md5(({n} + 1000)::text)::uuid, {n}, 0, now(), NULL);

    INSERT INTO history VALUES ({n});

    DELETE FROM visits WHERE ctid = (SELECT ctid FROM visits OFFSET {n} * 7 % 200 LIMIT 1);
    UPDATE visits SET page = 'moved' WHERE ctid = (SELECT ctid FROM visits OFFSET {n} * 13 % 190 LIMIT 1);
    INSERT INTO visits VALUES ({n}, NULL), ({n}, NULL)"""


def replicate(cluster, name, catalog_settings, *options, interval_ms=2000, secret=None, exit_code=0):
    settings = {
        "iceberg.control.commit.interval-ms": interval_ms,
        "iceberg.catalog.rest.client.socket-timeout-ms": TIMEOUT_SECONDS * 1000,
        "iceberg.tables.auto-create-props.history.expire.max-snapshot-age-ms": 60_000,
        **{f"iceberg.catalog.{setting}": value for setting, value in catalog_settings.items()},
    }
    options += tuple(f"--sink-setting={setting}={value}" for setting, value in settings.items())

    user = f"{CLIENT_ID}@" if secret else ""
    target = f"iceberg:http://{user}127.0.0.1:{cluster.gateway.server_port}?warehouse=lake"
    return cluster.command(
        "replicate", cluster.source_url, target, "--name", name, "--yes", *options, password=secret, exit_code=exit_code
    )


@contextlib.contextmanager
def changing_source(cluster):
    stop = threading.Event()

    def write():
        for number in itertools.takewhile(lambda _: not stop.wait(0.25), itertools.count(1)):
            cluster.source.execute(TRANSACTION.format(n=number))

    with ThreadPoolExecutor() as executor:
        writer = executor.submit(write)
        try:
            yield
        finally:
            stop.set()
            writer.result()


@contextlib.contextmanager
def held_commit(cluster, trap):
    cluster.gateway.trap = trap
    assert trap.caught.wait(WAIT_SECONDS), f"{trap.table} has no commits"
    yield

    cluster.gateway.trap = None
    trap.released.set()
    wait_for("the result of the held commit", lambda: trap.statuses)


def await_progress(cluster, tables=BUSY_TABLES):
    """Waits for the latest transaction, and checks that none was lost or repeated."""
    (latest,) = cluster.source.execute("SELECT max(n) FROM history").fetchone()
    read = cluster.engines.read_with_pyiceberg

    for table in tables:
        wait_for(f"transaction {latest} in {table}", lambda table=table: read(f"public.{table}", f"n >= {latest}"))

    numbers = sorted(number for (number,) in read("public.history"))
    assert numbers == list(range(len(numbers))), f"history has gaps or duplicates: {numbers}"


def await_recovery(cluster):
    await_progress(cluster)
    wait_for("a healthy copy", lambda: all(cluster.health(name)[0] == "healthy" for name in (SOURCE, SINK)))


def await_problem(cluster, cause):
    def is_reported():
        health, explanation = cluster.health(SINK)
        return health in ("stalled", "at_risk") and cause in explanation and f"{health}: {explanation:.400}"

    print("   ", wait_for(f"'{cause}' in the health", is_reported))


def lost_responses(cluster):
    # A proxy that repeats a successful commit gets a conflict.
    responses = [None, error(504, "CommitStateUnknownException"), error(409, "CommitFailedException"), (200, {}, b"{")]
    cluster.gateway.false_responses = responses * 3

    wait_for("enough commits", lambda: not cluster.gateway.false_responses)


def kills(cluster):
    for number in range(KILLS):
        victim = cluster.owner(SOURCE if number % 4 == 3 else SINK)
        table = BUSY_TABLES[number % 3]

        # Half of the kills hit a commit, which may reach the catalog while the next task starts.
        trap = Trap(table, is_after=number % 4 == 1)
        with held_commit(cluster, trap) if number % 4 < 2 else contextlib.nullcontext():
            victim.kill()
            victim.start()

        await_progress(cluster, [table])


def freezes(cluster):
    for trap, status in [(Trap("history"), 409), (Trap("visits", is_after=True), 200)]:
        await_recovery(cluster)
        victim = cluster.owner(SINK)

        with held_commit(cluster, trap):
            victim.process.child.send_signal(signal.SIGSTOP)
            await_progress(cluster)

        assert trap.statuses == [status], trap
        victim.process.child.send_signal(signal.SIGCONT)
        victim.await_ready()


def expired_credentials(cluster):
    gateway, store = cluster.gateway, cluster.store_gateway

    @contextlib.contextmanager
    def increasing(server, name):
        before = server.counts[name]
        yield
        wait_for(name, lambda: server.counts[name] > before)

    with increasing(gateway, "rejected logins"):
        gateway.tokens.clear()

    # A slow commit outlasts its keys.
    with increasing(gateway, "renewed keys"):
        store.lifetime_seconds, store.delay_seconds = 4, 1
    store.lifetime_seconds, store.delay_seconds = LIFETIME_SECONDS, 0

    for method in ("PUT", "GET"):
        with increasing(store, "ExpiredToken"):
            store.revokes_at = method
        await_progress(cluster)


def denying_catalog(cluster):
    cluster.gateway.is_denying = True
    await_problem(cluster, "status 403")
    cluster.gateway.is_denying = False


def slow_catalog(cluster):
    cluster.gateway.delay_seconds = TIMEOUT_SECONDS + 2
    await_problem(cluster, "timed out")
    cluster.gateway.delay_seconds = 0


def stopped_catalog(cluster):
    cluster.catalog.kill()
    await_problem(cluster, "cannot reach the catalog")

    # A task must also survive starting during the outage.
    victim = cluster.owner(SINK)
    victim.kill()
    victim.start()

    await_problem(cluster, "cannot reach the catalog")
    cluster.catalog.start()


def compaction(cluster):
    spark = cluster.engines.spark

    for table in ("accounts", "visits"):
        arguments = f"table => 'public.{table}', options => map('rewrite-all', 'true')"
        trap = Trap(table, is_once=False)

        # The held commit refers to the files that Spark replaces.
        with held_commit(cluster, trap):
            spark.sql(f"CALL lake.system.rewrite_position_delete_files({arguments})")
            result = spark.sql(f"CALL lake.system.rewrite_data_files({arguments})").first()
            spark.sql(f"CALL lake.system.rewrite_manifests('public.{table}')")

        assert result.rewritten_data_files_count > 0, result
        wait_for("the rejection of the held commit", lambda trap=trap: 409 in trap.statuses)


def assert_equal(cluster, namespace, table):
    engines = cluster.engines

    def count(rows):
        return collections.Counter(tuple(map(str, row)) for row in rows)

    for condition in ("true", "n >= 50"):
        expected = count(cluster.source.execute(f'SELECT * FROM "{table}" WHERE {condition}'))

        for read in (engines.read_with_pyiceberg, engines.read_with_duckdb, engines.read_with_spark):
            actual = count(read(f"{namespace}.{table}", condition))
            assert actual == expected, (
                f"{read.__name__}: {table} lacks {expected - actual!s:.500} and has {actual - expected!s:.500}"
            )


def check_signed_copy(cluster):
    """A copy with SigV4 and its own keys follows schema changes, renames a table, and purges a dropped one."""
    settings = {
        "rest.auth.type": "sigv4",
        "rest.signing-name": "s3tables",
        "rest.signing-region": REGION,
        "s3.access-key-id": OWN_KEY.access_key,
        "s3.secret-access-key": OWN_KEY.secret_key,
    }
    cluster.source.execute("""CREATE SCHEMA signed; SET search_path = signed;
        CREATE TABLE items (n int PRIMARY KEY, obsolete text); INSERT INTO items SELECT generate_series(1, 100)""")
    replicate(cluster, "signed", settings, "--tables=signed.*")

    cluster.source.execute("ALTER TABLE items DROP obsolete, ALTER n TYPE bigint, ADD price int DEFAULT 7")
    cluster.source.execute("INSERT INTO items VALUES (101, 8)")
    wait_for("the new column", lambda: (101, 8) in cluster.engines.read_with_pyiceberg("signed.items"))
    assert_equal(cluster, "signed", "items")

    uuid = cluster.engines.catalog.load_table("signed.items").metadata.table_uuid
    cluster.source.execute("ALTER TABLE items RENAME TO goods")
    wait_for("the new name", lambda: cluster.engines.catalog.list_tables("signed") == [("signed", "goods")])
    wait_for("the rows", lambda: len(cluster.engines.read_with_pyiceberg("signed.goods")) == 101)
    assert cluster.engines.catalog.load_table("signed.goods").metadata.table_uuid == uuid
    assert_equal(cluster, "signed", "goods")

    cluster.source.execute("DROP TABLE goods")
    wait_for("the purge", lambda: not any(".parquet" in key for key in cluster.store.keys("lake", "signed/items/")))


def check_large_file(cluster):
    cluster.source.execute("""CREATE SCHEMA large; CREATE TABLE large.documents (n int PRIMARY KEY, body text);
        INSERT INTO large.documents
            SELECT i / 10000, string_agg(md5(i::text), '') FROM generate_series(1, 700000) i GROUP BY 1""")

    # Frequent commits would divide the rows among small files.
    replicate(cluster, "large", {}, "--tables=large.*", interval_ms=3_600_000, secret=CLIENT_SECRET)

    expected = cluster.source.execute("TABLE large.documents ORDER BY n").fetchall()
    assert sorted(cluster.engines.read_with_pyiceberg("large.documents")) == expected
    assert cluster.store_gateway.counts["uploads in parts"] > 0
    assert not [key for key in cluster.store.keys("lake", "large/") if ".upload" in key]


STEPS = [
    lost_responses,
    freezes,
    expired_credentials,
    denying_catalog,
    slow_catalog,
    stopped_catalog,
    compaction,
    kills,
]


def check(cluster, steps):
    cluster.source.execute(SCHEMA)

    output = replicate(cluster, "shop", {}, secret=f"{SECRET}-wrong", exit_code=3)
    assert "invalid_client" in output, output
    replicate(cluster, "shop", {}, "--tables=public.*", secret=CLIENT_SECRET)

    with changing_source(cluster):
        for step in steps:
            started = time.monotonic()
            step(cluster)
            await_recovery(cluster)
            print(f"{step.__name__}: {time.monotonic() - started:.0f} s")

    await_recovery(cluster)
    cluster.command("verify", "shop")
    for table in TABLES:
        assert_equal(cluster, "public", table)

    check_signed_copy(cluster)
    check_large_file(cluster)

    counts = cluster.gateway.counts + cluster.store_gateway.counts
    assert not counts.keys() & {"AccessDenied", "SignatureDoesNotMatch", "commits with 400"}, counts
    for worker, text in itertools.product(cluster.workers, (SECRET, "panicked")):
        assert text not in worker.log.read_text(), f"{worker.log} contains '{text}'"

    print("PyIceberg, DuckDB and Spark agree with the source:", dict(counts))


def main(binary, *step_names):
    known_steps = {step.__name__: step for step in STEPS}
    steps = [known_steps[name] for name in step_names] or STEPS

    directory = Path(tempfile.mkdtemp(prefix="iceberg-rest-"))
    print(f"The logs are in {directory}, which remains after a failure.")

    with contextlib.ExitStack() as stack:
        cluster = Cluster(stack, binary, directory)
        try:
            check(cluster, steps)
        except TimeoutError:
            print("The sink's health:", cluster.workers[0].get(f"/connectors/{SINK}/health"))
            raise

    shutil.rmtree(directory)


if __name__ == "__main__":
    main(*sys.argv[1:])
