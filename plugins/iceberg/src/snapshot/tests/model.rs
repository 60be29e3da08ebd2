//! Applies random commits, tags, rollbacks and upkeep, and compares every retained snapshot with a model.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fastrand::Rng;
use iceberg::spec::{MAIN_BRANCH, SnapshotRef, SnapshotRetention};

use super::lake::{Content, DAY_MS, Lake, now_ms, schema};
use crate::error::ErrorKind;
use crate::snapshot::Edit;
use crate::snapshot::manifests::{read_entries, read_list};
use crate::upkeep::Upkeep;

const STEPS: usize = 50;
const IDS: i64 = 150;

struct Model {
    lake: Lake,
    random: Rng,
    content: Content,
    /// The rows of each snapshot.
    history: BTreeMap<i64, Content>,
    /// The files of each snapshot that has been read.
    paths: BTreeMap<i64, Vec<String>>,
    references: BTreeMap<&'static str, i64>,
    /// The files of failed commits.
    orphans: BTreeSet<String>,
}

impl Model {
    async fn step(&mut self) {
        match self.random.u8(..20) {
            0 => self.replace().await,
            1 => self.lose_a_race().await,
            2 => self.point("tag", SnapshotRetention::Tag { max_ref_age_ms: None }).await,
            3 => self.point("branch", SnapshotRetention::branch(Some(2), None, None)).await,
            4 => self.roll_back().await,
            5..8 => self.expire().await,
            _ => self.change().await,
        }
    }

    fn random_rows(&mut self) -> Content {
        (0..self.random.u8(..20)).map(|_| (self.random.i64(0..IDS), self.random.u32(..).to_string())).collect()
    }

    fn random_snapshot(&mut self) -> SnapshotRef {
        let mut snapshots = Vec::from_iter(self.lake.table.metadata.snapshots());
        snapshots.sort_by_key(|snapshot| snapshot.sequence_number());

        self.random.choice(snapshots).unwrap().clone()
    }

    /// Records that all new snapshots must have the current rows.
    fn record(&mut self) {
        for snapshot in self.lake.table.metadata.snapshots() {
            self.history.entry(snapshot.snapshot_id()).or_insert_with(|| self.content.clone());
        }
    }

    async fn change(&mut self) {
        let rows = self.random_rows();
        let deleted = Vec::from_iter(self.random_rows().into_keys());
        self.lake.commit(&rows, &deleted, self.random.bool()).await;

        self.content.extend(rows);
        self.content.retain(|id, _| !deleted.contains(id));
        self.record();
    }

    /// Removes all rows, and switches to a schema that may be new, earlier or the same.
    async fn replace(&mut self) {
        let mut edit = Edit::load(&self.lake.table).await.unwrap();
        let schema = Arc::new(schema(self.random.i32(3..6)));
        edit.files.clear();
        edit.schema = Some(schema.clone());
        self.lake.table = edit.commit(&*self.lake.catalog).await.unwrap();

        let metadata = &self.lake.table.metadata;
        assert_eq!(metadata.current_schema().as_struct(), schema.as_struct());
        assert_eq!(metadata.current_snapshot().unwrap().schema_id(), Some(metadata.current_schema_id()));

        self.content.clear();
        self.record();
    }

    async fn lose_a_race(&mut self) {
        let rows = self.random_rows();
        let stale = self.lake.edit(&rows, &[], false).await;
        self.change().await;

        let error = stale.commit(&*self.lake.catalog).await.err().unwrap();
        assert_eq!(error.kind, ErrorKind::Conflict);
        self.orphans = &self.lake.stored_paths().await - &self.used_paths().await;
    }

    async fn point(&mut self, name: &'static str, retention: SnapshotRetention) {
        let id = self.random_snapshot().snapshot_id();
        self.lake.set_reference(name, id, retention).await;
        self.references.insert(name, id);
    }

    async fn roll_back(&mut self) {
        let id = self.random_snapshot().snapshot_id();
        self.lake.set_reference(MAIN_BRANCH, id, SnapshotRetention::branch(None, None, None)).await;
        self.content = self.history[&id].clone();
    }

    /// Runs the upkeep exactly one day after a random snapshot.
    async fn expire(&mut self) {
        let cutoff_ms = self.random_snapshot().timestamp_ms();
        let before = self.lake.table.metadata.clone();
        self.lake.maintain(cutoff_ms + DAY_MS).await.unwrap();

        for snapshot in before.snapshots().filter(|snapshot| snapshot.timestamp_ms() >= cutoff_ms) {
            assert!(self.lake.table.metadata.snapshot_by_id(snapshot.snapshot_id()).is_some());
        }
        self.check().await;
    }

    /// Checks a snapshot's rows, and returns its files.
    async fn read(&self, snapshot: &SnapshotRef) -> Vec<String> {
        let table = &self.lake.table;
        let expected = &self.history[&snapshot.snapshot_id()];
        let total = |name: &str| snapshot.summary().additional_properties[name].parse::<usize>().unwrap();

        assert_eq!(&self.lake.scan(snapshot.snapshot_id()).await, expected);
        assert_eq!(total("total-records") - total("total-position-deletes"), expected.len());
        assert!(
            total("total-delete-files") == 0 || table.metadata.properties()["write.delete.mode"] == "merge-on-read"
        );

        let mut paths = vec![snapshot.manifest_list().to_owned()];
        for manifest in read_list(table, snapshot).await.unwrap() {
            let entries = read_entries(table, &manifest).await.unwrap();
            paths.extend(entries.iter().map(|entry| entry.file.file_path().to_owned()));
            paths.push(manifest.manifest_path);
        }

        paths
    }

    /// Reads each snapshot only once. Files never change, so it stays right for as long as they exist.
    async fn used_paths(&mut self) -> BTreeSet<String> {
        let mut used = BTreeSet::new();

        for snapshot in self.lake.table.metadata.snapshots() {
            let paths = match self.paths.remove(&snapshot.snapshot_id()) {
                Some(paths) => paths,
                None => self.read(snapshot).await,
            };
            used.extend(paths.clone());
            self.paths.insert(snapshot.snapshot_id(), paths);
        }

        used
    }

    async fn check(&mut self) {
        self.record();

        for (name, id) in &self.references {
            assert_eq!(self.lake.table.metadata.snapshot_for_ref(name).unwrap().snapshot_id(), *id);
        }
        assert_eq!(self.lake.stored_paths().await, &self.used_paths().await | &self.orphans);
    }
}

async fn run(seed: u64) {
    let mode = if seed % 3 == 2 { "copy-on-write" } else { "merge-on-read" };
    let mut model = Model {
        lake: Lake::new(&[("write.delete.mode", mode)]).await,
        random: Rng::with_seed(seed),
        content: Content::new(),
        history: BTreeMap::new(),
        paths: BTreeMap::new(),
        references: BTreeMap::new(),
        orphans: BTreeSet::new(),
    };

    let mut upkeep = Upkeep::default();
    model.change().await;
    model.lake.maintain_with(&mut upkeep, now_ms()).await.unwrap();
    model.check().await;

    for _ in 0..STEPS {
        model.step().await;
    }

    model.lake.maintain_with(&mut upkeep, now_ms() + 4 * DAY_MS).await.unwrap();
    model.orphans.clear();
    model.paths.clear();
    model.check().await;

    // The main branch and the tag keep one snapshot each, and the other branch two.
    let files = Edit::load(&model.lake.table).await.unwrap().files;
    assert!(model.lake.table.metadata.snapshots().len() <= 4);
    assert!(files.len() <= 2 && files.iter().all(|file| file.deletes.files.is_empty()));
}

#[tokio::test]
async fn every_retained_snapshot_stays_right() {
    for seed in connect_test_size::seeds(0..30, 1) {
        println!("seed {seed}");
        run(seed).await;
    }
}
