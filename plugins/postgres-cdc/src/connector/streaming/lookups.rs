//! Completes a message with what only a query can provide: the details of its table, and omitted values.

use std::sync::Arc;
use std::time::{Duration, Instant};

use connect_api::{ConnectError, Result, SourceRecord};
use connect_capture::now_nanos;
use connect_sql::ErrorReason;

use super::{BATCH_BYTES_MAX, StreamReader};
use crate::connector::backfill::changed_tables;
use crate::connector::catalog::{CatalogColumn, describe, keyed_columns, observe_lineage};
use crate::connector::commit_wait::CommitWait;
use crate::connector::ledger::{CatalogCheck, Shape, initial_values};
use crate::connector::membership::is_member;
use crate::connector::reselect::{self, BATCH_ROWS_MAX, POST_PROCESSORS, changes_key, is_rewritten, omitted_positions};
use crate::connector::settings::ConnectorSettings;
use crate::connector::structure::Structure;
use crate::records::{TableRecordBuilder, TypeCatalog};
use crate::stream::{Event, Message};
use crate::{Column, Relation};

/// The maximum number of messages that are read ahead to find more updates for one query.
const LOOKAHEAD_MAX: usize = 256;

/// How long definition events may delay the stream. The rest follow a catalog check after the same time again.
const DEFINITIONS_TIME_MAX: Duration = Duration::from_secs(2);

/// The first PostgreSQL version that describes its tables again after their schema has been renamed.
const SCHEMA_RENAME_MIN_VERSION: u32 = 16;

/// Which version of a row may provide the values that an update omits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RowVersion {
    Latest,
    /// Only the one that the update has written.
    Own,
}

/// How an attempt to read omitted values has ended.
enum Reading {
    /// They were filled in, unless the row is gone or has changed again.
    Done,
    Uncommitted,
    Locked,
}

impl StreamReader {
    /// Keeps the table definitions current. Returns `false` if the event has to wait for its commit.
    pub(super) async fn look_up_tables(&mut self, event: &Event, settings: &ConnectorSettings) -> Result<bool> {
        match event {
            Event::Begin { transaction, .. } => {
                self.commit_wait = CommitWait::new(*transaction);
                self.outdated_tables.extend(self.uncommitted_tables.drain());
            }
            Event::Relation(relation) => {
                if self.is_captured(relation, settings).await? {
                    let is_visible = self.commit_wait.is_definition_visible(&self.catalog_session, relation.id).await?;
                    return self.load_table(relation, is_visible).await;
                }

                self.outdated_tables.remove(&relation.id);
                self.processor.skip_table(relation);
            }
            Event::Insert { relation, .. } | Event::Update { relation, .. } | Event::Delete { relation, .. }
                if self.outdated_tables.contains(&relation.id) =>
            {
                let is_visible = true;
                return self.load_table(relation, is_visible).await;
            }
            _ => {}
        }

        // A label must be committed before another transaction can use it.
        if let Some((relation, label)) = self.processor.unknown_enum_label(event)
            && self.checked_enum_labels.insert((relation.id, label.to_owned()))
        {
            let is_visible = true;
            return self.load_table(relation, is_visible).await;
        }
        Ok(true)
    }

    /// The server sends a detached partition of a split table under its own name. It is a new table then, whose events
    /// begin once it has been published as one. The server describes it again at that point.
    async fn is_captured(&mut self, relation: &Relation, settings: &ConnectorSettings) -> Result<bool> {
        let Relation { id, schema, name, .. } = relation;
        if settings.tables.matches(schema, name) && settings.tables.guard.is_waiting() {
            observe_lineage(&self.catalog_session, relation, self.processor.record_factory()).await?;
        }
        if !settings.tables.includes(schema, name) {
            return Ok(false);
        }
        if !self.reads_split_tables || self.processor.ledger().has_table(&format!("{schema}.{name}"), *id) {
            return Ok(true);
        }

        // The current transaction may have published it.
        Ok(!self.commit_wait.is_visible(&self.catalog_session).await?
            || is_member(&self.catalog_session, &settings.publication.name, *id).await?)
    }

    /// Looks up what the shapes before a change need. Returns `false` if that has to wait for a lock.
    pub(super) async fn look_up_structures(&mut self, event: &Event) -> Result<bool> {
        for relation in changed_tables(event) {
            let Some(records) = self.processor.table_without_structure(relation.id) else { continue };

            match Box::pin(Structure::load(&self.catalog_session, self.processor.record_factory(), records)).await {
                Ok(mut structure) => {
                    structure.is_outdated = self.uncommitted_tables.contains(&relation.id);

                    if let Some(key) = self.processor.ledger().former_key(records, &structure) {
                        Box::pin(self.set_key(relation, &key)).await?;
                    }
                    self.processor.set_structure(relation.id, structure);
                }
                Err(error) if error.reason() == ErrorReason::Contention => {
                    self.backfill.on_locked_table(relation.id, &mut self.processor);
                    return Ok(false);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }

    async fn set_key(&mut self, relation: &Relation, key: &[String]) -> Result<()> {
        let (mut relation, types) = self.describe_table(relation).await?;

        for Column { name, details, .. } in &mut relation.columns {
            if let Some(details) = details {
                details.primary_key_position = key.iter().position(|column| column == name);
                details.is_nullable &= details.primary_key_position.is_none();
            }
        }
        self.processor.register_table(&relation, &types)
    }

    /// Ends the connection if it would keep sending changes under the old name of a schema.
    pub(super) fn follow_schemas(&self, catalog_check: &CatalogCheck) -> Result<()> {
        let has_moved =
            |shape: &Shape| self.processor.table(shape.oid).is_some_and(|it| it.relation().schema != shape.schema);

        if self.catalog_session.version() < SCHEMA_RENAME_MIN_VERSION && catalog_check.shapes().any(has_moved) {
            return Err(ConnectError::retriable("reconnecting, because a table is in another schema"));
        }
        Ok(())
    }

    /// Looks up the column details that the replication stream omits. Returns `false` if that has to wait.
    async fn load_table(&mut self, relation: &Relation, is_visible: bool) -> Result<bool> {
        if !is_visible {
            if self.can_wait().await? {
                return Ok(false);
            }
            self.uncommitted_tables.insert(relation.id);
        }
        self.outdated_tables.remove(&relation.id);

        let (relation, types) = self.describe_table(relation).await?;
        self.processor.register_table(&relation, &types)?;
        Ok(true)
    }

    async fn describe_table(&mut self, relation: &Relation) -> connect_sql::Result<(Relation, TypeCatalog)> {
        let values = initial_values(&self.catalog_session, relation.id).await?;
        self.processor.ledger().set_initial_values(&format!("{}.{}", relation.schema, relation.name), values);

        describe(&self.catalog_session, relation, self.processor.record_factory()).await
    }

    /// Returns `true` once when postponed definitions need a catalog check. Regular ones can be minutes apart under
    /// load.
    pub fn take_due_definitions(&mut self) -> bool {
        self.definitions_resume_at.take_if(|due| *due <= Instant::now()).is_some()
    }

    /// Emits the definition events that are due after a catalog check has been applied.
    pub(super) async fn emit_definitions(
        &mut self,
        catalog_check: &CatalogCheck,
        out: &mut Vec<SourceRecord>,
    ) -> Result<()> {
        let start = Instant::now();

        for shape in catalog_check.undefined_tables(self.processor.ledger()) {
            if start.elapsed() >= DEFINITIONS_TIME_MAX {
                self.definitions_resume_at = Some(Instant::now() + DEFINITIONS_TIME_MAX);
                self.is_catalog_check_complete = false;
                break;
            }

            match self.describe_shape(shape).await {
                Ok(Some((relation, types))) => {
                    let records = self.processor.record_factory().table(&relation, &types)?;
                    self.define(&records, out).await?;
                }
                Err(error) if error.reason() != ErrorReason::Contention => return Err(error.into()),
                // A locked table is tried again after the next catalog check.
                Err(_) => self.is_catalog_check_complete = false,
                Ok(None) => {}
            }
        }
        Ok(())
    }

    async fn define(&mut self, records: &TableRecordBuilder, out: &mut Vec<SourceRecord>) -> Result<()> {
        if !self.processor.ledger().states_shapes() {
            return self.processor.emit_definition(records, None, now_nanos(), out);
        }

        match Structure::load(&self.catalog_session, self.processor.record_factory(), records).await {
            Ok(structure) if structure.exists() => self.processor.emit_shape(records, &structure, now_nanos(), out)?,
            Err(error) if error.reason() != ErrorReason::Contention => return Err(error.into()),
            _ => self.is_catalog_check_complete = false,
        }
        Ok(())
    }

    /// Returns `None` if the definition would lack a part of the key.
    async fn describe_shape(&mut self, shape: &Shape) -> connect_sql::Result<Option<(Relation, TypeCatalog)>> {
        let mut relation = shape.to_relation();

        // Every table needs an event that shows a run to be current, even if a column filter excludes its key.
        let records = self.processor.record_factory();
        let may_hide_index =
            self.processor.ledger().states_shapes() && shape.key.is_empty() && records.has_column_rules();

        if (!shape.has_whole_key() || may_hide_index) && self.processor.runs().is_some() {
            let all_columns = keyed_columns(&self.catalog_session, shape.oid, records.skips_nullable_indexes()).await?;

            for CatalogColumn { number, name, type_oid, modifier, key_position, .. } in all_columns {
                let is_in_key = shape.key.contains(&number) || (may_hide_index && key_position.is_some());

                if is_in_key && !records.includes_column(shape.oid, &shape.table_name(), &name) {
                    relation.columns.push(Column { name, type_oid, modifier, is_key: true, details: None });
                }
            }
        }

        if relation.columns.iter().filter(|column| column.is_key).count() < shape.key.len() {
            return Ok(None);
        }
        self.describe_table(&relation).await.map(Some)
    }

    async fn can_wait(&mut self) -> Result<bool> {
        Ok(self.commit_wait.can_wait(&self.catalog_session, self.wal_sender.pid).await?)
    }

    /// Fills in the values that an update omits, or reports them. Returns `false` if the event has to wait.
    pub(super) async fn look_up_values(&mut self, event: &mut Event, settings: &ConnectorSettings) -> Result<bool> {
        if omitted_positions(event).is_empty() {
            return Ok(true);
        }
        self.processor.fill_from_chunk(event);

        let Event::Update { relation, .. } = &*event else { return Ok(true) };
        let relation = relation.clone();
        let Some(records) = self.processor.table(relation.id) else { return Ok(true) };

        let needs_all = self.backfill.needs_complete_rows(relation.id, self.processor.offset());
        let is_wanted = |position: &usize| {
            let column = records.placeholder_of(*position);
            column.is_some_and(|(column, _)| needs_all || settings.reselection.includes(records.name(), column))
        };
        let (wanted, mut lost): (Vec<usize>, Vec<usize>) = omitted_positions(event).into_iter().partition(is_wanted);

        if !wanted.is_empty() {
            // A consumer has no earlier value to keep for a row that is new to it.
            let is_optional = settings.reselection.is_default && !needs_all;
            let is_known_row = is_optional && !changes_key(event, records.key_positions());
            let version = if is_known_row { RowVersion::Own } else { RowVersion::Latest };

            let failure = if is_optional && self.read_failures.is_paused(relation.id) {
                Some("an earlier query has failed".to_owned())
            } else {
                match self.reselect(event, &relation, &wanted, version, is_optional).await {
                    Ok(Reading::Done) => None,
                    Ok(Reading::Locked) if is_optional && !self.read_failures.on_failure(relation.id, true) => {
                        Some("the table is locked".to_owned())
                    }
                    Ok(_) if self.can_wait().await? => return Ok(false),
                    Ok(_) => Some("the transaction waits for the connector as a synchronous standby".to_owned()),
                    Err(error) if error.is_retriable() => return Err(error.into()),
                    Err(error) => {
                        self.read_failures.on_failure(relation.id, false);
                        Some(format!("the query failed with SQLSTATE {}", error.sqlstate()))
                    }
                }
            };

            if settings.reselection.is_strict && omitted_positions(event).len() > lost.len() {
                let reason = failure.as_deref().unwrap_or("the row no longer exists");
                return Err(ConnectError::fatal(format!(
                    "cannot read the omitted values of a row of {}.{}: {reason}. Set reselect.error.handling.mode=warn \
                     to send the placeholder instead",
                    relation.schema, relation.name
                ))
                .with_setting(POST_PROCESSORS));
            }

            // If the row is merely gone, a later event removes it from copies too.
            if let Some(reason) = failure {
                tracing::debug!(table = relation.name, reason, "cannot read the omitted values of a row");
                lost.extend(wanted);
            }
        }

        if let Some(records) = self.processor.table(relation.id) {
            let may_be_new = needs_all || changes_key(event, records.key_positions());
            self.processor.ledger().on_omitted_values(records, &lost, may_be_new);
        }
        Ok(true)
    }

    /// Reads omitted values for this update and for the next ones of its table. If those are `optional`, they get only
    /// the versions that their transactions have certainly written.
    async fn reselect(
        &mut self,
        event: &mut Event,
        relation: &Arc<Relation>,
        positions: &[usize],
        version: RowVersion,
        is_optional: bool,
    ) -> connect_sql::Result<Reading> {
        self.read_ahead();

        if version == RowVersion::Own && is_rewritten(event, self.events_ahead(0)) {
            return Ok(Reading::Done);
        }
        if !self.commit_wait.is_visible(&self.catalog_session).await? {
            return Ok(Reading::Uncommitted);
        }

        let following = self.following_updates(relation, positions[0], is_optional);
        let updates = following.iter().map(|(index, _)| &self.lookahead[*index].event);
        let updates: Vec<&Event> = [&*event].into_iter().chain(updates).collect();

        let reading = reselect::read(&self.catalog_session, relation, positions, &updates, version == RowVersion::Own);
        let rows = match reading.await {
            Err(error) if error.reason() == ErrorReason::Contention => {
                self.backfill.on_locked_table(relation.id, &mut self.processor);
                return Ok(Reading::Locked);
            }
            rows => rows?,
        };
        self.read_failures.on_success(relation.id);

        // A change that the query has seen may have arrived in the meantime.
        let later_commits = if self.read_ahead() { self.transactions_ahead() } else { vec![] };
        let transaction = self.commit_wait.transaction();
        let (mut largest_row, mut is_batch_useful) = (0, !is_optional);

        for row in rows {
            let update = match row.index.checked_sub(1).and_then(|index| following.get(index)) {
                Some((_, transaction)) if is_optional && row.writer != *transaction => continue,
                Some((index, _)) => &mut self.lookahead[*index].event,
                None if version == RowVersion::Latest => &mut *event,
                None if is_rewritten(event, self.events_ahead(0)) => continue,
                None if !row.is_written_by(transaction, &later_commits) => continue,
                None => &mut *event,
            };

            is_batch_useful |= row.index > 0 || row.writer == transaction;
            row.fill(update, positions);
            largest_row = largest_row.max(update.text_bytes());
        }

        let rows_max = if is_batch_useful { BATCH_ROWS_MAX } else { 1 };
        self.reselect_rows_max = (BATCH_BYTES_MAX / largest_row.max(1)).min(rows_max);
        Ok(Reading::Done)
    }

    /// Buffers the messages that have arrived. Returns whether there may be more than the buffer takes.
    fn read_ahead(&mut self) -> bool {
        let mut bytes: usize = self.events_ahead(0).map(Event::text_bytes).sum();

        while self.lookahead.len() < LOOKAHEAD_MAX && bytes < BATCH_BYTES_MAX {
            let Some(message) = self.changes.try_recv() else { return false };

            bytes += message.event.text_bytes();
            self.lookahead.push_back(message);
        }
        true
    }

    fn events_ahead(&self, start: usize) -> impl Iterator<Item = &Event> {
        self.lookahead.range(start..).map(|Message { event, .. }| event)
    }

    fn transactions_ahead(&self) -> Vec<u32> {
        let id = |event: &Event| if let Event::Begin { transaction, .. } = event { Some(*transaction) } else { None };

        self.events_ahead(0).filter_map(id).collect()
    }

    /// Returns the index and the transaction of the next visible updates that omit the same value.
    fn following_updates(&self, relation: &Arc<Relation>, position: usize, skips_rewritten: bool) -> Vec<(usize, u32)> {
        let mut current = self.commit_wait.transaction();
        let mut updates = vec![];

        for (index, event) in self.events_ahead(0).enumerate() {
            match event {
                _ if updates.len() + 1 >= self.reselect_rows_max => break,
                Event::Begin { transaction, .. } if !self.commit_wait.has_seen(*transaction) => break,
                Event::Begin { transaction, .. } => current = *transaction,
                Event::Update { relation: other, .. }
                    if Arc::ptr_eq(other, relation)
                        && omitted_positions(event).contains(&position)
                        && !(skips_rewritten && is_rewritten(event, self.events_ahead(index + 1))) =>
                {
                    updates.push((index, current));
                }
                _ => {}
            }
        }
        updates
    }
}
