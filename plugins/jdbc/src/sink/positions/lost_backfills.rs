//! Migrates the memos in which a sink without positions, of version 0.6 or earlier, has kept its backfills.

use connect_api::tables::TableReporter;
use connect_copy::memo_keys::BACKFILL_PREFIX;
use connect_positions::TargetName;
use connect_sql::hash::stable_hash;
use connect_sql::{Database, TableName};
use serde::Deserialize;

#[derive(Deserialize)]
struct Backfill {
    id: String,
    topic: String,
    schema: Option<String>,
    table: String,
    /// The offsets of its markers.
    begin: i64,
    end: Option<i64>,
}

impl Backfill {
    fn work_tables(&self) -> [TableName; 2] {
        let name = |table: &str| TableName::new(self.schema.as_deref(), table);
        let hash = stable_hash(&format!("{} {} {} {}", self.topic, self.begin, self.id, name(&self.table)));

        ["offsets", "rows"].map(|suffix| name(&format!("__connect_copy_{hash}_{suffix}")))
    }
}

/// The tables whose backfills have to start again, each with the key of its memo.
pub(in crate::sink) struct LostBackfills {
    tables: Vec<(TargetName, String)>,
    reporter: TableReporter,
}

impl LostBackfills {
    /// Also drops all work tables, and removes the memos of finished backfills.
    pub async fn load(database: &Database) -> connect_api::Result<LostBackfills> {
        let reporter = database.settings().health.tables();
        let mut tables = Vec::new();

        for (key, memo) in reporter.memos().await?.into_iter().filter(|(key, _)| key.starts_with(BACKFILL_PREFIX)) {
            let Some(backfill) = serde_json::from_str::<Backfill>(&memo).ok() else {
                reporter.set_memo(&key, None);
                continue;
            };

            let drop = |name: TableName| format!("DROP TABLE IF EXISTS {}", database.dialect().quote_table(&name));
            if let Err(error) = database.execute(&backfill.work_tables().map(drop)).await {
                tracing::warn!(table = backfill.table, %error, "cannot drop the work tables of an unfinished copy");
            }

            match backfill.end {
                None => tables.push((TargetName { schema: backfill.schema, name: backfill.table }, key)),
                Some(_) => reporter.set_memo(&key, None),
            }
        }
        Ok(LostBackfills { tables, reporter })
    }

    pub(super) fn contains(&self, table: &TargetName) -> bool {
        self.tables.iter().any(|(name, _)| name == table)
    }

    /// Removes the memos of tables that a stored position now has.
    pub(super) fn forget(&mut self, positioned: &[TargetName]) {
        for (_, key) in self.tables.extract_if(.., |(name, _)| positioned.contains(name)) {
            self.reporter.set_memo(&key, None);
        }
    }
}
