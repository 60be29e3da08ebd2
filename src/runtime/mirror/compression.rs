//! Compresses the copies of a mirror once a record needs that to fit into its remote topic.
//!
//! A topic's limit applies to compressed batches, so a source topic can hold records that are far larger. A task that
//! copies record by record does not learn their codec. It uses gzip, which every consumer can read. That is slow, so it
//! starts only with the first such record.

use std::collections::BTreeSet;
use std::io::Write;

use connect_backend::{ClientSettings, ProducerRecord};
use connect_pipeline::CompressedFit;
use flate2::write::GzEncoder;
use parking_lot::Mutex;

const COMPRESSION_TYPE: &str = "compression.type";
/// The most that a batch and the fields of its one record add to the compressed data.
const BATCH_OVERHEAD_BYTES: usize = 128;

/// The connectors that need compression. This outlives their tasks, because a producer cannot change its codec.
static COMPRESSING: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// The compression of one run of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Compression {
    /// The user has chosen a codec, or none.
    Configured,
    /// Off, until a record of the connector with this identity needs it.
    OnDemand(String),
    /// A record has needed it.
    Gzip,
}

impl Compression {
    /// Returns the compression for the next run of a task. `connector` identifies its connector within the process.
    pub fn of(connector: &str, producer: &ClientSettings) -> Compression {
        if producer.contains_key(COMPRESSION_TYPE) {
            Compression::Configured
        } else if COMPRESSING.lock().contains(connector) {
            Compression::Gzip
        } else {
            Compression::OnDemand(connector.to_owned())
        }
    }

    pub fn apply(&self, producer: &mut ClientSettings) {
        if *self == Compression::Gzip {
            producer.insert(COMPRESSION_TYPE.to_owned(), "gzip".to_owned());
        }
    }

    /// Decides about a record that exceeds `max_bytes` uncompressed.
    pub fn fit(&self, record: &ProducerRecord, max_bytes: usize) -> CompressedFit {
        match self {
            Compression::Configured => CompressedFit::Never,
            _ if !fits_compressed(record, max_bytes) => CompressedFit::Never,
            Compression::Gzip => CompressedFit::Now,
            Compression::OnDemand(connector) => {
                COMPRESSING.lock().insert(connector.clone());
                CompressedFit::AfterRestart
            }
        }
    }
}

/// Stops compressing as soon as the result exceeds the limit.
fn fits_compressed(record: &ProducerRecord, max_bytes: usize) -> bool {
    let mut buffer = vec![0; max_bytes.saturating_sub(BATCH_OVERHEAD_BYTES)];
    let mut encoder = GzEncoder::new(&mut buffer[..], flate2::Compression::default());

    let headers = record.headers.iter().flat_map(|(name, value)| [Some(name[..].as_bytes()), value.as_deref()]);
    let mut parts = [record.key.as_deref(), record.value.as_deref()].into_iter().chain(headers).flatten();

    parts.all(|part| encoder.write_all(part).is_ok()) && encoder.try_finish().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 10_000;

    fn record(byte: impl FnMut() -> u8) -> ProducerRecord {
        ProducerRecord::keyed("t", "key", Some(std::iter::repeat_with(byte).take(20 * LIMIT).collect()))
    }

    #[test]
    fn only_record_that_then_fits_turns_compression_on() {
        let (text, noise) = (record(|| b'a'), record(|| fastrand::u8(..)));
        let next_run = || Compression::of("turns on", &ClientSettings::new());

        assert_eq!(next_run().fit(&noise, LIMIT), CompressedFit::Never);
        assert_eq!(next_run().fit(&text, LIMIT), CompressedFit::AfterRestart);
        assert_eq!(next_run().fit(&text, LIMIT), CompressedFit::Now);
        assert_eq!(next_run().fit(&noise, LIMIT), CompressedFit::Never);
    }

    #[test]
    fn configured_codec_is_obeyed() {
        let producer = ClientSettings::from([(COMPRESSION_TYPE.to_owned(), "none".to_owned())]);

        assert_eq!(Compression::of("obeys", &producer).fit(&record(|| b'a'), LIMIT), CompressedFit::Never);
    }
}
