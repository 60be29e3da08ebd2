//! Gives both kinds of target the same interface.

use std::sync::Arc;

use tokio::task::block_in_place;

use crate::postgres_cdc::CdcDatabase;
use crate::support::lake::Lake;

pub(super) enum Target {
    Postgres(Box<CdcDatabase>),
    Iceberg(Arc<Lake>),
}

impl Target {
    pub(super) fn new_session(&self) -> Target {
        match self {
            Target::Postgres(database) => Target::Postgres(Box::new(database.new_session())),
            Target::Iceberg(lake) => Target::Iceberg(lake.clone()),
        }
    }

    /// Counts `rows`, which is a table with an optional `WHERE` clause. A table that cannot be read has none.
    pub(super) async fn count(&self, rows: &str) -> u32 {
        let query = format!("SELECT count(*) FROM {rows}");

        let count = match self {
            Target::Postgres(database) => database.try_query_string(&query).await.ok(),
            Target::Iceberg(lake) => block_in_place(|| lake.execute(&query)).ok(),
        };
        count.map_or(0, |count| count.parse().unwrap())
    }

    pub(super) async fn write(&self, statements: &str) {
        match self {
            Target::Postgres(database) => database.run(&[statements]).await,
            Target::Iceberg(lake) => drop(lake.execute(statements).unwrap()),
        }
    }
}
