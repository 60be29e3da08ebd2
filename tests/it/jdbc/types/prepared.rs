//! Tests for the statements that a PostgreSQL session keeps between transactions that have a prelude.

use connect_sql::Select;
use connect_sql::write::Prelude;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;

impl SchemaFixture {
    /// Returns a fixture with a table `t`, which connects as a replica.
    async fn for_replica(port: impl AsyncFnOnce(u16) -> u16) -> SchemaFixture {
        let mut db = SchemaFixture::new().await;
        let port = port(db.server.port).await;
        let url = format!("jdbc:postgresql://127.0.0.1:{port}/postgres?user=postgres&sslmode=disable");
        let url = JdbcUrl::parse(&format!("{url}&currentSchema={}", db.schema), None, None).unwrap();

        db.database = Database::new(Settings { is_replica: true, ..Settings::new(url) });
        db.run("CREATE TABLE t (id int PRIMARY KEY, value int)");
        db
    }

    async fn upsert(&self, table: &Table, id: i32) {
        let (keys, non_keys) = (["id".to_owned()], ["value".to_owned()]);
        let values = [&Value::Int32(id), &Value::Int32(7)];
        let write = Write { table, action: WriteAction::Upsert, keys: &keys, non_keys: &non_keys, values: &values };

        self.database.write_after(&Prelude::default(), &[write]).await.unwrap();
    }

    /// Returns the number of prepared inserts, and the replica role that the session has between transactions.
    async fn session_state(&self) -> String {
        let query = "SELECT count(*), current_setting('session_replication_role') FROM pg_prepared_statements \
                     WHERE statement LIKE 'INSERT%'";

        self.database.execute(&[format!("COMMIT; CREATE TABLE {}.state AS {query}", self.schema)]).await.unwrap();
        self.run("TABLE state")
    }
}

/// Starts a proxy that announces a process ID of its own, as a pooler does. Returns its port.
async fn start_pooler(server_port: u16) -> u16 {
    const BACKEND_KEY_DATA: u8 = b'K';

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();

    tokio::spawn(async move {
        let (mut client, _) = listener.accept().await?;
        let mut server = TcpStream::connect(("127.0.0.1", server_port)).await?;
        let ((mut requests, mut to_client), (mut responses, mut to_server)) = (client.split(), server.split());

        let respond = async {
            loop {
                let (tag, length) = (responses.read_u8().await?, responses.read_u32().await?);
                let mut body = vec![0; length as usize - size_of::<u32>()];
                responses.read_exact(&mut body).await?;

                if tag == BACKEND_KEY_DATA {
                    body.fill(0xff);
                }
                to_client.write_all(&[&[tag][..], &length.to_be_bytes(), &body].concat()).await?;

                if tag == BACKEND_KEY_DATA {
                    return tokio::io::copy(&mut responses, &mut to_client).await;
                }
            }
        };
        tokio::try_join!(tokio::io::copy(&mut requests, &mut to_server), respond)
    });
    port
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statement_is_prepared_once_and_keeps_its_plan() {
    let db = SchemaFixture::for_replica(async |port| port).await;
    let table = db.table("t").await;

    for id in 0..10 {
        db.upsert(&table, id).await;
    }

    let sql = "SELECT generic_plans + custom_plans FROM pg_prepared_statements WHERE statement LIKE 'INSERT%'";
    let executions = db.database.fetch_all(&Select { sql: sql.to_owned(), ..Select::default() }).await.unwrap();
    assert_eq!(executions[0].values, [Value::Int64(9)]);
    assert_eq!(db.session_state().await, "1|replica");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prepared_statement_follows_an_altered_or_replaced_table() {
    let db = SchemaFixture::for_replica(async |port| port).await;
    let table = db.table("t").await;
    db.upsert(&table, 1).await;

    db.run("ALTER TABLE t ALTER value TYPE real");
    db.upsert(&table, 2).await;

    db.run("ALTER TABLE t RENAME TO old; CREATE TABLE t (value bigint, id int PRIMARY KEY)");
    db.upsert(&table, 3).await;

    assert_eq!([db.run("TABLE old ORDER BY id"), db.run("TABLE t")], ["1|7\n2|7", "7|3"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_that_loses_its_statements_continues_without_any() {
    let db = SchemaFixture::for_replica(async |port| port).await;
    let table = db.table("t").await;
    db.upsert(&table, 1).await;

    db.database.execute(&["DEALLOCATE ALL".to_owned()]).await.unwrap();
    db.upsert(&table, 2).await;

    assert_eq!([db.run("SELECT count(*) FROM t"), db.session_state().await], ["2", "0|replica"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_outlives_a_transaction_behind_a_pooler() {
    let db = SchemaFixture::for_replica(start_pooler).await;
    let table = db.table("t").await;

    for id in 0..2 {
        db.upsert(&table, id).await;
    }

    assert_eq!([db.run("SELECT count(*) FROM t"), db.session_state().await], ["2", "0|origin"]);
}
