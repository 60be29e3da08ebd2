//! Tests the connection tests of the JDBC connectors against PostgreSQL and MariaDB, with a user who lacks privileges.

use connect_api::testing::{SinkRunner, props, sink_records};
use connect_api::{
    ConnectionTest, Props, SchemaAndValue, SchemaBuilder, SinkRecord, Struct, TestFinding, TopicPartition, Value,
    schema,
};
use connect_jdbc::source::JdbcSourceConnector;
use connect_jdbc::{JdbcSinkConnector, JdbcSinkTask};
use connect_sql::Product;

use super::reports::{administrator_sql, problems, summarize};
use crate::support::mariadb::mariadb;
use crate::support::postgres::postgres;
use crate::support::unique;

const COPY: [(&str, &str); 4] =
    [("insert.mode", "upsert"), ("pk.mode", "record_key"), ("pk.fields", "id"), ("delete.enabled", "true")];

/// A database on a shared server, and a user of the same name who may only connect to it.
pub(super) struct Shop {
    product: Product,
    name: String,
    pub port: u16,
}

impl Shop {
    pub async fn new(product: Product) -> Shop {
        let name = unique("shop").replace('-', "_");
        let create = move || {
            if product == Product::Postgres {
                postgres().run(&format!("CREATE DATABASE {name}; CREATE ROLE {name} LOGIN"));
                postgres().run_in(&name, "REVOKE CREATE ON SCHEMA public FROM PUBLIC");
                return Shop { product, name, port: postgres().port };
            }

            mariadb().run(&format!("CREATE DATABASE {name}; CREATE USER {name}; GRANT EVENT ON {name}.* TO {name}"));
            Shop { product, name, port: mariadb().port }
        };

        tokio::task::spawn_blocking(create).await.unwrap()
    }

    /// Runs statements as the administrator. `USER_NAME` stands for the user.
    pub fn run(&self, sql: &str) -> String {
        let sql = sql.replace("USER_NAME", &self.name);

        match self.product {
            Product::Postgres => postgres().run_in(&self.name, &sql),
            _ => mariadb().run(&format!("USE {}; {sql}", self.name)),
        }
    }

    pub fn props(&self, settings: &[(&str, &str)]) -> Props {
        let scheme = if self.product == Product::Postgres { "postgresql" } else { "mariadb" };
        let url = format!("jdbc:{scheme}://127.0.0.1:{}/{}", self.port, self.name);

        let mut all = props([("connection.url", &*url), ("connection.user", &self.name), ("topic.prefix", "shop-")]);
        all.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        all
    }

    async fn source_problems(&self, settings: &[(&str, &str)]) -> Vec<TestFinding> {
        problems(JdbcSourceConnector::default(), &self.props(settings), ConnectionTest::default()).await
    }

    async fn sink_problems(&self, settings: &[(&str, &str)], samples: &[SinkRecord]) -> Vec<TestFinding> {
        let test = ConnectionTest::new(vec![], samples.to_vec());

        problems(JdbcSinkConnector::default(), &self.props(settings), test).await
    }

    /// Applies the remedies of one test, and checks that they are enough to write an order and to delete it.
    async fn check_remedies_suffice(&self, settings: &[(&str, &str)], topic: &str) {
        let mut tombstone = order(topic);
        tombstone.value = SchemaAndValue::new(None, Value::Null);
        let records = [order(topic), tombstone];

        let found = self.sink_problems(settings, &records).await;
        assert!(!found.is_empty() && summarize(&found).iter().all(|one| one == "Failed connection.user"), "{found:#?}");

        self.run(&administrator_sql(&found));
        assert_eq!(self.sink_problems(settings, &records).await, []);

        let partitions = [TopicPartition::new(topic, 0)];
        let mut sink = SinkRunner::start(JdbcSinkTask::default(), self.props(settings), &partitions).await.unwrap();
        sink.put(&records).await.unwrap();
    }
}

pub(super) fn order(topic: &str) -> SinkRecord {
    let row =
        SchemaBuilder::new_struct().field("id", schema::INT32.clone()).field("name", schema::OPTIONAL_STRING.clone());
    let value = Struct::from_values(row.build(), vec![Value::Int32(1), Value::text("pen")]).unwrap();

    let mut record = sink_records(&TopicPartition::new(topic, 0), 0, [value]).remove(0);
    record.key = SchemaAndValue::new(schema::INT32.clone(), Value::Int32(1));
    record
}

async fn check_source(product: Product) {
    let shop = Shop::new(product).await;
    shop.run("CREATE TABLE orders (id int PRIMARY KEY, name text); GRANT INSERT ON orders TO USER_NAME");
    let listed = [("mode", "incrementing"), ("incrementing.column.name", "id"), ("table.whitelist", "orders")];

    let stranger = shop.source_problems(&[("mode", "bulk"), ("connection.user", "nobody_at_all")]).await;
    assert!(stranger.len() == 1 && stranger[0].subject == "login", "{stranger:#?}");

    let query = shop.source_problems(&[("mode", "bulk"), ("query", "SELECT * FROM orders")]).await;
    assert_eq!(summarize(&query), ["Failed connection.user"], "{query:#?}");

    let found = shop.source_problems(&listed).await;
    assert_eq!(summarize(&found), ["Failed connection.user"], "{found:#?}");

    shop.run(&administrator_sql(&found));
    assert_eq!(shop.source_problems(&listed).await, []);

    let by_time = [("mode", "timestamp"), ("timestamp.column.name", "changed"), ("query", "SELECT * FROM orders")];
    assert_eq!(summarize(&shop.source_problems(&by_time).await), ["Failed timestamp.column.name"]);

    let without_schema = shop.source_problems(&[("mode", "bulk"), ("table.include.list", "orders")]).await;
    assert!(without_schema[0].remedy.ends_with(".orders."), "{without_schema:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn source_on_postgres() {
    check_source(Product::Postgres).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn source_on_mariadb() {
    check_source(Product::MySql).await;
}

async fn check_sink(product: Product) {
    let shop = Shop::new(product).await;
    let creating = [&COPY[..], &[("auto.create", "true")]].concat();

    assert_eq!(summarize(&shop.sink_problems(&[], &[order("a.b.c")]).await), ["Failed table.name.format"]);
    shop.check_remedies_suffice(&creating, "New Orders").await;

    shop.run("CREATE TABLE orders (id int PRIMARY KEY, name text, number serial)");
    // MariaDB hides a table from a user who has no privilege on it.
    shop.run("GRANT REFERENCES ON orders TO USER_NAME");
    shop.check_remedies_suffice(&COPY, "orders").await;

    let evolving = [("auto.evolve", "true")];
    let found = shop.sink_problems(&evolving, &[order("orders")]).await;
    assert_eq!(summarize(&found), ["Warning auto.evolve"], "{found:#?}");

    shop.run(&administrator_sql(&found));
    assert_eq!(shop.sink_problems(&evolving, &[order("orders")]).await, []);
    assert_eq!(shop.run("SELECT count(*) FROM orders"), "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sink_on_postgres() {
    check_sink(Product::Postgres).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn sink_on_mariadb() {
    check_sink(Product::MySql).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sink_checks_postgres_schemas_and_unique_keys() {
    let shop = Shop::new(Product::Postgres).await;
    let creating = [&COPY[..], &[("auto.create", "true")]].concat();
    shop.run(
        "CREATE SCHEMA closed; CREATE TABLE closed.orders (id int PRIMARY KEY, name text); \
         CREATE TABLE by_name (id int, name text PRIMARY KEY); GRANT ALL ON by_name TO USER_NAME",
    );

    shop.check_remedies_suffice(&creating, "missing.orders").await;
    shop.check_remedies_suffice(&COPY, "closed.orders").await;

    assert_eq!(summarize(&shop.sink_problems(&COPY, &[order("by_name")]).await), ["Failed pk.fields"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn required_column_is_only_a_warning_if_a_trigger_may_fill_it() {
    let (shop, samples) = (Shop::new(Product::Postgres).await, [order("orders"), order("orders")]);
    shop.run("CREATE TABLE orders (id int, name text, tenant int NOT NULL); GRANT ALL ON orders TO USER_NAME");
    assert_eq!(summarize(&shop.sink_problems(&[], &samples).await), ["Failed table.name.format"]);

    // The test cannot tell what a trigger does, so any function will do.
    shop.run("CREATE TRIGGER fill BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION tsvector_update_trigger()");
    assert_eq!(summarize(&shop.sink_problems(&[], &samples).await), ["Warning table.name.format"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remedies_lead_from_a_closed_database_to_an_unfit_column() {
    let (shop, samples) = (Shop::new(Product::Postgres).await, [order("orders")]);
    shop.run("CREATE TABLE orders (id int, name int); REVOKE CONNECT ON DATABASE USER_NAME FROM PUBLIC");
    shop.run(&administrator_sql(&shop.sink_problems(&[], &samples).await));

    let found = shop.sink_problems(&[], &samples).await;
    assert!(found[0].remedy.contains(&format!("in the database {}: GRANT", shop.name)), "{found:#?}");
    shop.run(&administrator_sql(&found));

    let found = shop.sink_problems(&[], &samples).await;
    assert!(found.len() == 1 && found[0].message.ends_with("is not a number"), "{found:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_in_a_string_key_points_to_the_key_converter() {
    let (shop, mut samples) = (Shop::new(Product::Postgres).await, [order("orders")]);
    shop.run("CREATE TABLE orders (id text PRIMARY KEY, name text); GRANT ALL ON orders TO USER_NAME");
    samples[0].key = SchemaAndValue::new(schema::STRING.clone(), Value::text(r#"{"payload":{"id":1}}"#));

    assert_eq!(summarize(&shop.sink_problems(&[("pk.mode", "record_key")], &samples).await), ["Failed key.converter"]);
    assert_eq!(summarize(&shop.sink_problems(&COPY, &samples).await), ["Warning key.converter"]);
}
