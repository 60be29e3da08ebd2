//! Defines tables of several pages, and the sessions that use them while they are copied.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fastrand::Rng;
use tokio::task::{JoinHandle, JoinSet};

use super::target::Target;
use crate::postgres_cdc::CdcDatabase;
use crate::support::process::sleep_for;

/// A few of its rows change all the time.
pub(super) const HOT: &str = "hot";
/// Has values outside its rows, which the source is configured not to reselect. Its updates move rows to other pages.
pub(super) const LARGE: &str = "large";
/// Has values outside its rows, and keys that change.
const REKEYED: &str = "rekeyed";
/// Has no traffic, so that nothing delays a rewrite.
pub(super) const QUIET: &str = "quiet";

pub(super) const TABLES: [&str; 4] = [HOT, LARGE, REKEYED, QUIET];

/// Selects the rows that nothing deletes.
pub(super) const PERMANENT: &str = "id % 10 = 5";
/// Every write gives its row a higher version.
pub(super) const NEW_VERSION: &str = "version = DEFAULT";

const ROWS: u32 = 120;
const LARGE_TEXT: &str = "repeat(md5(random()::text), 70)";
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the statements that create and fill the tables. A page has about 16 rows.
pub(super) fn create_tables() -> String {
    let create = |table| {
        let is_large = matches!(table, LARGE | REKEYED);
        let (body, padding, fill_factor) = if is_large { (LARGE_TEXT, 420, 100) } else { ("''", 1, 10) };
        let rows = if table == QUIET { 4 * ROWS } else { ROWS };

        format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, version serial, padding text DEFAULT repeat('x', {padding}), \
             body text DEFAULT {body}) WITH (fillfactor = {fill_factor}); \
             ALTER TABLE {table} ALTER body SET STORAGE EXTERNAL; \
             INSERT INTO {table} SELECT generate_series(1, {rows});"
        )
    };

    TABLES.map(create).concat()
}

/// Returns `statements` for each table, with its name in place of `@`.
pub(super) fn for_each_table(statements: &str) -> String {
    TABLES.map(|table| statements.replace('@', table)).concat()
}

/// Sessions that run until they are stopped.
pub(super) struct Traffic {
    is_running: Arc<AtomicBool>,
    writers: JoinSet<()>,
    reader: JoinHandle<Result<(), String>>,
}

impl Traffic {
    pub(super) fn start(source: &CdcDatabase, target: &Target, rng: &mut Rng) -> Traffic {
        let is_running = Arc::new(AtomicBool::new(true));
        let mut writers = JoinSet::new();

        writers.spawn(write_briefly(source.new_session(), rng.fork(), is_running.clone()));
        writers.spawn(write_slowly(source.new_session(), rng.fork(), is_running.clone()));
        let reader = tokio::spawn(watch_permanent_rows(target.new_session(), is_running.clone()));

        Traffic { is_running, writers, reader }
    }

    /// Returns an error if the reader has missed rows.
    pub(super) async fn stop(self) -> Result<(), String> {
        self.is_running.store(false, Ordering::Relaxed);
        self.writers.join_all().await;

        self.reader.await.unwrap()
    }
}

/// Returns a write to a row whose ID ends with this digit. Each session has its own digits, to avoid lock waits.
fn random_write(rng: &mut Rng, last_digit: u32) -> String {
    let id = rng.u32(..ROWS / 10) * 10 + last_digit;
    let table = if rng.bool() { LARGE } else { REKEYED };
    let row = format!("abs(id) = {id}");

    match rng.u8(..10) {
        0 => format!("DELETE FROM {table} WHERE {row}"),
        1..4 => format!("INSERT INTO {table} SELECT {id} WHERE NOT EXISTS (SELECT FROM {table} WHERE {row})"),
        4..7 if table == REKEYED => format!("UPDATE {table} SET id = -id, {NEW_VERSION} WHERE {row}"),
        _ => format!("UPDATE {table} SET {NEW_VERSION} WHERE {row}"),
    }
}

async fn write_briefly(source: CdcDatabase, mut rng: Rng, is_running: Arc<AtomicBool>) {
    let hot_update = format!("UPDATE {HOT} SET {NEW_VERSION} WHERE id % 40 = 5");

    while is_running.load(Ordering::Relaxed) {
        let last_digit = rng.choice([1, 2, 3, 4, 6, 7, 8]).unwrap();
        source.run(&[&hot_update, &random_write(&mut rng, last_digit)]).await;

        sleep_for(WRITE_INTERVAL).await;
    }
}

/// Runs transactions that stay open while several ranges are read.
async fn write_slowly(source: CdcDatabase, mut rng: Rng, is_running: Arc<AtomicBool>) {
    while is_running.load(Ordering::Relaxed) {
        source.run(&["BEGIN"]).await;

        for _ in 0..rng.u8(2..6) {
            source.run(&[&random_write(&mut rng, 9), "SAVEPOINT s"]).await;
            sleep_for(5 * WRITE_INTERVAL).await;
        }

        let end = if rng.u8(..5) == 0 { "ROLLBACK" } else { "COMMIT" };
        source.run(&[end]).await;
    }
}

/// Checks that a reader of the target never loses sight of a row that the source keeps.
async fn watch_permanent_rows(target: Target, is_running: Arc<AtomicBool>) -> Result<(), String> {
    let mut counts = [0; TABLES.len()];

    while is_running.load(Ordering::Relaxed) {
        for (table, previous) in TABLES.iter().zip(&mut counts) {
            // The table is missing at the start of the first snapshot.
            let count = target.count(&format!("{table} WHERE {PERMANENT}")).await;

            if count < *previous {
                return Err(format!("a reader of {table} saw {count} of {previous} permanent rows"));
            }
            *previous = count;
        }

        sleep_for(3 * WRITE_INTERVAL).await;
    }
    Ok(())
}
