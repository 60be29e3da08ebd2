//! Tests the main loop with a source that uses the less common parts of the API. The integration tests run the example.

use std::io::Write;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use connect_api::{
    Acknowledgements, Condition, ConnectError, HealthReporter, Plugin, Props, Record, RecordMetadata, Remedy, Result,
    SchemaAndValue, SourceRecord, SourceTask, SourceTaskContext, async_trait,
};

use crate::link::read_frame;
use crate::protocol::{FromProgram, Instance, ToProgram, encode_frame};

/// Returns one record in a transaction, and then waits forever. It reports its notifications as conditions.
#[derive(Default)]
struct OneRecord {
    context: Option<SourceTaskContext>,
    is_done: bool,
}

struct Listener(HealthReporter);

impl Acknowledgements for Listener {
    fn acknowledged(&self, records: &[(u64, RecordMetadata)]) {
        self.0.set("stored", Condition::info(format!("stored at {}", records[0].1.offset)));
    }
}

#[async_trait]
impl SourceTask for OneRecord {
    fn allows_poll_ahead(&self) -> bool {
        true
    }

    fn acknowledgements(&self) -> Option<Arc<dyn Acknowledgements>> {
        Some(Arc::new(Listener(self.context.as_ref()?.health().clone())))
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.context = Some(context);
        Ok(())
    }

    async fn start(&mut self, _: Props) -> Result<()> {
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        if std::mem::replace(&mut self.is_done, true) {
            std::future::pending::<()>().await;
        }
        self.context.as_ref().unwrap().transaction_context().unwrap().abort_transaction();

        let record = Record::new("t", SchemaAndValue::new(None, "a"));
        Ok(vec![SourceRecord { source_partition: Arc::default(), source_offset: Arc::default(), record }])
    }

    fn take_bad_records(&mut self) -> Vec<(usize, ConnectError)> {
        vec![(0, ConnectError::data("a library's words"))]
    }

    async fn commit_record(&mut self, record: &SourceRecord, metadata: Option<RecordMetadata>) -> Result<()> {
        let message = format!("committed {} at {}", record.value.value, metadata.unwrap().offset);
        self.context.as_ref().unwrap().health().set("committed", Condition::info(message));
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

struct Worker {
    socket: UnixStream,
    conditions: Vec<String>,
}

impl Worker {
    fn send(&mut self, message: ToProgram, body: &[u8]) {
        self.socket.write_all(&encode_frame(&message, body).unwrap()).unwrap();
    }

    fn call(&mut self, message: ToProgram, body: &[u8]) -> (FromProgram, Bytes) {
        self.send(message, body);
        loop {
            match read_frame(&mut self.socket).unwrap().unwrap() {
                (FromProgram::Health(it), _) => {
                    self.conditions = it.conditions.into_values().map(|it| it.message).collect()
                }
                response => return response,
            }
        }
    }
}

#[tokio::test]
async fn source_gets_notifications_and_its_poll_can_be_cancelled() {
    const PLUGIN: Plugin = Plugin::source("One", || unreachable!(), "OneTask", || Box::<OneRecord>::default());
    let (socket, programs_end) = UnixStream::pair().unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();

    let worker = std::thread::spawn(|| {
        let mut worker = Worker { socket, conditions: Vec::new() };
        let plugin = Instance { class: "One".to_owned(), settings: Props::new() };
        let (started, _) =
            worker.call(ToProgram::StartSource { plugin, defines_transactions: true, accepts_failed: true }, &[]);
        assert!(matches!(
            started,
            FromProgram::SourceStarted { wants_acknowledgements: true, allows_poll_ahead: Some(true), .. }
        ));

        let (FromProgram::Records(polled), batch) = worker.call(ToProgram::Poll, &[]) else { panic!("no records") };
        assert_eq!((polled.commits, polled.aborts), (vec![], vec![1]));

        // The worker may guess from the plugin's words, but not from the SDK's.
        let (_, of_plugin) = polled.failed.into_iter().next().unwrap();
        let (FromProgram::Error(of_sdk), _) = worker.call(ToProgram::Put, &[]) else { panic!("no error") };
        assert_eq!(ConnectError::from(of_plugin).remedy(), Some(Remedy::Guess));
        assert_eq!(ConnectError::from(of_sdk).remedy(), Some(Remedy::Unknown));

        worker.send(ToProgram::Poll, &[]);
        worker.send(ToProgram::Acknowledged { stored: vec![(0, 0, 7)], left_out: Vec::new() }, &[]);
        assert!(matches!(worker.call(ToProgram::CancelPoll, &[]), (FromProgram::Records(_), body) if body.is_empty()));

        worker.send(ToProgram::CancelPoll, &[]);
        let (committed, _) = worker.call(ToProgram::CommitRecords { positions: vec![Some((0, 7))] }, &batch);
        assert!(matches!(committed, FromProgram::Ok));

        worker.conditions.sort();
        worker.conditions
    });

    crate::server::serve(programs_end, &[PLUGIN]).await.unwrap();
    assert_eq!(worker.join().unwrap(), ["committed a at 7", "stored at 7"]);
}
