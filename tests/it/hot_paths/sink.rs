//! Defines the sink workload whose instructions are counted. It delivers strings from a topic to a sink task. The
//! string converter costs almost nothing, so the counts reflect the task runner's overhead.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{Bytes, Props, SinkRecord, SinkTask, SinkTaskContext, async_trait};
use connect_node::backend::{ClientSettings, Isolation, NewTopic, ProducerRecord, embedded};
use connect_node::converters::simple_header::SimpleHeaderConverter;
use connect_node::converters::string::StringConverter;
use connect_node::metrics::{Metrics, TaskKind};
use connect_node::pipeline::{
    Control, Converters, Directive, ErrorHandling, GroupSharing, OffsetReset, PartitionSelector, SinkConverter,
    SinkSettings, SinkTaskRunner, TopicSubscription, TopicTracker, TransformChain,
};
use connect_node::storage::offset_file::FileOffsetStore;
use connect_node::storage::offset_store::ConnectorOffsets;
use tokio::sync::watch;
use tokio::time::Instant;

use super::records::{RECORDS, WORKLOAD_TIMEOUT, with_closed_tap};

const TOPIC: &str = "lines";
/// The maximum number of records per poll. It is small enough that most records are not in the first batch, as in any
/// busy sink.
const BATCH: usize = 50;

/// A sink task that stops its task runner after receiving all records.
struct CountingTask {
    count: u64,
    directive: watch::Sender<Directive>,
}

#[async_trait]
impl SinkTask for CountingTask {
    async fn initialize(&mut self, _: SinkTaskContext) -> connect_api::Result<()> {
        Ok(())
    }

    async fn start(&mut self, _: Props) -> connect_api::Result<()> {
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> connect_api::Result<()> {
        self.count += records.len() as u64;
        if self.count == RECORDS {
            self.directive.send_replace(Directive::Stop { deadline: Instant::now() + WORKLOAD_TIMEOUT, commit: false });
        }
        Ok(())
    }

    async fn stop(&mut self) -> connect_api::Result<()> {
        Ok(())
    }
}

/// Runs a sink task until it has received all records of a topic.
pub async fn run_sink(directory: &Path) {
    let backend = embedded::open(&directory.join("topics")).unwrap();
    let topic = NewTopic { name: TOPIC.into(), partitions: 1, replication_factor: 1, config: Default::default() };
    backend.admin().create_topic(&topic).await.unwrap();
    let line = |number: u64| ProducerRecord::keyed(TOPIC, number.to_string(), Some(Bytes::from(vec![b'x'; 100])));
    let writer = backend.writer(&ClientSettings::new(), 1 << 20).unwrap();
    assert_eq!(writer.send(&(0..RECORDS).map(line).collect::<Vec<_>>()).unwrap() as u64, RECORDS);
    writer.flush(WORKLOAD_TIMEOUT).await.unwrap();

    let string_converter = Box::<StringConverter>::default;
    let converters = Converters {
        key: string_converter(),
        value: string_converter(),
        header: Box::<SimpleHeaderConverter>::default(),
    };
    let backup_store = Arc::new(FileOffsetStore::open(&directory.join("copies")).unwrap());
    let metrics = Metrics::new().register_task(TOPIC, 0, TaskKind::Sink).metrics();
    let (directive, directives) = watch::channel(Directive::Run);
    let runner = SinkTaskRunner {
        task: Box::new(CountingTask { count: 0, directive }),
        packed_put: None,
        props: Props::new(),
        converter: SinkConverter::new(TransformChain::default(), converters).into(),
        topics: TopicTracker::disabled(),
        reader: backend.reader(&ClientSettings::new(), Isolation::ReadUncommitted).unwrap(),
        committed: backend.committed_offsets(),
        sharing: GroupSharing::new(|| None),
        offset_backups: Arc::new(ConnectorOffsets::new(backup_store, TOPIC)),
        admin: backend.admin(),
        selection: Arc::new(PartitionSelector::new(TopicSubscription::Listed(vec![TOPIC.into()]), 0, 1)),
        settings: SinkSettings {
            group: TOPIC.into(),
            reset: OffsetReset::Earliest,
            max_poll_records: BATCH,
            refresh_interval: Duration::from_secs(300),
            commit_timeout: WORKLOAD_TIMEOUT,
            task_commits_offsets: false,
        },
        errors: ErrorHandling::disabled(metrics.clone()),
        put_tolerance: None,
        commit: Arc::default(),
        control: Control::new(directives, with_closed_tap(), Box::new(|| WORKLOAD_TIMEOUT), Box::new(|_| ())),
        metrics,
    };
    runner.run().await.unwrap();
}
