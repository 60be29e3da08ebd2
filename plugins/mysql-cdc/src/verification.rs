//! Lets a verification read the captured tables. It takes no row locks, and changes nothing on the server.
//!
//! `table` describes a table, `rows` reads it, and `cell` holds its values.

mod cell;
mod rows;
mod table;

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::tables::{Difference, TableReporter};
use connect_api::{ConnectError, FieldMap, Props, Result, async_trait};
use connect_capture::SkippedOperations;
use connect_capture::envelope::{CREATE, DELETE, UPDATE};
use connect_copy::{LogPosition, Source, SourceShape, SourceTable};
use connect_sql::ErrorReason;

use self::rows::SessionPool;
use self::table::CapturedTable;
use crate::catalog::{self, CatalogTable};
use crate::log::{self, FilePosition};
use crate::offset::Offset;
use crate::reader::wait_until_visible;
use crate::records::{IntegerModes, RecordFactory};
use crate::session::{Flavor, Session};
use crate::settings::{Settings, SnapshotMode, is_shadow_table};

/// Returns the database of a source with these resolved settings and memos. It connects on demand.
pub(crate) fn verification_source(props: &Props, memos: &BTreeMap<String, String>) -> Result<Box<dyn Source>> {
    Ok(Box::new(SourceDatabase::new(Settings::parse(props)?, memos)))
}

struct SourceDatabase {
    settings: Settings,
    memos: BTreeMap<String, String>,
    sessions: Arc<SessionPool>,
    /// Set once the tables are listed.
    records: Option<RecordFactory>,
    tables: BTreeMap<String, CatalogTable>,
}

impl SourceDatabase {
    fn new(settings: Settings, memos: &BTreeMap<String, String>) -> SourceDatabase {
        let sessions = SessionPool::new(&settings.server, false);

        SourceDatabase { settings, memos: memos.clone(), sessions, records: None, tables: BTreeMap::new() }
    }

    /// A verification needs an event for every operation.
    fn record_factory(&self, flavor: Flavor) -> RecordFactory {
        let settings = Settings { skipped: SkippedOperations::new(&[]), ..self.settings.clone() };

        let mut records = RecordFactory::new(&settings, flavor, &self.memos, TableReporter::default());
        records.modes = IntegerModes::default();
        records
    }

    fn intended_differences(&self) -> Vec<Difference> {
        let Settings { skipped, snapshot_mode, .. } = &self.settings;

        let intended = [
            (skipped.has(CREATE) || *snapshot_mode == SnapshotMode::NoData).then_some(Difference::MissingRows),
            skipped.has(UPDATE).then_some(Difference::WrongValues),
            skipped.has(DELETE).then_some(Difference::ExtraRows),
        ];
        intended.into_iter().flatten().collect()
    }
}

#[async_trait]
impl Source for SourceDatabase {
    fn set_background(&mut self) {
        self.sessions = SessionPool::new(&self.settings.server, true);
    }

    async fn tables(&mut self) -> Result<Vec<String>> {
        let mut session = self.sessions.take().await?;
        let mut tables = catalog::catalog_check(&mut session, &self.settings.tables, &[]).await?;
        let mut records = self.record_factory(session.server().flavor);
        self.sessions.put_back(session);

        tables.retain(|name, _| !(is_shadow_table(name) || records.is_withheld(name)));
        tables.iter().for_each(|(name, table)| records.observe_generated(name, &table.generated_inputs));
        tables.values().flat_map(|table| &table.definition).for_each(|definition| records.observe(definition));

        self.records = Some(records);
        self.tables = tables.into_iter().map(|(name, table)| (name.to_string(), table)).collect();
        Ok(self.tables.keys().cloned().collect())
    }

    async fn open(&self, name: &str) -> Result<Box<dyn SourceTable>> {
        let listed = self.tables.get(name).zip(self.records.as_ref());
        let (table, records) = listed.ok_or_else(|| ConnectError::data("the source does not capture it"))?;
        let definition = table.definition.clone().map_err(ConnectError::data)?;

        let shape = SourceShape {
            version: Some(format!("{definition:?}")),
            estimated_rows: Some(table.estimated_rows),
            has_copy_markers: self.settings.has_copy_markers,
            intended_differences: self.intended_differences(),
            ..SourceShape::default()
        };
        Ok(Box::new(CapturedTable::new(self.sessions.clone(), records, definition, shape)?))
    }

    async fn position(&self) -> Result<LogPosition> {
        let mut session = self.sessions.take().await?;
        let end = log::end(&mut session).await?;

        self.sessions.put_back(session);
        Ok(LogPosition(end.to_string()))
    }

    fn has_sent(&self, offset: &FieldMap, table: &str, position: &LogPosition) -> bool {
        let Ok(offset) = Offset::read(offset) else { return false };

        position.0.parse().is_ok_and(|end: FilePosition| offset.log.position >= end) && !offset.awaits_rows(table)
    }

    async fn has_caught_up(&self, offset: &FieldMap, table: &str, position: &LogPosition) -> Result<bool> {
        let mut session = self.sessions.take().await?;
        let has_caught_up = self.has_sent(offset, table, position) && is_visible(&mut session, offset).await?;

        self.sessions.put_back(session);
        Ok(has_caught_up)
    }
}

/// Returns whether queries see all that the source has sent. The copy is otherwise ahead of them.
async fn is_visible(session: &mut Session, offset: &FieldMap) -> Result<bool> {
    let streamed = Offset::read(offset)?.log;
    if !streamed.is_same_server(session.server()) {
        return Ok(false);
    }

    match wait_until_visible(session, &streamed).await {
        Ok(()) => Ok(true),
        Err(error) if error.reason() == ErrorReason::Contention => Ok(false),
        Err(error) => Err(error.into()),
    }
}
