//! Reads from a store that fails or changes between requests.

use std::ops::Range;
use std::sync::atomic::AtomicUsize;

use bytes::Bytes;

use super::*;
use crate::store::{
    Fault, FileInfo, Rehearsal, StagedFile, StoreError, StoreErrorKind, StoreResult, StoreSettings, Upload,
};

/// A local directory that calls a function before each read, with the number of earlier reads and the range.
struct HookedStore<F> {
    inner: Arc<dyn Store>,
    reads: AtomicUsize,
    before_read: F,
}

#[async_trait]
impl<F: Fn(usize, Range<u64>) -> StoreResult<()> + Send + Sync> Store for HookedStore<F> {
    fn url(&self, path: &str) -> String {
        self.inner.url(path)
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> StoreResult<Bytes> {
        (self.before_read)(self.reads.fetch_add(1, Relaxed), range.clone().expect("every read should have a range"))?;
        self.inner.get(path, range).await
    }

    async fn list(&self, directory: &str, after: Option<&str>) -> StoreResult<Vec<FileInfo>> {
        self.inner.list(directory, after).await
    }

    async fn put(&self, _path: &str, _contents: Bytes) -> StoreResult<()> {
        panic!("the source must not write")
    }

    async fn delete(&self, _paths: &[String]) -> StoreResult<()> {
        panic!("the source must not write")
    }

    fn min_part_size(&self) -> usize {
        0
    }

    async fn start_upload(&self, _path: &str, _staging: &str) -> StoreResult<Box<dyn Upload>> {
        panic!("the source must not write")
    }

    async fn publish(&self, _file: &StagedFile) -> StoreResult<()> {
        panic!("the source must not write")
    }

    async fn discard(&self, _staging: &str) -> StoreResult<()> {
        panic!("the source must not write")
    }

    async fn rehearse_write(&self, _path: &str, _staging: &str) -> Rehearsal {
        panic!("the source must not write")
    }
}

async fn start(
    fixture: &Fixture,
    settings: Settings<'_>,
    before_read: impl Fn(usize, Range<u64>) -> StoreResult<()> + Send + Sync + 'static,
) -> Runner {
    let inner = StoreSettings::local(fixture.directory.path()).open().unwrap();
    let store = Arc::new(HookedStore { inner, reads: AtomicUsize::new(0), before_read });
    let task = ObjectStoreSourceTask { store: Some(store), ..Default::default() };
    SourceRunner::start(task, fixture.props(settings), &fixture.offsets).await.unwrap()
}

/// Returns the next error, and the number of records before it.
async fn next_error(runner: &mut Runner) -> (ConnectError, usize) {
    let mut count = 0;
    let poll = async {
        loop {
            match runner.poll().await {
                Ok(batch) => count += batch.len(),
                Err(error) => return error,
            }
        }
    };
    (timeout(Duration::from_secs(10), poll).await.unwrap(), count)
}

#[tokio::test]
async fn transient_errors_are_shown_and_retried() {
    let fixture = Fixture::new();
    fixture.write("a.jsonl", "1\n");
    let outage = Arc::new(());
    let lasts = Arc::downgrade(&outage);
    let fail = move |_, _| lasts.upgrade().map_or(Ok(()), |_| Err(StoreError::new(StoreErrorKind::Transient, "busy")));
    let mut runner = start(&fixture, &[], fail).await;
    let (error, _) = next_error(&mut runner).await;
    assert!(error.is_retriable() && error.message() == "busy", "{error}");
    drop(outage);
    assert_eq!(numbers(&runner.poll_until(|records| !records.is_empty()).await.unwrap()), [1]);
}

#[tokio::test]
async fn unread_files_are_the_backlog_until_the_task_has_caught_up() {
    let fixture = Fixture::new();
    fixture.write("a.jsonl", "1\n2\n");
    let outage = Arc::new(());
    let lasts = Arc::downgrade(&outage);
    let fail = move |_, _| lasts.upgrade().map_or(Ok(()), |_| Err(StoreError::new(StoreErrorKind::Transient, "busy")));
    let mut runner = start(&fixture, &[("scan.interval.ms", "60000")], fail).await;
    let health = runner.context().health().clone();

    next_error(&mut runner).await;
    let report = health.report();
    assert_eq!((report.backlog.unwrap().bytes, report.caught_up), (Some(4), None));
    assert!(report.backlog.unwrap().oldest.is_some() && report.conditions.is_empty(), "{report:?}");

    drop(outage);
    runner.poll_until(|_| health.report().caught_up.is_some()).await.unwrap();
    assert_eq!(health.report().backlog.unwrap().records, Some(0));
    assert_eq!(health.report().caught_up.unwrap().1.as_secs() / 60, 1);
}

#[tokio::test(start_paused = true)]
async fn task_is_blocked_until_the_store_has_responded() {
    let (health, store) = (connect_api::HealthReporter::default(), StoreSettings::local("/data").open().unwrap());
    let client = StoreClient::new(store, Duration::from_millis(200), health.clone());
    let message = || health.report().conditions.into_iter().next().map(|(condition, _)| condition.message);

    client.report_connecting();
    assert_eq!(message().as_deref(), Some("connecting to file:///data/"));

    let started = tokio::time::Instant::now();
    let request = || async {
        match started.elapsed().as_secs() {
            0..60 => Err(StoreError::new(StoreErrorKind::Transient, "refused").at("list", "a/secret/path")),
            _ => Ok(()),
        }
    };
    let observe = async {
        tokio::time::sleep(Duration::from_secs(8)).await;
        message()
    };

    let (result, during) = tokio::join!(client.retry(request), observe);
    assert_eq!(during.as_deref(), Some("requests to file:///data/ keep failing: refused"));
    assert_eq!((result.is_ok(), message()), (true, None));
}

#[tokio::test]
async fn permanent_errors_are_not_tolerated() {
    for path in ["a.jsonl", "a.parquet"] {
        let fixture = Fixture::new();
        fixture.write(path, "1\n".repeat(20));
        let deny = |_, _| Err(StoreError::new(StoreErrorKind::Permanent, "denied"));
        let (error, _) = next_error(&mut start(&fixture, &[("errors.tolerance", "all")], deny).await).await;
        assert!(!error.is_retriable() && error.message() == "denied", "{error}");
    }
}

#[tokio::test]
async fn archived_object_is_skipped_with_a_warning() {
    let fixture = Fixture::new();
    fixture.write("a.jsonl", "1\n");
    fixture.write("b.jsonl", "2\n");
    let archived = StoreError::with_remedy(StoreErrorKind::Permanent, Fault::File, "archived", "restore it");
    let fail_first = move |reads, _| if reads == 0 { Err(archived.clone()) } else { Ok(()) };
    let mut runner = start(&fixture, &[("errors.tolerance", "all")], fail_first).await;

    assert_eq!(numbers(&runner.poll_until(|records| !records.is_empty()).await.unwrap()), [2]);

    runner.poll().await.unwrap();
    assert!(runner.context().health().report().conditions[0].0.message.contains("a.jsonl is not read"));
}

#[tokio::test]
async fn a_big_file_is_read_in_ranges_and_never_mixed_with_its_replacement() {
    const ROW_BYTES: usize = 1 << 20;
    for (replacement, expected) in [(Some(7), "has changed"), (Some(1), "has changed"), (None, "was deleted")] {
        let fixture = Fixture::new();
        let mut row = vec![b'a'; ROW_BYTES];
        row[ROW_BYTES - 1] = b'\n';
        fixture.write("a", row.repeat(6));
        let path = fixture.directory.path().join("a");
        let replace = move |reads, range: Range<u64>| {
            assert!(range.end - range.start <= 4 << 20);
            match (reads, replacement) {
                (1, Some(rows)) => fs::write(&path, row.repeat(rows)).unwrap(),
                (1, None) => fs::remove_file(&path).unwrap(),
                _ => {}
            }
            Ok(())
        };
        let (error, count) = next_error(&mut start(&fixture, &[("format", "bytes")], replace).await).await;
        assert!(error.message().contains(expected), "{error}");
        assert_eq!(count, 4);
    }
}
