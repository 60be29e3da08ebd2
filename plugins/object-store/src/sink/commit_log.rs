//! Implements the commit log of one Kafka partition, which makes the sink exactly-once.
//!
//! Files are uploaded invisibly. They are *committed* by a log entry that names them and the next offset, and only then
//! published. A new owner publishes the files of the last entry and resumes at its offset, so it never has to write the
//! same file again, and any rule can decide where files end.
//!
//! The name of an entry starts with the epoch of its owner, which fences former owners:
//!
//! * An owner writes an entry and then lists the log. The entry is *confirmed* if no later epoch is listed.
//! * A new owner writes a claim with a later epoch and then lists the log. It sees every confirmed entry, because the
//!   former owner would otherwise have seen the claim.
//! * The last entry may be unconfirmed, so the new owner copies it to its own epoch. It publishes or discards nothing
//!   until that copy is confirmed.
//!
//! These are the two phases of Paxos, with the store as the only acceptor. They need consistent listings, but no
//! conditional writes. docs/internals/formats.md describes the files.

mod columns;
mod entry;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use connect_api::TopicPartition;
use connect_failpoints::Failpoint;
use futures_util::future::try_join_all;

pub(super) use self::columns::ColumnDecision;
pub(super) use self::entry::Entry;
use super::client::StoreClient;
use crate::store::{Fault, FileInfo, StagedFile, StoreError, StoreErrorKind, StoreResult};

const ENTRY_EXTENSION: &str = "commit";

const CLAIM_EXTENSION: &str = "claim";

#[derive(Debug, thiserror::Error)]
pub(super) enum LogError {
    #[error("another task has claimed the partition")]
    Fenced,
    /// An upload was committed, and then removed by someone else.
    #[error(
        "the file {url} was committed, but neither it nor its upload exists. If the file was moved on purpose, stop \
         the connector and set the partition's offset to {next_offset}. If the store discarded the upload, as a lifecycle \
         rule does, set it to {first_offset} to write the records again"
    )]
    MissingFile { url: String, first_offset: i64, next_offset: i64 },
    #[error(
        "the file {url} already exists, and this connector's commit log has no record of writing it. It may be from an \
         earlier topic of the same name, from another connector, or from a Java sink that crashed. Move it away or \
         write to another directory, and restart the task. To replace existing files, stop the connector and set \
         its offsets"
    )]
    Occupied { url: String },
    /// The store has lost the uploads with these staging paths, and has published the other files of the entry.
    #[error("the store has discarded {} uploads instead of completing them", .0.len())]
    UploadsLost(Vec<String>),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The name of a claim or an entry. Names sort in the order of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LogName {
    epoch: u64,
    /// A random number that orders the owners that chose the same epoch.
    owner: u64,
    /// 0 for the claim.
    sequence: u64,
}

impl LogName {
    fn parse(path: &str) -> Option<Self> {
        let (stem, _) = path.rsplit('/').next()?.split_once('.')?;
        let mut numbers = stem.split('-');
        let mut number = |radix| u64::from_str_radix(numbers.next()?, radix).ok();
        let name = LogName { epoch: number(10)?, owner: number(16)?, sequence: number(10)? };
        path.ends_with(&name.file_name()).then_some(name)
    }

    fn file_name(self) -> String {
        let extension = if self.sequence == 0 { CLAIM_EXTENSION } else { ENTRY_EXTENSION };
        format!("{:010}-{:016x}-{:012}.{extension}", self.epoch, self.owner, self.sequence)
    }
}

/// The directories of a partition, and the names of one owner's uploads.
pub(super) struct LogPaths {
    log: String,
    uploads: String,
    owner: u64,
    next_upload: AtomicU64,
}

impl LogPaths {
    pub(super) fn new(directory: &str, partition: &TopicPartition) -> Arc<Self> {
        let directory = format!("{directory}/{}/{}", partition.topic, partition.partition);
        let (log, uploads) = (format!("{directory}/log"), format!("{directory}/uploads"));
        Arc::new(LogPaths { log, uploads, owner: fastrand::u64(..), next_upload: 0.into() })
    }

    /// Returns the partition that a path below `directory` belongs to.
    pub(super) fn partition_of(directory: &str, path: &str) -> Option<TopicPartition> {
        let mut segments = path.strip_prefix(directory)?.strip_prefix('/')?.split('/');
        Some(TopicPartition::new(segments.next()?, segments.next()?.parse().ok()?))
    }

    pub(super) fn log(&self) -> &str {
        &self.log
    }

    pub(super) fn new_staging_path(&self) -> String {
        format!("{}{}.upload", self.own_uploads(), self.next_upload.fetch_add(1, Ordering::Relaxed))
    }

    fn own_uploads(&self) -> String {
        format!("{}/{:016x}-", self.uploads, self.owner)
    }

    fn of(&self, name: LogName) -> String {
        format!("{}/{}", self.log, name.file_name())
    }
}

/// A commit log that this task has claimed.
pub(super) struct CommitLog {
    client: Arc<StoreClient>,
    paths: Arc<LogPaths>,
    /// The last name that this owner wrote.
    head: LogName,
    /// Files that can be deleted once the head is confirmed and published.
    obsolete: Vec<String>,
    /// The staging paths in the head until they are published. The task that adopts the head needs them.
    unpublished: BTreeSet<String>,
    /// False after the store has denied a deletion.
    may_delete: bool,
    has_former_owner: bool,
    /// Whether the owner of the last entry had removed what precedes it, which it does only after publishing its files.
    was_cleaned_up: bool,
    /// The time of the claim, by the store's clock.
    pub(super) claimed_at: i64,
}

impl CommitLog {
    /// Claims the log. Returns it with its last entry, which must be passed to [`CommitLog::adopt`].
    pub(super) async fn claim(
        client: Arc<StoreClient>,
        paths: Arc<LogPaths>,
    ) -> Result<(Self, Option<Entry>), LogError> {
        let head = LogName { epoch: 0, owner: paths.owner, sequence: 0 };
        let (obsolete, unpublished) = (Vec::new(), BTreeSet::new());
        let mut log = CommitLog {
            client,
            paths,
            head,
            obsolete,
            unpublished,
            may_delete: true,
            has_former_owner: false,
            was_cleaned_up: false,
            claimed_at: 0,
        };
        let last = log.list(&log.paths.log, None).await?.iter().filter_map(|path| LogName::parse(path)).max();
        log.head.epoch = last.map_or(1, |name| name.epoch.saturating_add(1));
        Failpoint::FileClaim.hit();
        log.put_head(Bytes::from_static(b"{}\n")).await?;
        Failpoint::FileClaimed.hit();

        let head = log.paths.of(log.head);
        let listed = log.list_files(&log.paths.log, None).await?;
        let claim = listed.iter().find(|file| file.path == head).map(|file| file.modified);
        let listed: Vec<String> = listed.into_iter().map(|file| file.path).collect();
        log.check_owner(&listed)?;
        // A later owner deletes this claim only after it has written to the log, and the listing would show that.
        log.claimed_at = claim.ok_or_else(|| log.inconsistent_listing())?;

        let names = || listed.iter().filter_map(|path| LogName::parse(path));
        let last = names().filter(|name| name.sequence > 0).max();
        // Any other owner may have added names after that cleanup.
        let is_of_last_owner =
            |name: &LogName| last.is_some_and(|last| (last.epoch, last.owner) == (name.epoch, name.owner));
        log.was_cleaned_up = names().filter(is_of_last_owner).min() == last;
        log.obsolete = listed.into_iter().filter(|path| *path < head).collect();
        log.has_former_owner = !log.obsolete.is_empty();
        let entry = match last {
            Some(name) => Some(log.read(name).await?),
            None => None,
        };
        Ok((log, entry))
    }

    /// Commits the last entry again in this epoch, publishes its files and discards the uploads of former owners.
    pub(super) async fn adopt(&mut self, mut entry: Entry) -> Result<(), LogError> {
        // Listed before the confirmation, so that these cannot include the uploads of a later owner.
        let mut uploads: BTreeSet<String> = self.list(&self.paths.uploads, None).await?.into_iter().collect();

        // A staging path disappears when its file is published, but a cleanup rule may have removed it too.
        let staged = entry.files.iter().map(|file| file.staging.clone());
        let missing_uploads: BTreeSet<String> = staged.filter(|staging| !uploads.remove(staging)).collect();
        entry.last_file = entry.published_file().map(str::to_owned);
        entry.files.retain(|file| !(self.was_cleaned_up && missing_uploads.contains(&file.staging)));

        let committed = self.commit_and_publish(&entry, &missing_uploads).await.map_err(|error| match error {
            LogError::UploadsLost(lost) => self.missing_file(&entry, &lost[0]),
            error => error,
        });
        if matches!(committed, Ok(()) | Err(LogError::MissingFile { .. })) {
            self.discard(uploads.iter()).await;
        }
        committed
    }

    /// Commits an entry and publishes its files.
    pub(super) async fn commit(&mut self, entry: &Entry) -> Result<(), LogError> {
        self.commit_and_publish(entry, &BTreeSet::new()).await
    }

    /// `missing_uploads` has the entry's staging paths that no longer exist.
    async fn commit_and_publish(&mut self, entry: &Entry, missing_uploads: &BTreeSet<String>) -> Result<(), LogError> {
        self.unpublished = entry.files.iter().map(|file| file.staging.clone()).collect();
        Failpoint::FileCommit.hit();
        self.append(entry).await?;
        Failpoint::FileCommitted.hit();
        self.confirm().await?;

        // A file that is missing or blocked must not keep the others from being published.
        let publish = |file| self.publish(file, entry, missing_uploads);
        let mut lost = Vec::new();
        for error in try_join_all(entry.files.iter().map(publish)).await?.into_iter().flatten() {
            match error {
                LogError::UploadsLost(uploads) => lost.extend(uploads),
                error => return Err(error),
            }
        }
        if !lost.is_empty() {
            self.obsolete.extend(self.unpublished.iter().filter(|staging| !lost.contains(staging)).cloned());
            return Err(LogError::UploadsLost(lost));
        }

        self.obsolete.extend(std::mem::take(&mut self.unpublished));
        Failpoint::FileCleanup.hit();
        self.delete_obsolete().await;

        // Without the cleanup, nothing would show that the files were published once a loader has moved them away.
        if !self.may_delete && !entry.files.is_empty() {
            self.append(&entry.successor()).await?;
        }
        Ok(())
    }

    async fn append(&mut self, entry: &Entry) -> Result<(), LogError> {
        self.obsolete.push(self.paths.of(self.head));
        self.head.sequence += 1;

        self.put_head(entry.encode().into()).await
    }

    /// Checks that no later owner has claimed the log.
    pub(super) async fn confirm(&self) -> Result<(), LogError> {
        self.check_owner(&self.list(&self.paths.log, Some(&self.paths.of(self.head))).await?)
    }

    /// Returns whether [`CommitLog::sweep`] can find anything to delete.
    pub(super) fn needs_sweeps(&self) -> bool {
        self.has_former_owner && self.may_delete && self.unpublished.is_empty()
    }

    /// Removes the uploads and entries that a former owner has added since the claim, as when it woke up from a freeze.
    /// That owner cannot remove them itself, because it does not know whether its last entry was adopted. The head must
    /// be published.
    pub(super) async fn sweep(&mut self) -> Result<(), LogError> {
        // Listed before the confirmation, so that these cannot include the uploads of a later owner.
        let (mut uploads, own) = (self.list(&self.paths.uploads, None).await?, self.paths.own_uploads());
        uploads.retain(|path| !path.starts_with(&own));
        let (listed, head) = (self.list(&self.paths.log, None).await?, self.paths.of(self.head));
        self.check_owner(&listed)?;
        self.discard(uploads.iter()).await;
        self.obsolete.extend(listed.into_iter().filter(|path| *path < head && LogName::parse(path).is_some()));
        self.delete_obsolete().await;
        Ok(())
    }

    /// Discards this owner's uploads that no entry names. No upload may be started afterwards.
    pub(super) async fn release(mut self) {
        let Ok(mut uploads) = self.list(&self.paths.uploads, None).await else { return };
        let prefix = self.paths.own_uploads();
        uploads.retain(|path| path.starts_with(&prefix) && !self.unpublished.contains(path));
        self.discard(uploads.iter()).await;
    }

    /// Publishes a file of `entry`. The inner error concerns only this file.
    async fn publish(
        &self,
        file: &StagedFile,
        entry: &Entry,
        missing_uploads: &BTreeSet<String>,
    ) -> StoreResult<Option<LogError>> {
        let url = || self.client.store.url(&file.path);
        let missing = || self.missing_file(entry, &file.staging);

        Failpoint::FilePublish.hit();
        match self.client.retry(|| self.client.store.publish(file)).await {
            Ok(()) => Failpoint::FilePublished.hit(),
            Err(error) if error.kind == StoreErrorKind::NotFound => return Ok(Some(missing())),
            Err(error) if error.kind == StoreErrorKind::Conflict => return Ok(Some(LogError::Occupied { url: url() })),
            Err(error) if error.kind == StoreErrorKind::UploadLost => {
                return Ok(Some(LogError::UploadsLost(vec![file.staging.clone()])));
            }
            Err(error) => return Err(error),
        }

        // A file system takes a missing staging file for a published one.
        let is_lost = missing_uploads.contains(&file.staging) && self.client.is_missing(&file.path).await?;
        Ok(is_lost.then(missing))
    }

    /// Returns the error for the file of `entry` that has this staging path.
    pub(super) fn missing_file(&self, entry: &Entry, staging: &str) -> LogError {
        let path = entry.files.iter().find(|file| file.staging == staging).map_or("", |file| &file.path);
        let Entry { first_offset, next_offset, .. } = *entry;

        LogError::MissingFile { url: self.client.store.url(path), first_offset, next_offset }
    }

    fn check_owner(&self, listed: &[String]) -> Result<(), LogError> {
        let is_fenced = listed.iter().filter_map(|path| LogName::parse(path)).any(|name| name > self.head);
        if is_fenced { Err(LogError::Fenced) } else { Ok(()) }
    }

    fn inconsistent_listing(&self) -> StoreError {
        let url = self.client.store.url(&self.paths.of(self.head));
        let message = format!(
            "the store does not list {url}, which was just written; the sink needs a store whose listings are \
             strongly consistent"
        );
        StoreError::new(StoreErrorKind::Permanent, message)
    }

    async fn list(&self, directory: &str, after: Option<&str>) -> StoreResult<Vec<String>> {
        Ok(self.list_files(directory, after).await?.into_iter().map(|file| file.path).collect())
    }

    async fn list_files(&self, directory: &str, after: Option<&str>) -> StoreResult<Vec<FileInfo>> {
        self.client.retry(|| self.client.store.list(directory, after)).await.map_err(name_setting)
    }

    async fn put_head(&self, contents: Bytes) -> Result<(), LogError> {
        let path = self.paths.of(self.head);
        self.client.retry(|| self.client.store.create(&path, contents.clone())).await.map_err(fenced_if_deleted)
    }

    async fn read(&self, name: LogName) -> Result<Entry, LogError> {
        let path = self.paths.of(name);
        let contents = self.client.retry(|| self.client.store.get(&path, None)).await.map_err(fenced_if_deleted)?;
        Entry::decode(&contents).map_err(|problem| {
            let message = format!("cannot read the commit log entry {}: {problem}", self.client.store.url(&path));
            StoreError::new(StoreErrorKind::Permanent, message).into()
        })
    }

    async fn delete_obsolete(&mut self) {
        let paths = std::mem::take(&mut self.obsolete);
        if self.may_delete && !paths.is_empty() {
            let deleted = self.client.retry(|| self.client.store.delete(&paths)).await;
            self.may_delete = deleted.inspect_err(warn_about_cleanup).is_ok();
        }
    }

    pub(super) async fn discard(&mut self, uploads: impl Iterator<Item = &String>) {
        let client = &self.client;
        if let Err(error) = try_join_all(uploads.map(|path| client.retry(|| client.store.discard(path)))).await {
            warn_about_cleanup(&error);
        }
    }
}

/// Only a later owner deletes the last entry, or the temporary file of a `put`.
fn fenced_if_deleted(error: StoreError) -> LogError {
    if error.kind == StoreErrorKind::NotFound { LogError::Fenced } else { name_setting(error).into() }
}

/// The policy of a Java sink often covers only the directories of its topics.
fn name_setting(mut error: StoreError) -> StoreError {
    if error.fault == Fault::Permission {
        error.message.push_str(", or set commit.log.dir to a directory in which that is allowed");
    }
    error
}

/// The permissions of a Java sink often do not include deletion, so a denied cleanup does not fail the task.
fn warn_about_cleanup(error: &StoreError) {
    tracing::warn!(%error, "cannot delete old commit log entries and uploads, so they will accumulate");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_sort_in_log_order() {
        let names = [(9, u64::MAX, 10), (10, 1, 0), (10, 1, 9), (10, 1, 10), (10, 0xa0, 0)]
            .map(|(epoch, owner, sequence)| LogName { epoch, owner, sequence });
        let paths = names.map(|name| format!("a.b/log/{}", name.file_name()));
        assert!(names.is_sorted() && paths.is_sorted());
        assert_eq!(paths.each_ref().map(|path| LogName::parse(path)), names.map(Some));
        assert_eq!(LogName::parse(&format!("{}.7.tmp", paths[2])), None);
    }
}
