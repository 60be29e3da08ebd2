//! Tests how a delivery reacts to acknowledgements and to batches that are too large.

use async_trait::async_trait;
use connect_api::FieldMap;

use super::*;
use connect_backend::ProducerRecord;
use connect_metrics::{Metrics, TaskKind};

/// A value of `reductions_needed` for a writer that cannot reduce its batch size.
const CANNOT_REDUCE: u32 = 3;

/// A writer that fails all records until its batches are small enough.
struct SizeLimitedWriter {
    /// How many times the batch size must be reduced. See also `CANNOT_REDUCE`.
    reductions_needed: u32,
    sent: Mutex<u64>,
    acks: Mutex<Vec<Ack>>,
}

impl SizeLimitedWriter {
    fn writer(reductions_needed: u32) -> Arc<dyn RecordWriter> {
        Arc::new(SizeLimitedWriter { reductions_needed, sent: Mutex::default(), acks: Mutex::default() })
    }
}

#[async_trait]
impl RecordWriter for SizeLimitedWriter {
    fn send(&self, records: &[ProducerRecord]) -> connect_backend::Result<usize> {
        let mut sent = self.sent.lock();
        for _ in records {
            let sequence = *sent;
            self.acks.lock().push(match self.reductions_needed {
                0 => Ack::Delivered { first: sequence, count: 1, partition: 0, offset: sequence as i64 },
                _ => Ack::Failed { sequence, error: BackendError::BatchTooLarge("too large".into()), partition: None },
            });
            *sent += 1;
        }
        Ok(records.len())
    }
    fn take_acks(&self, acks: &mut Vec<Ack>) {
        acks.append(&mut self.acks.lock());
    }
    async fn changed(&self) {}
    fn in_flight(&self) -> usize {
        0
    }
    fn with_smaller_batches(&self) -> Option<connect_backend::Result<Arc<dyn RecordWriter>>> {
        (self.reductions_needed != CANNOT_REDUCE).then(|| Ok(SizeLimitedWriter::writer(self.reductions_needed - 1)))
    }
    async fn flush(&self, _: Duration) -> connect_backend::Result<()> {
        Ok(())
    }
    fn purge(&self) {}
    fn revoke(&self) {}
}

/// Sends three records and waits until they are stored or the task fails.
fn send_with_reductions(reductions_needed: u32) -> Result<(), Failure> {
    let metrics = Metrics::new().register_task("choosy", 0, TaskKind::Source).metrics();
    let make_writer: WriterFactory = Box::new(move || Ok(SizeLimitedWriter::writer(reductions_needed)));
    let delivery = Delivery::new(make_writer, metrics).unwrap();
    let outgoing = |number: i64| OutgoingRecord {
        record: ProducerRecord::keyed("t", "key", None),
        source_partition: Arc::new(FieldMap::new().with("file", "f")),
        source_offset: Arc::new(FieldMap::new().with("position", number)),
        is_dead_letter: false,
    };
    delivery.submit((0..3).map(|number| Some(outgoing(number))).collect())?;
    while !delivery.is_idle() {
        delivery.process_acks_and_send()?;
    }
    Ok(())
}

#[test]
fn oversized_batches_are_resent_smaller_until_minimum_size() {
    send_with_reductions(0).unwrap();
    send_with_reductions(2).unwrap();
    let failure = send_with_reductions(CANNOT_REDUCE).unwrap_err();
    assert!(failure.message.contains("Kafka rejected a record: too large"), "{failure:?}");
}
