//! Reports a task's unpublished records, and checks that the store would accept them while they wait in open files.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use connect_api::{Backlog, Condition, HealthReporter};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::client::StoreClient;
use super::open_files::OpenFiles;
use crate::skips::SkipWarning;
use crate::store::{Progress, StoreErrorKind};

const CONDITION: &str = "write";

const GAP_CONDITION: &str = "gap";

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Records that `put` has accepted, but that are in no visible file.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Unpublished {
    pub(super) records: u64,
    pub(super) bytes: u64,
    /// When the first of them was accepted.
    pub(super) since: Option<Instant>,
}

impl std::iter::Sum for Unpublished {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Unpublished::default(), |total, part| Unpublished {
            records: total.records + part.records,
            bytes: total.bytes + part.bytes,
            since: total.since.into_iter().chain(part.since).min(),
        })
    }
}

impl Unpublished {
    fn to_backlog(self) -> Backlog {
        let backlog = Backlog::default().with_records(self.records).with_bytes(self.bytes);

        self.since.map_or(backlog, |since| backlog.with_oldest(SystemTime::now() - since.elapsed()))
    }
}

/// Runs until it is dropped. `check_interval` is how long records wait in open files before the task checks the store,
/// and the time between such checks.
pub(super) async fn run(
    files: Arc<Mutex<OpenFiles>>,
    client: Arc<StoreClient>,
    health: HealthReporter,
    check_interval: Option<Duration>,
) {
    let report = async {
        let (mut drops, mut gaps) = (SkipWarning::default(), SkipWarning::named(GAP_CONDITION));
        loop {
            inspect(&mut files.lock(), &health, &mut drops);
            report_gaps(&mut files.lock(), &health, &mut gaps);
            sleep(REPORT_INTERVAL).await;
        }
    };

    let check = async {
        if let Some(interval) = check_interval {
            probe_while_buffering(&files, &client, &health, interval).await;
        }
    };

    tokio::join!(report, check);
}

fn report_gaps(files: &mut OpenFiles, health: &HealthReporter, gaps: &mut SkipWarning) {
    for warning in files.partitions.values_mut().filter_map(|writer| writer.warning.take()) {
        gaps.raise(health, format!("the task {warning}"));
    }

    gaps.clear_if_old(health);
}

fn inspect(files: &mut OpenFiles, health: &HealthReporter, drops: &mut SkipWarning) {
    // The committer reports the error of an upload only when its file has ended.
    if files.partitions.values().any(|writer| writer.batch().has_failed_upload()) {
        files.finish_batches_or_fail(|writer| writer.batch().has_failed_upload());
    }

    let parts = files.partitions.values_mut().flat_map(|writer| [writer.in_flight(), writer.batch().unpublished()]);
    health.set_backlog(Some(parts.sum::<Unpublished>().to_backlog()));

    let dropped = files.rejections.dropped;
    drops.update(health, dropped, || format!("has dropped {dropped} records that cannot be written"));
}

/// What a task does with the store.
enum Activity {
    /// No record has been waiting for long.
    Idle,
    /// Files are being published, which shows whether the store works.
    Publishing,
    /// Records are waiting in the open file at `path`.
    Buffering { path: String, staging: String },
}

fn activity(files: &mut OpenFiles, interval: Duration) -> Activity {
    if files.partitions.values_mut().any(|writer| writer.in_flight().records > 0) {
        return Activity::Publishing;
    }

    let is_old = |since: Instant| since.elapsed() >= interval;
    let waiting = files.partitions.values().find(|writer| writer.batch().unpublished().since.is_some_and(is_old));

    waiting
        .and_then(|writer| Some((writer.batch().any_path(&files.rules)?, writer.new_staging_path())))
        .map_or(Activity::Idle, |(path, staging)| Activity::Buffering { path, staging })
}

async fn probe_while_buffering(
    files: &Mutex<OpenFiles>,
    client: &StoreClient,
    health: &HealthReporter,
    interval: Duration,
) {
    loop {
        let activity = activity(&mut files.lock(), interval);

        let pause = match activity {
            Activity::Publishing => REPORT_INTERVAL,
            Activity::Idle => {
                health.clear(CONDITION);
                REPORT_INTERVAL
            }
            Activity::Buffering { path, staging } => {
                probe(client, &path, &staging, health).await;
                interval
            }
        };

        sleep(pause).await;
    }
}

/// The client reports an outage by itself, so only a refusal is reported here.
async fn probe(client: &StoreClient, path: &str, staging: &str, health: &HealthReporter) {
    // The rehearsal outlives a task that stops, so that it can still undo its write.
    let rehearse = || async {
        let (store, path, staging) = (client.store.clone(), path.to_owned(), staging.to_owned());
        let rehearsal = Progress::current().observe(async move { store.rehearse_write(&path, &staging).await });

        tokio::spawn(rehearsal).await.map_or(Ok(()), |rehearsal| rehearsal.write)
    };
    let written = client.retry(rehearse).await;

    match written {
        Err(error) if error.kind == StoreErrorKind::Permanent => {
            let message = format!("{} refuses writes: {}", client.store.url(""), error.without_location());
            let mut condition = Condition::blocked(message);
            condition.remedy = error.suggested_remedy();

            health.set(CONDITION, condition);
        }
        _ => health.clear(CONDITION),
    }
}
