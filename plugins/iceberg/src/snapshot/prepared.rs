//! Keeps a commit whose files are written until the catalog accepts it, so that a retry writes nothing.

use std::collections::HashMap;
use std::time::Duration;

use connect_failpoints::Failpoint;
use iceberg::spec::{SchemaRef, Snapshot, Summary, TableMetadata};
use tokio::time::Instant;
use uuid::Uuid;

use super::Edit;
use super::request::Request;
use crate::catalog::{Catalog, Table};
use crate::error::Result;
use crate::storage::TableStorage;

/// Uncommitted files that are older than this may have been removed as orphans.
pub(crate) const TRUSTED_AGE: Duration = Duration::from_secs(600);

/// A snapshot with all its files.
pub(super) struct PreparedCommit {
    pub parent: Parent,
    pub snapshot_id: i64,
    pub manifest_list: String,
    pub summary: Summary,
    pub schema: SchemaRef,
    pub properties: HashMap<String, String>,
    pub removed_properties: Vec<String>,
    /// Knows the files that were written for this commit only.
    pub storage: TableStorage,
    /// The files that are unused once it has succeeded.
    pub superseded: Vec<String>,
    pub prepared_at: Instant,
}

/// What the files of a commit assume about its table. The expiry of older snapshots changes none of it.
#[derive(PartialEq)]
pub(super) struct Parent {
    table_uuid: Uuid,
    snapshot_id: Option<i64>,
    next_sequence_number: i64,
    schema_id: i32,
    last_column_id: i32,
    spec_id: i32,
}

impl Parent {
    pub fn of(metadata: &TableMetadata) -> Parent {
        Parent {
            table_uuid: metadata.uuid(),
            snapshot_id: metadata.current_snapshot_id(),
            next_sequence_number: metadata.next_sequence_number(),
            schema_id: metadata.current_schema_id(),
            last_column_id: metadata.last_column_id(),
            spec_id: metadata.default_partition_spec_id(),
        }
    }
}

impl PreparedCommit {
    /// Makes one attempt. `table` is the latest version, which must still be the parent.
    pub async fn send(&self, catalog: &dyn Catalog, table: &Table) -> Result<Table> {
        let request = self.request(&table.metadata)?;

        Failpoint::IcebergCommit.hit();
        let table = catalog.commit(table, request.requirements, request.updates).await?;
        Failpoint::IcebergCommitted.hit();

        if let Err(error) = table.storage.delete(&self.superseded).await {
            tracing::debug!(table = %table.name, %error, "cannot delete unused files; upkeep will remove them");
        }

        Ok(table)
    }

    pub fn request<'a>(&self, metadata: &'a TableMetadata) -> Result<Request<'a>> {
        let mut request = Request::new(metadata);
        let schema = request.set_schema(&self.schema)?;

        // Time travel needs rising timestamps, even if the previous writer's clock was ahead. Each attempt takes a new
        // one, because catalogs reject a snapshot that is much older than the table's last update.
        let timestamp_ms = jiff::Timestamp::now().as_millisecond().max(metadata.last_updated_ms() + 1);

        let snapshot = Snapshot::builder()
            .with_snapshot_id(self.snapshot_id)
            .with_parent_snapshot_id(self.parent.snapshot_id)
            .with_sequence_number(self.parent.next_sequence_number)
            .with_timestamp_ms(timestamp_ms)
            .with_manifest_list(self.manifest_list.clone())
            .with_summary(self.summary.clone())
            .with_schema_id(schema.schema_id())
            .build();

        request.add_snapshot(snapshot)?;
        request.change_properties(self.removed_properties.clone(), self.properties.clone());
        Ok(request)
    }

    /// Returns whether another snapshot has taken its sequence number. No error proves that an attempt has failed, and
    /// neither does a missing snapshot, which may have expired while its files are still in use.
    fn has_lost(&self, metadata: &TableMetadata) -> bool {
        let mut snapshots = metadata.snapshots();
        let winner = snapshots.find(|snapshot| snapshot.sequence_number() == self.parent.next_sequence_number);

        metadata.uuid() == self.parent.table_uuid && winner.is_some_and(|it| it.snapshot_id() != self.snapshot_id)
    }
}

/// Holds a commit from its preparation until it has succeeded, or its table has changed.
#[derive(Default)]
pub(crate) struct PendingCommit(Option<Box<PreparedCommit>>);

impl PendingCommit {
    pub fn is_prepared(&self) -> bool {
        self.0.is_some()
    }

    pub async fn prepare(&mut self, edit: Edit) -> Result<()> {
        self.0 = Some(Box::new(edit.prepare().await?));
        Ok(())
    }

    /// Gives up a commit that cannot be sent for this version of its table. It has to precede each further attempt.
    pub async fn review(&mut self, table: &Table) -> Result<()> {
        let Some(commit) = &self.0 else { return Ok(()) };

        if commit.parent == Parent::of(&table.metadata) {
            if commit.prepared_at.elapsed() < TRUSTED_AGE || commit.storage.has_written_files().await? {
                return Ok(());
            }
        } else if commit.has_lost(&table.metadata) {
            commit.storage.delete_written().await;
        }

        self.0 = None;
        Ok(())
    }

    /// Makes one attempt with the prepared commit.
    pub async fn send(&mut self, catalog: &dyn Catalog, table: &Table) -> Result<Table> {
        let commit = self.0.as_ref().expect("the commit is prepared");
        let table = commit.send(catalog, table).await?;

        self.0 = None;
        Ok(table)
    }
}
