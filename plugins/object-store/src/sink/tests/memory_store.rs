//! An object store in memory, with multipart uploads and injected faults.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::store::{FileInfo, Progress, Rehearsal, StagedFile, Store, StoreError, StoreErrorKind, StoreResult, Upload};

#[derive(Default)]
pub struct StoreState {
    pub files: BTreeMap<String, Bytes>,
    /// The parts of each upload, by its staging path.
    pub uploads: BTreeMap<String, BTreeMap<usize, Bytes>>,
    /// The part sizes of each published file.
    pub part_sizes: BTreeMap<String, Vec<usize>>,
    /// The time of each file, which counts the writes.
    pub times: BTreeMap<String, i64>,
    /// Whether `stat` finds no file, as when it appears just afterwards.
    pub hides_files: bool,
    pub clock: i64,
    /// Whether publishing replaces even an exclusive file, as in GCS.
    pub lacks_preconditions: bool,
    /// Whether a missing upload counts as published, as in a file system.
    pub is_file_system: bool,
    pub replaced_files: usize,
    /// The paths whose next publication discards the upload, as S3 does after a conflict.
    pub conflicts: Vec<String>,
    pub min_part_size: usize,
    /// Operations that fail, with the kind of their error.
    pub failing: BTreeMap<&'static str, StoreErrorKind>,
    /// Whether requests wait without a response.
    pub hangs: bool,
    /// How many seconds a part takes, during which it makes progress.
    pub seconds_per_part: u32,
    pub rehearsals: usize,
    /// If set, requests are delayed and fail at random, before or after they take effect.
    pub chaos: Option<fastrand::Rng>,
}

impl StoreState {
    /// Returns whether a file was replaced.
    pub fn write(&mut self, path: &str, contents: Bytes) -> bool {
        self.clock += 1;
        self.times.insert(path.into(), self.clock);
        self.files.insert(path.into(), contents).is_some()
    }

    fn describe(&self, path: &str) -> FileInfo {
        FileInfo { path: path.into(), size: 0, modified: self.times.get(path).copied().unwrap_or(0) }
    }
}

#[derive(Clone, Default)]
pub struct MemoryStore(pub Arc<Mutex<StoreState>>);

impl MemoryStore {
    async fn request<T>(&self, name: &str, apply: impl FnOnce(&mut StoreState) -> StoreResult<T>) -> StoreResult<T> {
        while self.0.lock().hangs {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        if let Some(kind) = self.0.lock().failing.get(name) {
            return Err(StoreError::new(*kind, format!("{name} failed")));
        }
        self.cross_network().await?;
        let result = apply(&mut self.0.lock());
        self.cross_network().await?;
        result
    }

    async fn cross_network(&self) -> StoreResult<()> {
        let fault = self.0.lock().chaos.as_mut().map(|random| {
            let longest = if random.u8(..25) == 0 { 3000 } else { 10 };
            (Duration::from_millis(random.u64(..longest)), random.u8(..20) == 0)
        });
        let Some((delay, fails)) = fault else { return Ok(()) };
        tokio::time::sleep(delay).await;
        if fails { Err(StoreError::new(StoreErrorKind::Transient, "connection reset")) } else { Ok(()) }
    }
}

fn not_found() -> StoreError {
    StoreError::new(StoreErrorKind::NotFound, "not found")
}

#[async_trait]
impl Store for MemoryStore {
    fn url(&self, path: &str) -> String {
        format!("memory://{path}")
    }

    async fn put(&self, path: &str, contents: Bytes) -> StoreResult<()> {
        self.request("put", |state| Ok(state.write(path, contents))).await.map(drop)
    }

    async fn get(&self, path: &str, _range: Option<Range<u64>>) -> StoreResult<Bytes> {
        self.request("get", |state| state.files.get(path).cloned().ok_or_else(not_found)).await
    }

    async fn list(&self, directory: &str, after: Option<&str>) -> StoreResult<Vec<FileInfo>> {
        let prefix = format!("{directory}/");
        let is_listed = |path: &&String| path.starts_with(&prefix) && Some(path.as_str()) > after;
        self.request("list", |state| {
            Ok(state.files.keys().filter(is_listed).map(|path| state.describe(path)).collect())
        })
        .await
    }

    async fn stat(&self, path: &str) -> StoreResult<FileInfo> {
        self.request("stat", |state| {
            state.files.get(path).filter(|_| !state.hides_files).map(|_| state.describe(path)).ok_or_else(not_found)
        })
        .await
    }

    async fn delete(&self, paths: &[String]) -> StoreResult<()> {
        for path in paths {
            self.request("delete", |state| Ok(state.files.remove(path))).await?;
        }
        Ok(())
    }

    fn min_part_size(&self) -> usize {
        self.0.lock().min_part_size
    }

    async fn start_upload(&self, _path: &str, staging: &str) -> StoreResult<Box<dyn Upload>> {
        let start = |state: &mut StoreState| {
            state.files.insert(staging.into(), Bytes::new());
            Ok(state.uploads.insert(staging.into(), BTreeMap::new()))
        };
        self.request("start_upload", start).await?;
        Ok(Box::new(MemoryUpload { store: self.clone(), staging: staging.into() }))
    }

    async fn publish(&self, file: &StagedFile) -> StoreResult<()> {
        let publish = |state: &mut StoreState| {
            if let Some(index) = state.conflicts.iter().position(|path| *path == file.path) {
                state.conflicts.remove(index);
                state.uploads.remove(&file.staging);
                return Err(StoreError::new(StoreErrorKind::UploadLost, "conflict"));
            }
            let is_blocked = file.exclusive && !state.lacks_preconditions && state.files.contains_key(&file.path);
            if is_blocked && state.uploads.contains_key(&file.staging) {
                return Err(StoreError::occupied(&file.path));
            }
            let Some(parts) = state.uploads.remove(&file.staging) else {
                return (state.is_file_system || state.files.contains_key(&file.path))
                    .then_some(())
                    .ok_or_else(not_found);
            };
            let contents: Bytes = parts.values().flatten().copied().collect();
            assert_eq!(contents.len() as u64, file.size);
            state.part_sizes.insert(file.path.clone(), parts.values().map(Bytes::len).collect());
            state.replaced_files += usize::from(state.write(&file.path, contents));
            Ok(())
        };
        self.request("publish", publish).await
    }

    async fn discard(&self, staging: &str) -> StoreResult<()> {
        self.request("discard", |state| Ok(state.uploads.remove(staging))).await?;
        self.delete(&[staging.into()]).await
    }

    async fn rehearse_write(&self, _path: &str, _staging: &str) -> Rehearsal {
        let write = self.request("write_part", |_| Ok(())).await;
        self.0.lock().rehearsals += 1;
        Rehearsal::ended(write, Ok(()))
    }
}

struct MemoryUpload {
    store: MemoryStore,
    staging: String,
}

#[async_trait]
impl Upload for MemoryUpload {
    fn max_concurrency(&self) -> usize {
        3
    }

    async fn write_part(&self, number: usize, contents: Bytes) -> StoreResult<()> {
        let seconds = self.store.0.lock().seconds_per_part;
        for _ in 0..seconds {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Progress::current().advance();
        }
        let write = |state: &mut StoreState| {
            Ok(state.uploads.get_mut(&self.staging).ok_or_else(not_found)?.insert(number, contents))
        };
        self.store.request("write_part", write).await.map(drop)
    }

    async fn finish(&self) -> StoreResult<Vec<String>> {
        self.store.request("finish", |_| Ok(Vec::new())).await
    }
}
