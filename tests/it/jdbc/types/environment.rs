//! Tests that the settings and state of a PostgreSQL server do not change the written values, and do not cause errors
//! that the sink blames on a record.

use connect_api::testing::{props, sink_records};
use connect_api::{ErrorKind, PluginKind, SchemaBuilder, SchemaType, TopicPartition};
use connect_jdbc::PLUGINS;
use connect_sql::{NewColumn, Select};

use super::*;

/// A connection pooler would pass any setting or prepared statement that outlives a transaction on to other clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_and_statements_end_with_each_transaction() {
    const SESSION_STATE_QUERY: &str = "SELECT concat_ws(' ', interval '1 day', current_setting('lock_timeout'), \
                         current_setting('search_path'), (SELECT count(*) FROM pg_prepared_statements))";
    let mut db = SchemaFixture::new().await;
    let lock_timeout = Some(std::time::Duration::from_secs(1));
    db.database = Database::new(Settings { lock_timeout, ..db.database.settings().clone() });
    db.run("CREATE TABLE t (id int, value int); CREATE VIEW v AS TABLE t");
    db.insert("v", &vec![Value::Int32(1); 20]).await.unwrap();
    let mut rows =
        db.database.select(&Select { sql: SESSION_STATE_QUERY.to_owned(), ..Select::default() }).await.unwrap();
    let state_in_transaction = rows.next().await.unwrap().unwrap().remove(0).values;
    assert_eq!(state_in_transaction, [Value::from(format!("P1D 1s {} 0", db.schema))]);
    assert_eq!(rows.next().await, Ok(None));
    db.database.execute(&[format!("COMMIT; CREATE TABLE {}.after AS {SESSION_STATE_QUERY}", db.schema)]).await.unwrap();
    assert_eq!(db.run("TABLE after"), db.server.run(SESSION_STATE_QUERY));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_with_backslashes_does_not_depend_on_server_settings() {
    const DEFAULT: &str = r"C:\temp\'é\";
    let db = SchemaFixture::new().await;
    let schema = SchemaBuilder::new(SchemaType::String).default_value(DEFAULT).build();
    let columns = [NewColumn { name: "folder".into(), schema, is_key: false }];
    for setting in ["on", "off"] {
        let table = format!("strings_{setting}");
        db.database.execute(&[format!("SET standard_conforming_strings = {setting}")]).await.unwrap();
        db.database.create_table(&TableName::new(None, &table), &columns).await.unwrap();
        assert_eq!(db.run(&format!("INSERT INTO {table} DEFAULT VALUES RETURNING folder")), DEFAULT);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_is_not_reinterpreted_as_another_type() {
    let db = SchemaFixture::new().await;
    for (column, value) in [("time", Value::Int32(120_000)), ("jsonb", Value::from(Vec::<Value>::new()))] {
        db.run(&format!("CREATE TABLE as_{column} (id int, value {column})"));
        assert!(db.insert(&format!("as_{column}"), &[value]).await.unwrap_err().is_row_error(), "{column}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_sequence_is_not_blamed_on_the_record() {
    let db = SchemaFixture::new().await;
    db.run(
        "CREATE TABLE exhausted (id int, value int, n smallserial); SELECT setval('exhausted_n_seq', 32767); \
         CREATE TABLE lagging (id int UNIQUE, value int, n serial PRIMARY KEY); INSERT INTO lagging VALUES (7, 7, 1)",
    );
    for table in ["exhausted", "lagging"] {
        let error = db.insert(table, &[Value::Null]).await.unwrap_err();
        assert_eq!(error.reason(), ErrorReason::Rejected, "{error}");
    }
    db.insert("lagging", &[Value::Null]).await.unwrap();
    assert!(
        db.insert("lagging", &[Value::Null]).await.unwrap_err().is_row_error(),
        "the record's own id is a duplicate"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_login_is_not_blamed_on_the_record() {
    let db = SchemaFixture::new().await;
    // The server rejects the invalid `work_mem` with the SQLSTATE of a data exception, which normally indicates a bad
    // record.
    let url = format!("jdbc:postgresql://127.0.0.1:{}/?user=postgres&options=-c%20work_mem=x", db.server.port);
    let error = Database::new(Settings::new(JdbcUrl::parse(&url, None, None).unwrap())).now().await.unwrap_err();
    assert!(!error.is_row_error() && error.to_string().contains("22023"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upsert_into_a_table_with_rules_fails_the_task_and_names_the_rules() {
    let db = SchemaFixture::new().await;
    db.run("CREATE TABLE t (a text, b int, c int, record_value text, PRIMARY KEY (a, b, c))");
    db.run("CREATE RULE r AS ON UPDATE TO t DO ALSO NOTIFY t");
    let url = format!("jdbc:postgresql://127.0.0.1:{}/?user=postgres&currentSchema={}", db.server.port, db.schema);
    let kind = PLUGINS.iter().find(|plugin| plugin.class == super::super::sink::CLASS).map(|plugin| &plugin.kind);
    let Some(PluginKind::Sink(_, new_task)) = kind else { panic!("the JDBC sink is missing") };
    let mut task = new_task();
    let keys = [("insert.mode", "upsert"), ("pk.mode", "kafka"), ("pk.fields", "a,b,c")];
    task.start(props([("connection.url", &*url), keys[0], keys[1], keys[2]])).await.unwrap();
    let mut records = sink_records(&TopicPartition::new("t", 0), 0, ["a"]);
    records[0].value.schema = Some(connect_api::schema::OPTIONAL_STRING.clone());
    let error = task.put(&records).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.message().contains("replace the rules") && !error.message().contains("primary key"), "{error}");
}
