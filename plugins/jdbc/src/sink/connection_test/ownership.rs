//! Finds the existing tables that a new copy must leave alone.

use std::collections::{BTreeMap, BTreeSet};

use connect_change_events::SourceTable;
use connect_positions::{ExistingTables, TargetName, Writers};
use connect_sql::position_table::PositionTable;
use connect_sql::{Database, Result, TableName};

use super::SinkTest;
use crate::sink::positions::facts_of;

impl SinkTest<'_> {
    /// `sources` has the source of each table that is empty or filled.
    pub(super) async fn check_ownership(
        &self,
        database: &Database,
        [empty, filled]: [&BTreeSet<TableName>; 2],
        sources: &BTreeMap<TableName, SourceTable<'_>>,
    ) -> Result<()> {
        let sink = &self.settings.name;
        let writers = match PositionTable::find(database, sink).await? {
            Some(table) => Writers::new(&table.read(database).await?),
            None => Writers::new(&[]),
        };

        let names = Vec::from_iter(empty.iter().chain(filled).cloned());
        let mut tables = ExistingTables::new(self.test, &self.settings.take_over, self.settings.deletes_stale_rows);

        for (name, found) in names.iter().zip(database.inspect(&names).await?) {
            let Some(facts) = found.map(facts_of) else { continue };
            let target = TargetName { schema: name.schema.clone(), name: name.name.clone() };

            let is_own = writers.attributes_to(&facts, sink, sources[name]);
            tables.add(
                &target,
                writers.sinks(&facts).filter(|it| *it != sink),
                filled.contains(name).then_some(is_own),
            );
        }

        tables.report();
        Ok(())
    }
}
