//! Replaces the target with a standby that lacks its last transactions.

use super::{Database, await_equal, await_healthy, checksum, repeated_copies, replicate};
use crate::commands::run;
use crate::support::broker::Broker;
use crate::support::postgres::dedicated_postgres;
use crate::support::process::Worker;
use crate::support::relay::Relay;

const TABLES: [&str; 3] = ["orders", "idle", "keyless"];

const SCHEMA: &str = "\
    CREATE TABLE orders (id int PRIMARY KEY, total int); INSERT INTO orders SELECT generate_series(1, 1000), 0; \
    CREATE TABLE idle (id int PRIMARY KEY); INSERT INTO idle VALUES (1); \
    CREATE TABLE keyless (n int); ALTER TABLE keyless REPLICA IDENTITY FULL";

const CHANGES: &str = "\
    INSERT INTO orders SELECT max(id) + 1, 0 FROM orders; DELETE FROM orders WHERE id = (SELECT min(id) FROM orders); \
    UPDATE orders SET total = total + 1 WHERE id % 7 = 0; INSERT INTO keyless SELECT generate_series(1, 50)";

async fn relay_to(port: u16) -> Relay {
    let relay = Relay::start().await;

    relay.set_target(port);
    relay
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn target_that_fails_over_to_a_lagging_standby_catches_up_without_a_copy() {
    let [origin, primary] = [(); 2].map(|()| dedicated_postgres());
    let source = Database::create(&origin, SCHEMA);
    let target = Database::create(&primary, "SELECT");

    let address = relay_to(primary.port).await;
    let wal_link = relay_to(primary.port).await;
    let standby = primary.start_standby(wal_link.port());
    let replica = Database { server: &standby, name: target.name.clone() };

    let broker = Broker::start().await;
    let mut worker = Worker::new(broker.bootstrap(), &[]);
    worker.start();
    worker.ready().await;

    let target_url = target.url().replace(&format!(":{}/", primary.port), &format!(":{}/", address.port()));
    replicate(&worker, &source.url(), &target_url).await;
    await_equal(&worker, &source, &replica, &TABLES).await;
    source.run(CHANGES);
    await_equal(&worker, &source, &replica, &TABLES).await;

    // The verification makes the sink commit offsets beyond what the standby has.
    wal_link.cut();
    source.run(CHANGES);
    source.run("UPDATE idle SET id = 2");
    run(worker.url(), &["verify", "shop-sink"]).await.expect(0, &[]);

    drop(primary);
    assert_eq!(standby.run("SELECT pg_promote()"), "t");
    for table in TABLES {
        assert_ne!(checksum(&replica, table).unwrap(), checksum(&source, table).unwrap(), "{table}");
    }

    address.redirect(standby.port);
    source.run(CHANGES);
    await_equal(&worker, &source, &replica, &TABLES).await;
    await_healthy(&worker).await;
    assert_eq!(repeated_copies(&worker), 0);

    run(worker.url(), &["snapshot", "shop-source", "public.idle"]).await.expect(0, &[]);
    worker.eventually("a requested copy is counted", async || repeated_copies(&worker) == 1).await;
}
