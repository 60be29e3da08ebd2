//! Defines two larger tables, and a session that writes to them while they are copied.

use std::time::Duration;

use connect_sql::{Database, JdbcUrl, Settings};
use fastrand::Rng;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::mysql_cdc::fixture::Shop;
use crate::support::process::sleep_for;

/// Its keys change their case, and move between the chunks that are read and those that are not.
pub(super) const KEYED: &str = "keyed";
/// Has duplicate rows.
pub(super) const KEYLESS: &str = "keyless";

pub(super) const ROWS: u64 = 900;
const KEYLESS_VALUES: u64 = 100;
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn create_tables() -> String {
    format!(
        "CREATE TABLE {KEYED} (id varchar(10) PRIMARY KEY, n int UNIQUE, version int, body text);
         CREATE TABLE {KEYLESS} (n int, version int);
         INSERT INTO {KEYED} WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < {ROWS})
             SELECT concat(substr('aBcD', n % 4 + 1, 1), n), n, 0, md5(n) FROM s;
         INSERT INTO {KEYLESS} SELECT n % {KEYLESS_VALUES}, 0 FROM {KEYED} WHERE n % 3 = 0"
    )
}

/// Returns statements for the target that change, remove and add rows.
pub(super) fn damage() -> String {
    format!(
        "UPDATE {KEYED} SET version = -1; DELETE FROM {KEYED} WHERE n % 10 = 3; \
         INSERT INTO {KEYED} (id) VALUES ('stale'); INSERT INTO {KEYLESS} (n) VALUES (-1)"
    )
}

pub(super) struct Traffic {
    running: oneshot::Receiver<()>,
    writer: JoinHandle<()>,
}

impl Traffic {
    pub(super) fn start(shop: &Shop, mut rng: Rng) -> Traffic {
        let url = format!("jdbc:mysql://127.0.0.1:{}/shop?user=admin&password=secret", shop.server.port);
        let session = Database::new(Settings::new(JdbcUrl::parse(&url, None, None).unwrap()));
        let (owner, running) = oneshot::channel();

        let writer = tokio::spawn(async move {
            while !owner.is_closed() {
                session.execute(&["BEGIN".to_owned(), random_write(&mut rng)]).await.unwrap();
                sleep_for(WRITE_INTERVAL).await;

                let end = if rng.u8(..8) == 0 { "ROLLBACK" } else { "COMMIT" };
                session.execute(&[random_write(&mut rng), end.to_owned()]).await.unwrap();
            }
        });

        Traffic { running, writer }
    }

    pub(super) async fn stop(self) {
        drop(self.running);
        self.writer.await.unwrap();
    }
}

fn random_write(rng: &mut Rng) -> String {
    let n = rng.u64(1..=ROWS);
    let id = format!("'{}{n}'", rng.choice(['a', 'A', 'ä', 'b', 'B', 'c', 'C', 'd', 'D']).unwrap());
    let value = n % KEYLESS_VALUES;

    match rng.u8(..10) {
        0 => format!("DELETE FROM {KEYED} WHERE n = {n}"),
        1 => format!("REPLACE INTO {KEYED} VALUES ({id}, {n}, 0, 'new')"),
        2..6 => format!("UPDATE {KEYED} SET id = {id} WHERE n = {n}"),
        6 => format!("UPDATE {KEYED} SET version = version + 1 WHERE n = {n}"),
        7 => format!("INSERT INTO {KEYLESS} VALUES ({value}, 0)"),
        8 => format!("DELETE FROM {KEYLESS} WHERE n = {value} LIMIT 1"),
        _ => format!("UPDATE {KEYLESS} SET version = version + 1 WHERE n = {value} LIMIT 2"),
    }
}
