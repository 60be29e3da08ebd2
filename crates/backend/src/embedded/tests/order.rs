//! Tests that the embedded store preserves record order. Records that fail with an I/O error are resent, as tasks do,
//! and no later record may overtake them.

use super::*;

const RECORDS: usize = 4000;
/// Number of records per `send`.
const RECORDS_PER_SEND: usize = 10;
/// The limit on bytes in flight. It is small in order to produce many separate database commits.
const MAX_BYTES: usize = 500;

/// Sends numbered records until all are acknowledged. After a failure, waits for all in-flight records before sending
/// more. Returns the number of failed records.
async fn send_all(writer: &Arc<dyn RecordWriter>, disk: &SimulatedDisk, random: &mut fastrand::Rng) -> usize {
    let records: Vec<_> = (0..RECORDS).map(|number| keyed("k", Some(&number.to_string()), 1)).collect();
    let (mut unsent, mut sent, mut failures) = ((0..RECORDS).collect::<Vec<_>>(), Vec::new(), 0);
    let (mut acks, mut first_sequence, mut draining) = (Vec::new(), 0, false);
    // `unsent` is a stack of record numbers. `sent` holds (record number, is stored), starting at `first_sequence`.
    unsent.reverse();
    // Keep looping after everything is sent, until the remaining acknowledgements have arrived.
    while !unsent.is_empty() || draining || sent.iter().any(|(_, is_stored)| !is_stored) {
        if !draining {
            let batch: Vec<_> =
                unsent.iter().rev().take(RECORDS_PER_SEND).map(|number| records[*number].clone()).collect();
            let accepted = writer.send(&batch).unwrap();
            sent.extend(unsent.drain(unsent.len() - accepted..).rev().map(|number| (number, false)));
        }
        tokio::task::yield_now().await;
        // Read `in_flight` before taking the acknowledgements, so that an acknowledgement arriving in between is picked
        // up in the next iteration.
        let all_acked = writer.in_flight() == 0;
        writer.take_acks(&mut acks);
        for ack in acks.drain(..) {
            match ack {
                Ack::Delivered { first, count, .. } => {
                    let from = (first - first_sequence) as usize;
                    sent[from..from + count as usize].iter_mut().for_each(|(_, is_stored)| *is_stored = true);
                }
                Ack::Failed { error, .. } => {
                    assert!(error.is_retriable() || matches!(error, crate::BackendError::Purged), "{error:?}");
                    (draining, failures) = (true, failures + 1);
                }
            }
        }
        if draining && all_acked {
            first_sequence += sent.len() as u64;
            let to_resend = sent.drain(..).filter(|(_, is_stored)| !is_stored).map(|(number, _)| number);
            unsent.extend(to_resend.collect::<Vec<_>>().into_iter().rev());
            draining = false;
        }
        if random.usize(..20) == 0 {
            disk.fail_after(random.usize(..40), random.bool());
        }
    }
    failures
}

#[tokio::test]
async fn resent_records_are_not_overtaken() {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    let mut random = fastrand::Rng::with_seed(7);
    let writer = backend.writer(&ClientSettings::new(), MAX_BYTES).unwrap();
    let failures = send_all(&writer, &disk, &mut random).await;
    assert!(failures > 0, "no record hit an injected error");
    let mut next = 0;
    for value in values(&backend, Isolation::ReadCommitted).await {
        let number: usize = value.parse().unwrap();
        assert!(number <= next, "record {number} overtook record {next}");
        next = next.max(number + 1);
    }
    assert_eq!(next, RECORDS);
}

/// Cached records are delivered immediately, but they must not starve a partition that has to be read from the store.
#[tokio::test]
async fn busy_partition_does_not_starve_uncached_partition() {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    send(&writer(&backend), &[keyed("k", Some("old"), 1)]).await;
    drop(backend);
    // No rows are cached now.
    let backend = start(&disk.after_power_loss()).unwrap();
    let live = writer(&backend);
    let new = || [ProducerRecord::keyed("live", "k", Some("new".into()))];
    send(&live, &new()).await;
    let (old, busy_partition) = (TopicPartition::new(TOPIC, 0), TopicPartition::new("live", 0));
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    reader.assign(&[(busy_partition, StartOffset::Beginning), (old.clone(), StartOffset::Beginning)]).unwrap();
    let mut batch = ReadBatch::default();
    for _ in 0..20 {
        reader.read(&mut batch, 1, TIMEOUT).await.unwrap();
        if reader.position(&old) == Some(1) {
            return;
        }
        send(&live, &new()).await;
    }
    panic!("the old record was not delivered");
}
