//! Tests how `promote` completes the schema of a copy.

use super::{Move, ORDERS, SCHEMA};
use crate::commands::verify::Database;
use crate::commands::{Finished, run};
use crate::support::copy_worker::copy_command;
use crate::support::node::until;
use crate::support::postgres::{Postgres, debian_postgres, dedicated_postgres_with, postgres};

const MIGRATION: &str = concat!(r"\i '", env!("CARGO_MANIFEST_DIR"), "/tests/it/commands/promote/migration.sql'");

/// Counts what could reject a row or prevent a change of a table.
const OBSTACLES: &str = "SELECT (SELECT count(*) FROM pg_constraint WHERE contype IN ('c', 'f', 'x') AND oid > 16384) \
    + (SELECT count(*) FROM pg_rewrite WHERE oid > 16384 AND ev_class::regclass::text !~ '^tools') \
    + (SELECT count(*) FROM pg_trigger) + (SELECT count(*) FROM pg_policy)";

impl Move<'_> {
    pub(super) async fn copy(&self, options: &[&str]) -> Finished {
        let [source, target] = self.urls();

        run(&self.url, &[&[copy_command(), &source, &target, "--name=shop", "--yes"], options].concat()).await
    }

    fn migrate(&self, statements: &str) {
        let script = format!("SET ROLE {};\n{statements}", self.user);

        self.source.server.run_script(&self.source.name, &script).unwrap();
    }

    async fn await_in_target(&self, query: &str, expected: &str) {
        let has_result = async || self.target.server.psql(&self.target.name, query).is_ok_and(|it| it == expected);

        until(query, has_result).await;
    }

    /// Ends the copy first, because that restores the source's replica identities. It compares with a restored dump,
    /// because any restore changes the text of some expressions.
    async fn assert_equal_schemas(&self) {
        self.end().await;

        let server = self.target.server;
        let restored = Database::create(server, "SELECT");
        server.run_script(&restored.name, &server.dump_schema(&self.source.url())).unwrap();

        // On version 18, the partitions of an older source get their parent's name for this constraint.
        let dump =
            |database: &Database| server.dump_schema(&database.url()).replace(" CONSTRAINT events_id_not_null", "");
        let [wanted, present] = [&restored, &self.target].map(dump);

        let only_in = |first: &str, second: &str| -> Vec<String> {
            first.lines().filter(|line| !second.lines().any(|other| other == *line)).map(str::to_owned).collect()
        };
        assert!(wanted == present, "{:#?} became {:#?}", only_in(&wanted, &present), only_in(&present, &wanted));
    }
}

async fn move_after_migration(source: &Postgres) {
    let shop = Move::between([source, postgres()], SCHEMA, &[]).await;
    shop.migrate("CREATE UNLOGGED TABLE drafts (id serial PRIMARY KEY)");

    shop.copy(&["--prepare-schema"]).await.expect(0, &[]);
    shop.promote("--rehearse").await.expect(0, &["Created in the target"]);
    assert_eq!(shop.target.run("SELECT to_regclass('open_orders')"), "open_orders");
    assert_eq!(shop.target.run(OBSTACLES), "0");

    shop.migrate(MIGRATION);
    shop.await_in_target("SELECT count(*) FROM items, log LEFT JOIN tags ON true", "1").await;
    shop.promote("--rehearse").await.expect(0, &[]);
    assert_eq!(shop.target.run(OBSTACLES), "0");

    shop.promote("--yes").await.expect(0, &[]);
    assert_eq!(shop.target.run("TABLE totals"), "3");
    shop.assert_equal_schemas().await;

    assert_eq!(shop.target.run("INSERT INTO items VALUES (DEFAULT, 10, 'l', 1); SELECT max(id) FROM items"), "15");
    assert_eq!(shop.target.run("SELECT to_regclass('__connect.__connect_copy_objects')"), "");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn schemas_are_equal_after_a_migration_during_the_copy() {
    move_after_migration(postgres()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn schemas_are_equal_after_a_move_from_an_older_version() {
    move_after_migration(&debian_postgres()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn rehearsal_ends_the_report_of_a_missing_generated_column() {
    // Version 18 would publish the column's values.
    let source = debian_postgres();
    let shop = Move::between([&source, postgres()], ORDERS, &[]).await;
    shop.copy(&[]).await.expect(0, &[]);

    shop.migrate(
        "CREATE FUNCTION half(int) RETURNS int IMMUTABLE RETURN $1 / 2; \
         ALTER TABLE orders ADD halved int GENERATED ALWAYS AS (half(id)) STORED",
    );
    let health = async || shop.worker.get("/connectors/shop-sink/health").await.body.json().clone();
    until("the column is reported", async || health().await.to_string().contains("lacks generated columns")).await;

    shop.promote("--rehearse").await.expect(0, &["halved"]);
    until("the sink is healthy", async || health().await["problem"].is_null()).await;
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn failed_promotion_leaves_no_obstacle_and_can_be_repeated() {
    let shop = Move::new(ORDERS, &[]).await;
    shop.migrate(
        "CREATE MATERIALIZED VIEW ratio AS SELECT 1 / (2 - count(*)) FROM orders; INSERT INTO orders VALUES (2); \
         ALTER TABLE orders ADD CONSTRAINT small CHECK (id < 5); CREATE TABLE offers (due timestamptz); \
         CREATE FUNCTION is_open() RETURNS bool RETURN true; ALTER TABLE offers ADD CONSTRAINT open CHECK (is_open()); \
         INSERT INTO offers VALUES (now()); CREATE OR REPLACE FUNCTION is_open() RETURNS bool RETURN false",
    );
    shop.copy(&[]).await.expect(0, &[]);

    shop.promote("--yes").await.expect(3, &["division by zero"]);
    assert_eq!(shop.target.run(OBSTACLES), "0");

    shop.migrate("ALTER TABLE orders DROP CONSTRAINT small; INSERT INTO orders VALUES (9)");
    shop.await_in_target("SELECT max(id) FROM orders", "9").await;

    shop.promote("--yes").await.expect(0, &["The constraint open on public.offers is NOT VALID"]);
    assert_eq!(shop.target.run("TABLE ratio"), "-1");
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn backfill_after_a_migration_is_not_taken_for_a_write() {
    let shop = Move::new(ORDERS, &[]).await;
    shop.copy(&[]).await.expect(0, &[]);

    shop.migrate("ALTER TABLE orders ADD code float8 DEFAULT random(); CREATE TABLE notes AS SELECT 1 AS id");
    shop.promote("--yes").await.expect(0, &[]);

    let query = "SELECT sum(code), count(*) FROM orders, notes";
    assert_eq!(shop.target.run(query), shop.source.run(query));
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn rehearsal_names_what_needs_a_superuser() {
    let shop = Move::new(ORDERS, &[]).await;
    let function = "CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'";
    shop.migrate(function);
    shop.source.run("CREATE EVENT TRIGGER audit ON sql_drop EXECUTE FUNCTION audit()");
    shop.copy(&[]).await.expect(0, &[]);

    let result = shop.promote("--rehearse").await.expect(3, &[]).json();
    let [finding] = &result["findings"].as_array().unwrap()[..] else { panic!("{result:#}") };
    shop.target.run(finding["statement"].as_str().unwrap());

    shop.promote("--yes").await.expect(0, &[]);
    shop.assert_equal_schemas().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn objects_of_the_user_stay_or_their_change_is_reported() {
    let shop = Move::new(&format!("{ORDERS}; CREATE VIEW items AS SELECT item, id FROM orders"), &[]).await;
    shop.target.run(&format!(
        "SET ROLE {}; CREATE TABLE orders (item text, id serial PRIMARY KEY); CREATE VIEW own AS SELECT 1; \
         CREATE VIEW items AS SELECT 7 AS old",
        shop.user
    ));
    shop.copy(&[]).await.expect(0, &[]);

    let announced = "changes or drops these objects of the target, to match the source: view public.items";
    shop.promote("--rehearse").await.expect(0, &[announced, "Changed the column order public.orders"]);
    assert_eq!(shop.target.run("TABLE items"), "7");

    shop.migrate("INSERT INTO orders (item) VALUES ('pen')");
    shop.target.run("ALTER TABLE orders ADD CONSTRAINT own CHECK (id > 0)");
    shop.promote("--yes").await.expect(3, &["only in the target", "DROP CONSTRAINT"]);
    shop.target.run("ALTER TABLE orders DROP CONSTRAINT own");

    shop.promote("--yes").await.expect(0, &["Changed the view public.items", "7 AS", "which stay: view public.own"]);
    assert_eq!(shop.target.run("SELECT * FROM orders ORDER BY id"), "1|\n2|pen");

    shop.target.run("DROP VIEW own");
    shop.assert_equal_schemas().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn tables_whose_keys_a_failed_promotion_has_changed_are_still_copied() {
    let schema = "CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE, n int); INSERT INTO deferred VALUES (1, 1); \
        CREATE TABLE indexed (id int NOT NULL UNIQUE, n int); INSERT INTO indexed VALUES (1, 1); \
        CREATE MATERIALIZED VIEW ratio AS SELECT 1 / (2 - sum(n)) FROM indexed; UPDATE indexed SET n = 2";
    let shop = Move::new(schema, &[]).await;
    shop.copy(&[]).await.expect(0, &[]);
    shop.promote("--yes").await.expect(3, &["division by zero"]);

    shop.migrate("UPDATE deferred SET n = 3; UPDATE indexed SET n = 4; INSERT INTO deferred VALUES (2, 5)");
    shop.await_in_target("SELECT n FROM deferred UNION ALL SELECT n FROM indexed ORDER BY n", "3\n4\n5").await;

    shop.promote("--yes").await.expect(0, &[]);
    shop.assert_equal_schemas().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn rehearsal_drops_its_outdated_index_that_obstructs_the_copy() {
    let shop = Move::new(&format!("{ORDERS}; CREATE INDEX numbers ON orders ((item::int))"), &[]).await;
    shop.copy(&[]).await.expect(0, &[]);
    shop.promote("--rehearse").await.expect(0, &["index public.numbers"]);

    shop.migrate("DROP INDEX numbers; INSERT INTO orders (item) VALUES ('pen')");
    let is_marked = async || run(&shop.url, &["describe", "shop-sink"]).await.shows(0, &["invalid input syntax"]);
    until("the target rejects the row", is_marked).await;

    shop.promote("--rehearse").await;
    assert_eq!(shop.target.run("SELECT to_regclass('numbers')"), "");
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn target_may_have_fewer_locks_than_sequences() {
    let server = dedicated_postgres_with(&["-c", "max_locks_per_transaction=10"]);
    let shop = Move::between([postgres(), &server], ORDERS, &[]).await;

    let create = "SELECT format('CREATE SEQUENCE s%s', n), format('SELECT setval(''s%s'', 7)', n) \
        FROM generate_series(1, 4500) n \\gexec";
    shop.migrate(create);
    shop.copy(&["--prepare-schema"]).await.expect(0, &[]);

    assert_eq!(shop.promote("--yes").await.expect(0, &[]).json()["sequences"], 4501);
    assert_eq!(shop.target.run("SELECT nextval('s1'), nextval('s999'), nextval('s4500')"), "8|8|8");
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn partitions_keep_their_trigger_modes_and_their_parts_of_an_incomplete_index() {
    let schema = "CREATE TABLE log (id int PRIMARY KEY, n int) PARTITION BY LIST (id); \
        CREATE TABLE one PARTITION OF log FOR VALUES IN (1); CREATE TABLE two PARTITION OF log DEFAULT; \
        CREATE INDEX whole ON ONLY log (n); CREATE INDEX part ON one (n); ALTER INDEX whole ATTACH PARTITION part; \
        CREATE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.n = 1; RETURN NEW; END'; \
        CREATE TRIGGER tally BEFORE INSERT ON log FOR EACH ROW EXECUTE FUNCTION tally(); \
        ALTER TABLE one DISABLE TRIGGER tally";
    let shop = Move::new(ORDERS, &[]).await;
    shop.migrate(schema);
    shop.copy(&[]).await.expect(0, &[]);
    shop.promote("--yes").await.expect(0, &[]);

    assert_eq!(shop.target.run("SELECT to_regclass('part'), to_regclass('whole')"), "part|");
    assert_eq!(shop.target.run("INSERT INTO log VALUES (1, 0), (2, 0); SELECT * FROM log ORDER BY id"), "1|0\n2|1");
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn other_owners_get_their_objects_and_see_no_more_rows_than_in_the_source() {
    let shop = Move::new(ORDERS, &[]).await;
    let Move { source, target, user, .. } = &shop;
    let analyst = format!("{user}_analyst");

    source.run(&format!("CREATE ROLE {analyst} ROLE {user}; REVOKE TEMPORARY ON DATABASE {} FROM PUBLIC", source.name));
    shop.migrate(&format!(
        "GRANT CREATE ON SCHEMA public TO {analyst}; GRANT SELECT ON orders TO {analyst}; \
         INSERT INTO orders VALUES (2); ALTER TABLE orders ENABLE ROW LEVEL SECURITY; \
         CREATE POLICY second ON orders TO {analyst} USING (id = 2); SET ROLE {analyst}; \
         CREATE MATERIALIZED VIEW seen AS SELECT id FROM orders; CREATE MATERIALIZED VIEW again AS TABLE seen"
    ));
    target.run(&format!("ALTER DEFAULT PRIVILEGES FOR ROLE {user} GRANT USAGE ON SEQUENCES TO PUBLIC"));
    shop.copy(&[]).await.expect(0, &[]);

    let database_note = "privileges: the source has `CONNECT for PUBLIC`";
    shop.promote("--yes").await.expect(0, &[database_note, "granted: USAGE on public.orders_id_seq for PUBLIC."]);

    assert_eq!(target.run("SELECT DISTINCT matviewowner FROM pg_matviews"), analyst);
    assert_eq!(target.run("TABLE seen UNION ALL TABLE again"), "2\n2");
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn view_that_cannot_be_refreshed_under_its_policy_has_no_rows() {
    let shop = Move::new(ORDERS, &[]).await;
    let Move { source, target, user, .. } = &shop;
    let analyst = format!("{user}_analyst");

    source.run(&format!("CREATE ROLE {analyst} ROLE {user}"));
    shop.migrate(&format!(
        "GRANT CREATE ON SCHEMA public TO {analyst}; GRANT SELECT ON orders TO {analyst}; \
         ALTER TABLE orders ENABLE ROW LEVEL SECURITY; SET ROLE {analyst}; \
         CREATE MATERIALIZED VIEW seen AS SELECT id FROM orders; SET ROLE {user}; REVOKE SELECT ON orders FROM {analyst}"
    ));
    shop.copy(&[]).await.expect(0, &[]);

    shop.promote("--yes").await.expect(0, &["REFRESH MATERIALIZED VIEW"]);

    assert_eq!(target.run("SELECT ispopulated FROM pg_matviews"), "f");
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn event_triggers_do_not_fire_for_a_user_who_may_skip_them() {
    let schema = "CREATE TABLE audit (id serial PRIMARY KEY); COMMENT ON TABLE audit IS 'log'; \
        CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql \
        AS 'BEGIN INSERT INTO public.audit DEFAULT VALUES; END'";
    let shop = Move::new(ORDERS, &[]).await;
    shop.migrate(schema);
    shop.copy(&[]).await.expect(0, &[]);

    let trigger = "CREATE EVENT TRIGGER audit ON ddl_command_end EXECUTE FUNCTION audit()";
    shop.source.run(trigger);
    shop.promote("--rehearse").await.expect(3, &["SET ON PARAMETER session_replication_role"]);

    shop.target.run(&format!("GRANT SET ON PARAMETER session_replication_role TO {}; {trigger}", shop.user));
    shop.promote("--yes").await.expect(0, &[]);

    assert_eq!(shop.target.run("TABLE audit"), shop.source.run("TABLE audit"));
    assert_eq!(shop.target.run("SELECT obj_description('audit'::regclass)"), "log");
    assert_eq!(shop.target.run("SELECT to_regclass('__connect.__connect_copy_objects')"), "");
    shop.end().await;
}

/// A check of `orders` waits in the target for as long as that database has a comment.
const PAUSING_CHECK: &str = "CREATE FUNCTION pause() RETURNS bool LANGUAGE plpgsql AS $$BEGIN \
        WHILE (SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = current_database()) > '' \
        LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN true; END$$; \
    ALTER TABLE orders ADD CHECK (pause())";

const PAUSED_SESSIONS: &str = "FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'";

impl Move<'_> {
    /// Runs `action` while the promotion waits in [`PAUSING_CHECK`].
    async fn promote_with(&self, action: impl FnOnce()) -> Finished {
        let comment = |text| self.target.run(&format!("COMMENT ON DATABASE {} IS {text}", self.target.name));
        comment("'paused'");

        let acting = async {
            self.await_in_target(&format!("SELECT count(*) {PAUSED_SESSIONS}"), "1").await;
            action();
            comment("NULL");
        };
        tokio::join!(self.promote("--yes"), acting).0
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn promotion_that_a_late_write_stops_leaves_the_privileges_of_the_sink() {
    let shop = Move::new(ORDERS, &[]).await;
    shop.migrate(PAUSING_CHECK);
    shop.copy(&[]).await.expect(0, &[]);
    shop.migrate(&format!("REVOKE DELETE ON orders FROM {}", shop.user));

    let finished = shop.promote_with(|| shop.migrate("INSERT INTO orders DEFAULT VALUES")).await;
    finished.expect(3, &["the source has changed"]);

    let may_delete = format!("SELECT has_table_privilege('{}', 'orders', 'DELETE')", shop.user);
    assert_eq!(shop.target.run(&may_delete), "t");
    assert_eq!(shop.target.run(OBSTACLES), "0");

    shop.promote("--yes").await.expect(0, &[]);
    assert_eq!(shop.target.run(&may_delete), "f");
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn error_of_a_rehearsal_names_its_database() {
    let shop = Move::new(ORDERS, &[]).await;
    shop.copy(&[]).await.expect(0, &[]);

    shop.source.run("CREATE SCHEMA hidden; CREATE UNLOGGED TABLE hidden.notes ()");
    shop.promote("--rehearse").await.expect(1, &["cannot read the source", "hidden"]);
    shop.source.run("DROP SCHEMA hidden CASCADE");

    shop.migrate(&format!(
        "CREATE FUNCTION quit(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$BEGIN \
         IF current_database() = '{}' THEN PERFORM pg_terminate_backend(pg_backend_pid()); END IF; RETURN true; END$$; \
         CREATE INDEX ON orders (quit(id))",
        shop.target.name
    ));
    shop.promote("--rehearse").await.expect(1, &["cannot use the target"]);
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn promotion_waits_for_the_sink_that_the_remains_of_an_earlier_one_have_stalled() {
    let foreign_key = "ALTER TABLE orders ADD CONSTRAINT own FOREIGN KEY (id) REFERENCES orders";
    let shop = Move::new(&format!("{ORDERS}; {foreign_key}"), &[]).await;
    shop.copy(&["--prepare-schema"]).await.expect(0, &[]);

    let record = r#"('constraint', '"own" on "public"."orders"', NULL, true)"#;
    shop.target.run(&format!("{foreign_key}; INSERT INTO __connect.__connect_copy_objects VALUES {record}"));
    run(&shop.url, &["restart", "shop-sink"]).await.expect(0, &[]);

    shop.migrate("INSERT INTO orders DEFAULT VALUES");
    let is_stalled = async || run(&shop.url, &["describe", "shop-sink"]).await.shows(0, &["cannot write a table"]);
    until("the sink stalls", is_stalled).await;

    shop.promote("--yes").await.expect(0, &[]);
    shop.assert_equal_schemas().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn not_null_constraint_stays_unvalidated_from_postgres_18() {
    let schema = "CREATE TABLE stock (id int PRIMARY KEY, n int); INSERT INTO stock VALUES (1, NULL); \
                  ALTER TABLE stock ADD CONSTRAINT counted NOT NULL n NOT VALID";
    let shop = Move::new(schema, &[]).await;

    shop.copy(&[]).await.expect(0, &[]);
    shop.promote("--yes").await.expect(0, &[]);

    assert_eq!(shop.target.run("SELECT convalidated FROM pg_constraint WHERE conname = 'counted'"), "f");
    shop.end().await;
}
