//! Turns the transactions of the log into change events, or into marks.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use connect_sql::ErrorReason;

use super::emitter::{Emitter, Version};
use super::run::Run;
use super::scans::DeferredChange;
use super::takeover::skip_sent_rows;
use super::xa::Prepared;
use super::{Interruption, Result};
use crate::catalog::{self, Refined};
use crate::decode::TableMap;
use crate::log::{LogEvent, MapEvent, RowsEvent, RowsKind};
use crate::statement::classify;
use crate::table::{Change, TableDefinition, TableName};

/// A change of a key has two events.
const EVENTS_PER_CHANGE: u64 = 2;
const CACHED_MAPPINGS_MAX: usize = 20_000;

pub(super) const ROLLED_BACK: &str = "a transaction was rolled back after its rows were logged";

/// What to do with the rows that follow a table map.
struct Mapping {
    name: Arc<TableName>,
    /// `None` if the rows are not needed, or cannot be read.
    map: Option<TableMap>,
    /// `None` unless the table is selected. The error says why its rows cannot be sent.
    version: Option<std::result::Result<Arc<Version>, String>>,
    has_descendants: bool,
}

#[derive(Default)]
pub(super) struct Changes {
    /// By the bytes of their table maps.
    cache: HashMap<Vec<u8>, Arc<Mapping>>,
    /// The commit time of each table's last change since the previous report.
    changed_at: HashMap<Arc<TableName>, i64>,
    transaction: Transaction,
}

#[derive(Default)]
struct Transaction {
    id: u64,
    row_events: u64,
    has_statement: bool,
    has_cascade: bool,
    /// By table ID.
    mappings: HashMap<u64, Arc<Mapping>>,
    /// The index of each table's last event. Counting by table makes it independent of the table list.
    indexes: HashMap<Arc<TableName>, u64>,
}

impl Transaction {
    /// Returns `None` if its tables are unknown.
    fn to_prepared(&self) -> Option<Prepared> {
        let tables = self.mappings.values().map(|mapping| mapping.name.clone()).collect();

        (!self.has_statement).then_some(Prepared { tables, has_cascade: self.has_cascade })
    }
}

impl Changes {
    pub fn forget_mappings(&mut self, name: &TableName) {
        self.cache.retain(|_, mapping| *mapping.name != *name);
    }

    /// Must be called after a catalog check. It keeps what it can, because a new mapping needs queries on MariaDB.
    pub fn forget_outdated_mappings(&mut self, emitter: &Emitter) {
        self.cache.retain(|_, mapping| {
            let is_current = matches!(&mapping.version, Some(Ok(version)) if emitter.is_current(version));

            is_current && mapping.has_descendants == emitter.ledger.has_descendants(&mapping.name)
        });
    }

    pub fn take_change_times(&mut self) -> impl Iterator<Item = (Arc<TableName>, SystemTime)> {
        self.changed_at.drain().map(|(name, micros)| (name, system_time(micros)))
    }
}

impl Run<'_> {
    pub(super) async fn handle(&mut self, event: LogEvent) -> Result<()> {
        match event {
            LogEvent::Begin { id } => self.changes.transaction.id = id,
            LogEvent::Map(event) => {
                let mapping = match self.changes.cache.get(event.body()) {
                    Some(mapping) => mapping.clone(),
                    None => Box::pin(self.resolve(&event)).await?,
                };
                self.changes.transaction.mappings.insert(event.table_id, mapping);
            }
            LogEvent::Rows(event) => {
                if self.must_follow_scan(&event) {
                    Box::pin(self.finish_scan()).await?;
                }
                self.on_rows(&event);
            }
            LogEvent::Query(event) => {
                let statement = classify(&event, self.session.server());
                if self.scan.as_ref().is_some_and(|scan| statement.names(scan.table())) {
                    Box::pin(self.finish_scan()).await?;
                }

                self.changes.transaction.has_statement = true;
                self.on_statement(&event, statement);
            }
            LogEvent::Rollback => {
                self.changes
                    .transaction
                    .indexes
                    .keys()
                    .for_each(|name| self.emitter.ledger.mark_for_backfill(name, ROLLED_BACK));
            }
            LogEvent::XaPrepare(xid) => self.on_xa_prepare(xid, self.changes.transaction.to_prepared()),
            LogEvent::XaCommit(xid) => self.on_xa_commit(xid),
            LogEvent::XaRollback(xid) => self.on_xa_rollback(xid),
            LogEvent::End => self.end_transaction(),
            LogEvent::Progress => {}
            LogEvent::Unknown(cause) => self.emitter.ledger.mark_all_for_backfill(&cause),
        }
        Ok(())
    }

    fn must_follow_scan(&mut self, event: &RowsEvent) -> bool {
        let Some(scan) = &mut self.scan else { return false };
        let mapping = self.changes.transaction.mappings.get(&event.table_id);

        mapping.is_some_and(|mapping| *mapping.name == *scan.table()) && !scan.admit(event)
    }

    fn end_transaction(&mut self) {
        let Changes { transaction, changed_at, .. } = &mut self.changes;
        let time = self.stream.origin().time_micros;

        self.offset.end_transaction(transaction.id);

        changed_at.extend(transaction.indexes.drain().map(|(name, _)| (name, time)));
        transaction.mappings.clear();
        transaction.row_events = 0;
        transaction.has_statement = false;
        transaction.has_cascade = false;
    }

    async fn resolve(&mut self, event: &MapEvent) -> Result<Arc<Mapping>> {
        let Some(name) = event.name() else {
            let position = &self.stream.offset().position;
            return Err(Interruption::Damaged(format!("the binary log has a damaged table map after {position}")));
        };

        let is_selected = self.emitter.selects(&name);
        let has_descendants = self.emitter.ledger.has_descendants(&name);

        let server = self.session.server();
        let is_needed = is_selected || has_descendants;
        let mut map = is_needed.then(|| TableMap::parse(event, server.flavor, &server.collations));

        let version = match map.as_mut().filter(|_| is_selected) {
            Some(Ok(map)) => self.resolve_version(&mut map.definition).await?,
            Some(Err(cause)) => Some(Err(cause.clone())),
            None => None,
        };

        if self.changes.cache.len() >= CACHED_MAPPINGS_MAX {
            self.changes.cache.clear();
        }

        let map = map.and_then(|map| map.ok());
        let mapping = Arc::new(Mapping { name: Arc::new(name), map, version, has_descendants });

        self.changes.cache.insert(event.body().to_vec(), mapping.clone());
        Ok(mapping)
    }

    /// Returns a [`Mapping::version`], and states the definition if it is new.
    async fn resolve_version(
        &mut self,
        definition: &mut TableDefinition,
    ) -> Result<Option<std::result::Result<Arc<Version>, String>>> {
        let _waiting = self.context.health.waiting_for_response();

        let previous = self.emitter.last_definition(&definition.name);
        match catalog::refine(&mut self.session, definition, previous).await? {
            Refined::Table => {}
            Refined::Ignored => return Ok(None),
            Refined::Unsupported(cause) => return Ok(Some(Err(cause))),
        }

        let name = &definition.name;
        match self.emitter.version(name) {
            Some(version) if version.definition == *definition => return Ok(Some(Ok(version.clone()))),
            Some(_) => self.changes.forget_mappings(name),
            None => {}
        }

        // The log does not show which columns are generated.
        if self.emitter.factory.has_hiding_rules() {
            let current = match catalog::describe_one(&mut self.session, name).await?.transpose() {
                Err(error) if error.is_retriable() => return Err(error.into()),
                described => described.ok().flatten(),
            };
            self.emitter.factory.observe_logged(definition, current.as_ref());

            if self.emitter.factory.is_held_back(name) {
                self.catalog_checks.request(name);
                return Ok(None);
            }
        }

        // The log also has the tables that the user may not read.
        if !self.emitter.entry(name).was_defined() {
            self.catalog_checks.request(name);

            match self.session.execute(&format!("SELECT * FROM {} LIMIT 0", name.quoted())).await {
                Err(error) if error.reason() == ErrorReason::Unreachable => return Err(error.into()),
                Err(error) if error.reason() == ErrorReason::Rejected => return Ok(Some(Err(error.to_string()))),
                _ => {}
            }
        }

        Ok(Some(self.emitter.define(definition, self.stream.origin()).map_err(|error| error.to_string())))
    }

    fn on_rows(&mut self, event: &RowsEvent) {
        let transaction = &mut self.changes.transaction;
        transaction.row_events += 1;

        let was_sent = transaction.row_events <= self.offset.events;
        let sent_rows = if was_sent { 0 } else { std::mem::take(&mut self.offset.rows) };
        self.offset.events = self.offset.events.max(transaction.row_events);

        let Some(mapping) = transaction.mappings.get(&event.table_id).cloned() else {
            return self.emitter.ledger.mark_all_for_backfill("the binary log has rows without a table map");
        };

        let mut changes = Vec::new();
        let decoded = mapping.map.as_ref().map(|map| map.decode(event, &mut changes).map(|()| &map.definition));

        let may_hide_cascades = event.may_hide_cascades(self.session.server().flavor);
        if may_hide_cascades {
            self.emitter.ledger.expect_hidden_cascades();
        }

        if mapping.has_descendants {
            let is_delete = event.kind == RowsKind::Delete;
            let definition = decoded.as_ref().and_then(|decoded| decoded.as_ref().ok().copied());
            let rows = definition.zip(Some(&changes[..]));

            if may_hide_cascades {
                let has_cascade = self.on_parent_rows(&mapping.name, is_delete, rows);
                self.changes.transaction.has_cascade |= has_cascade;
            }
            if !is_delete {
                self.before_new_rows(&mapping.name, rows);
            }
        }

        match (&mapping.version, &decoded) {
            (None, _) => {}
            (Some(Err(cause)), _) | (_, Some(Err(cause))) => {
                if self.emitter.entry(&mapping.name).is_captured() {
                    self.catalog_checks.request(&mapping.name);
                }
                self.emitter
                    .ledger
                    .mark_for_backfill(&mapping.name, &format!("some of its changes cannot be read: {cause}"));
            }
            (Some(Ok(version)), _) => {
                // Without a key, the first copy would duplicate these rows.
                if was_sent || (version.definition.key.is_empty() && self.emitter.entry(&mapping.name).is_new()) {
                    changes.clear();
                }
                skip_sent_rows(&mut changes, sent_rows, &version.definition.key);

                self.batch_bytes += event.body.len();
                self.push_changes(mapping.name.clone(), version, changes);
            }
        }
    }

    pub(super) fn push_changes(&mut self, name: Arc<TableName>, version: &Arc<Version>, changes: Vec<Change>) {
        self.copies.on_changes(&name, &changes);

        let transaction = &mut self.changes.transaction;
        let mut scan = self.scan.as_mut().filter(|scan| *scan.table() == *name);
        let index = transaction.indexes.entry(name).or_default();

        for change in changes {
            *index += EVENTS_PER_CHANGE;

            let position = self.offset.position(transaction.id, *index);
            let origin = self.stream.origin();

            match &mut scan {
                Some(scan) if scan.precedes(matches!(change, Change::Insert(_))) => {
                    scan.defer(DeferredChange { version: version.clone(), change, origin: origin.clone(), position });
                }
                _ => self.emitter.push_change(version, change, origin, Some(position)),
            }
        }
    }
}

pub(super) fn system_time(micros: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_micros(micros.try_into().unwrap_or_default())
}
