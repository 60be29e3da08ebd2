//! Tests that a source with default settings fences its predecessor, and still runs if its login cannot.

use connect_backend::{BackendError, ClientSettings, ProducerRecord};

use super::{CdcDatabase, ORDERS};
use crate::acl;
use crate::support::node::{Setup, WAIT_TIMEOUT, until};
use crate::support::process::Worker;

const UNFENCED: &str = "does not fence its predecessor";

async fn put_source(worker: &Worker, db: &CdcDatabase, others: &[(&str, &str)]) {
    let class = ("connector.class", "io.debezium.connector.postgresql.PostgresConnector");
    let config = db.props(&[&[class, ("topic.prefix", &db.name)], others].concat());

    worker.put_config(&db.name, &Vec::from_iter(config.iter().map(|(name, value)| (&**name, &**value)))).await;
}

async fn health(worker: &Worker, db: &CdcDatabase) -> String {
    worker.get(&format!("/connectors/{}/health", db.name)).await.body.json().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_change_of_predecessor_is_rejected() {
    let db = CdcDatabase::new(&[ORDERS, "INSERT INTO orders VALUES (1, 'new')"]).await;
    let (setup, topic) = (Setup::kafka().await, format!("{}.public.orders", db.name));
    setup.create_topic(&topic, 1).await;
    let mut worker = Worker::new(setup.get("bootstrap.servers"), &[]);

    let id = format!("{}-{}-0", worker.setting("group.id"), db.name);
    let predecessor = setup.backend().transactional_writer(&ClientSettings::new(), &id, WAIT_TIMEOUT).await.unwrap();
    predecessor.begin().unwrap();

    worker.start();
    worker.ready().await;
    put_source(&worker, &db, &[]).await;
    worker.eventually("the row arrives", async || setup.values(&topic).await.len() == 1).await;
    assert!(!health(&worker, &db).await.contains(UNFENCED));

    let late = async {
        predecessor.send(&[ProducerRecord::keyed(topic.clone(), "1", Some("old".into()))]).await?;
        predecessor.commit(WAIT_TIMEOUT).await
    };
    let committed = late.await;
    assert!(matches!(committed, Err(BackendError::Fenced(_))), "{committed:?}");

    db.run(&["INSERT INTO orders VALUES (2, 'new')"]).await;
    worker.eventually("the change arrives", async || setup.values(&topic).await.len() == 2).await;

    drop(worker);
    db.drop_slot().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker"]
async fn login_without_permissions_for_transactions_runs_unfenced() {
    let broker = acl::broker().await;
    let db = CdcDatabase::new(&[ORDERS]).await;
    let (setup, topic) = (Setup::on(broker.bootstrap()), format!("{}.public.orders", db.name));
    setup.create_topic(&topic, 1).await;

    let logins = [acl::login("worker"), acl::login("connector")];
    let settings =
        [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &logins[0])];
    let mut worker = Worker::new(&broker.listener("SASLPLAIN"), &settings);
    let group = worker.setting("group.id").to_string();

    let allow = async |user: &str, resources: &str| {
        let arguments = format!("--operation All --resource-pattern-type prefixed {resources}");
        acl::change(broker, "--add", "allow", user, &Vec::from_iter(arguments.split(' '))).await;
    };
    allow("worker", &format!("--topic {group}- --transactional-id connect-cluster-{group}")).await;
    worker.start();
    worker.ready().await;

    for (id, resources, missing) in [
        (1, format!("--topic {}", db.name), "allows Write on topic"),
        (2, format!("--topic {group}-"), "on TransactionalId"),
    ] {
        allow("connector", &resources).await;
        put_source(&worker, &db, &[("producer.override.sasl.jaas.config", &logins[1]), ("run", &id.to_string())]).await;

        let is_named = |health: String| health.contains(UNFENCED) && health.contains(missing);
        worker.eventually("the health names the permission", async || is_named(health(&worker, &db).await)).await;

        db.run(&[&format!("INSERT INTO orders VALUES ({id}, 'a')")]).await;
        until("the row arrives", async || setup.values(&topic).await.len() >= id).await;
    }

    drop(worker);
    db.drop_slot().await;
}
