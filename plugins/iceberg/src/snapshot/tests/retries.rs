//! Tests commits that the catalog does not accept at once.

use std::collections::HashMap;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use connect_positions::TargetName;
use iceberg::spec::Schema;
use iceberg::{TableRequirement, TableUpdate};

use super::lake::{Content, DAY_MS, Lake, now_ms};
use super::rows;
use crate::catalog::{Catalog, Table};
use crate::error::{Error, Result};
use crate::snapshot::{PendingCommit, TRUSTED_AGE};
use crate::upkeep::{self, Upkeep};

/// Fails each commit, either before or after it takes effect.
struct FailingCatalog {
    inner: Arc<dyn Catalog>,
    applies_commits: AtomicBool,
}

impl FailingCatalog {
    fn new(lake: &Lake) -> FailingCatalog {
        FailingCatalog { inner: lake.catalog.clone(), applies_commits: false.into() }
    }
}

#[async_trait]
impl Catalog for FailingCatalog {
    async fn load(&self, name: &TargetName) -> Result<Option<Table>> {
        self.inner.load(name).await
    }

    async fn create(&self, name: &TargetName, schema: Schema, properties: HashMap<String, String>) -> Result<Table> {
        self.inner.create(name, schema, properties).await
    }

    async fn commit(
        &self,
        table: &Table,
        requirements: Vec<TableRequirement>,
        updates: Vec<TableUpdate>,
    ) -> Result<Table> {
        if self.applies_commits.load(Ordering::Relaxed) {
            self.inner.commit(table, requirements, updates).await?;
        }
        Err(Error::other("the commit has failed"))
    }

    async fn drop_table(&self, table: &Table) -> Result<()> {
        self.inner.drop_table(table).await
    }

    async fn list_tables(&self) -> Result<Vec<TargetName>> {
        self.inner.list_tables().await
    }

    async fn check(&self) -> Result<()> {
        self.inner.check().await
    }
}

/// Returns a table with the rows 0 to 3, and a commit that rewrites a file to delete the first one.
async fn prepare_deletion() -> (Lake, PendingCommit) {
    let mut lake = Lake::new(&[]).await;
    lake.commit(&rows(0..2), &[], false).await;
    lake.commit(&rows(2..4), &[], false).await;

    let mut pending = PendingCommit::default();
    pending.prepare(lake.edit(&Content::new(), &[0], false).await).await.unwrap();
    (lake, pending)
}

#[tokio::test]
async fn rejected_commit_is_sent_again_after_an_expiry() {
    let (mut lake, mut pending) = prepare_deletion().await;
    assert!(pending.send(&FailingCatalog::new(&lake), &lake.table).await.is_err());

    assert_eq!(upkeep::expire(&*lake.catalog, &lake.table, now_ms() + 2 * DAY_MS).await.unwrap(), 1);
    lake.reload().await;
    let before = lake.stored_paths().await;

    pending.review(&lake.table).await.unwrap();
    lake.table = pending.send(&*lake.catalog, &lake.table).await.unwrap();

    assert_eq!(lake.scan(lake.head()).await, rows(1..4));
    assert_eq!(lake.stored_paths().await, before);
}

#[tokio::test]
async fn commit_that_has_lost_a_race_deletes_its_files() {
    let mut lake = Lake::new(&[]).await;
    lake.commit(&rows(0..2), &[], false).await;
    let edit = lake.edit(&Content::new(), &[0], false).await;

    lake.commit(&rows(2..4), &[], false).await;
    let before = lake.stored_paths().await;

    let mut pending = PendingCommit::default();
    pending.prepare(edit).await.unwrap();
    assert_ne!(lake.stored_paths().await, before);

    pending.review(&lake.table).await.unwrap();

    assert!(!pending.is_prepared());
    assert_eq!(lake.stored_paths().await, before);
}

#[tokio::test]
async fn commit_whose_response_was_lost_keeps_its_files() {
    for has_expired in [false, true] {
        let (mut lake, mut pending) = prepare_deletion().await;
        let catalog = FailingCatalog::new(&lake);
        catalog.applies_commits.store(true, Ordering::Relaxed);

        assert!(pending.send(&catalog, &lake.table).await.is_err());
        lake.reload().await;
        lake.commit(&rows(4..5), &[], false).await;

        if has_expired {
            lake.maintain(now_ms() + 2 * DAY_MS).await.unwrap();
        }
        pending.review(&lake.table).await.unwrap();

        assert!(!pending.is_prepared());
        assert_eq!(lake.scan(lake.head()).await, rows(1..5));
    }
}

#[tokio::test]
async fn old_commit_is_given_up_if_it_has_lost_a_file() {
    let (lake, mut pending) = prepare_deletion().await;
    tokio::time::pause();
    tokio::time::advance(TRUSTED_AGE * 2).await;
    tokio::time::resume();

    pending.review(&lake.table).await.unwrap();
    assert!(pending.is_prepared());

    let newest_data_file = lake.stored_paths().await.into_iter().rfind(|path| path.ends_with(".parquet"));
    fs::remove_file(newest_data_file.unwrap()).unwrap();

    pending.review(&lake.table).await.unwrap();
    assert!(!pending.is_prepared());
}

#[tokio::test]
async fn rejected_compaction_is_written_once() {
    let mut lake = Lake::new(&[]).await;
    for id in 0..8 {
        lake.commit(&rows(id..id + 1), &[], false).await;
    }

    let mut upkeep = Upkeep::default();
    let catalog = FailingCatalog::new(&lake);
    upkeep.run_at(&catalog, &lake.table, now_ms()).await.unwrap_err();
    let after_first_attempt = lake.stored_paths().await;

    upkeep.run_at(&catalog, &lake.table, now_ms()).await.unwrap_err();
    lake.maintain_with(&mut upkeep, now_ms()).await.unwrap();

    assert_eq!(lake.stored_paths().await, after_first_attempt);
    assert_eq!(lake.table.metadata.snapshots().len(), 9);
    assert_eq!(lake.scan(lake.head()).await, rows(0..8));
}
