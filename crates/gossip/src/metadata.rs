//! Encodes and parses the metadata that a worker publishes through gossip, as one short string per key. Values that
//! exceed a size limit are rejected.

use std::fmt::Write;
use std::str::FromStr;

/// The maximum size of one encoded value. chitchat can carry more, but an oversized value would silently block all
/// later updates from the node.
pub const VALUE_MAX_BYTES: usize = 1024;

/// The metadata of one worker.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeMetadata {
    /// The random number that identifies this worker process. It is also stored in the worker's `worker-*` record.
    pub nonce: u64,
    /// The config topic offset of the worker's `joined` record, which identifies this period of its membership. `None`
    /// until the worker has read that record back.
    pub incarnation: Option<i64>,
    /// Whether the worker holds a lease.
    pub leased: bool,
    /// The number of units that the worker runs.
    pub load: u32,
    /// The worker's software version.
    pub version: String,
    /// The URL of the worker's REST server.
    pub rest_url: String,
    /// A hash of the worker's plugin list.
    pub plugins: u64,
    /// The end offset of the config topic, as last seen by the worker.
    pub config_end: i64,
    /// The end offsets of the status partitions, starting with partition 0. The list is truncated to fit in
    /// [`VALUE_MAX_BYTES`].
    pub status_ends: Vec<i64>,
    /// Whether the worker is about to leave.
    pub leaving: bool,
}

/// A metadata value exceeds the size limit, so the whole update was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("gossip value {key} is {bytes} bytes, which exceeds the limit of {VALUE_MAX_BYTES}")]
pub struct ValueTooLarge {
    /// The key of the oversized value.
    pub key: &'static str,
    /// The size of the value.
    pub bytes: usize,
}

/// The metadata key that a worker sets to [`YES`] before it exits, so that peers remove it from their views.
pub(super) const LEAVING: &str = "leaving";
/// Version 0.6.0 gossips at the shortest interval, in a group of any size, while a live peer lacks this key.
pub(super) const PACED: &str = "paced";
pub(super) const YES: &str = "1";
const NO: &str = "0";
const NONCE: &str = "nonce";

impl NodeMetadata {
    /// Encodes the metadata as the key-value pairs that peers parse with [`read`].
    pub(super) fn to_entries(&self) -> Result<Vec<(&'static str, String)>, ValueTooLarge> {
        let flag = |flag: bool| if flag { YES } else { NO }.to_owned();
        let entries = vec![
            (NONCE, self.nonce.to_string()),
            ("incarnation", self.incarnation.map(|offset| offset.to_string()).unwrap_or_default()),
            ("leased", flag(self.leased)),
            ("load", self.load.to_string()),
            ("version", self.version.clone()),
            ("rest_url", self.rest_url.clone()),
            ("plugins", self.plugins.to_string()),
            ("config_end", self.config_end.to_string()),
            ("status_ends", encode_list(&self.status_ends)),
            (LEAVING, flag(self.leaving)),
        ];
        match entries.iter().find(|(_, text)| text.len() > VALUE_MAX_BYTES) {
            Some((key, text)) => Err(ValueTooLarge { key, bytes: text.len() }),
            None => Ok(entries),
        }
    }
}

/// Joins as many numbers as fit in the size limit, separated by commas.
fn encode_list(numbers: &[i64]) -> String {
    let mut text = String::new();
    for number in numbers {
        let previous_len = text.len();
        let comma = if text.is_empty() { "" } else { "," };
        // Writing to a `String` cannot fail.
        let _ = write!(text, "{comma}{number}");
        if text.len() > VALUE_MAX_BYTES {
            text.truncate(previous_len);
            break;
        }
    }
    text
}

/// Parses a peer's metadata, and also returns the number of unparsable values, which are replaced by defaults. The
/// metadata is `None` until the nonce has arrived, because the peer cannot be identified without it.
pub(super) fn read<'a>(lookup: impl Fn(&str) -> Option<&'a str>) -> (Option<NodeMetadata>, u64) {
    let mut reader = MetadataReader { lookup, unparsable_count: 0 };
    let nonce = reader.number(NONCE);
    let metadata = NodeMetadata {
        nonce: nonce.unwrap_or_default(),
        incarnation: reader
            .read_value(
                "incarnation",
                |text| if text.is_empty() { Some(None) } else { Some(Some(parse_number(text)?)) },
            )
            .flatten(),
        leased: reader.flag("leased"),
        load: reader.number("load").unwrap_or_default(),
        version: reader.string("version"),
        rest_url: reader.string("rest_url"),
        plugins: reader.number("plugins").unwrap_or_default(),
        config_end: reader.number("config_end").unwrap_or_default(),
        status_ends: reader.read_value("status_ends", parse_list).unwrap_or_default(),
        leaving: reader.flag(LEAVING),
    };
    (nonce.map(|_| metadata), reader.unparsable_count)
}

struct MetadataReader<F> {
    lookup: F,
    unparsable_count: u64,
}

impl<'a, F: Fn(&str) -> Option<&'a str>> MetadataReader<F> {
    /// Returns the parsed value if it is present and valid. Counts invalid values.
    fn read_value<T>(&mut self, name: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        let text = (self.lookup)(name)?;
        let value = Some(text).filter(|text| text.len() <= VALUE_MAX_BYTES).and_then(parse);
        self.unparsable_count += u64::from(value.is_none());
        value
    }

    fn number<N: FromStr>(&mut self, name: &str) -> Option<N> {
        self.read_value(name, parse_number)
    }

    fn flag(&mut self, name: &str) -> bool {
        let flag = |text: &str| match text {
            YES => Some(true),
            NO => Some(false),
            _ => None,
        };
        self.read_value(name, flag).unwrap_or_default()
    }

    /// Reads a string value. A value with control characters is invalid, because it may appear in logs and responses.
    fn string(&mut self, name: &str) -> String {
        let string = |text: &str| (!text.contains(char::is_control)).then(|| text.to_owned());
        self.read_value(name, string).unwrap_or_default()
    }
}

fn parse_number<N: FromStr>(text: &str) -> Option<N> {
    text.parse().ok()
}

fn parse_list(text: &str) -> Option<Vec<i64>> {
    text.split(',').filter(|_| !text.is_empty()).map(parse_number).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    fn metadata() -> NodeMetadata {
        NodeMetadata {
            nonce: u64::MAX,
            incarnation: Some(7),
            leased: true,
            load: 3,
            version: "0.1.0".to_owned(),
            rest_url: "http://a:8083".to_owned(),
            plugins: 1,
            config_end: 12,
            status_ends: vec![0, -1, i64::MAX],
            leaving: false,
        }
    }

    fn read_back(entries: &[(&'static str, String)]) -> (Option<NodeMetadata>, u64) {
        let entries: HashMap<_, _> = entries.iter().cloned().collect();
        read(|name| entries.get(name).map(String::as_str))
    }

    #[test]
    fn metadata_round_trips() {
        for metadata in
            [metadata(), NodeMetadata::default(), NodeMetadata { leaving: true, incarnation: Some(0), ..metadata() }]
        {
            assert_eq!(read_back(&metadata.to_entries().unwrap()), (Some(metadata), 0));
        }
    }

    #[test]
    fn oversized_value_is_rejected() {
        let largest = NodeMetadata { version: "x".repeat(VALUE_MAX_BYTES), ..metadata() };
        assert_eq!(read_back(&largest.to_entries().unwrap()).0, Some(largest.clone()));
        let larger = NodeMetadata { version: largest.version.clone() + "x", ..largest };
        assert_eq!(larger.to_entries(), Err(ValueTooLarge { key: "version", bytes: VALUE_MAX_BYTES + 1 }));
    }

    #[test]
    fn status_ends_are_truncated_to_fit() {
        let many = NodeMetadata { status_ends: vec![i64::MAX; 1000], ..metadata() };
        let (Some(read), 0) = read_back(&many.to_entries().unwrap()) else { panic!("the metadata should be readable") };
        // Each number takes 19 digits and a comma.
        assert_eq!(read.status_ends, vec![i64::MAX; VALUE_MAX_BYTES / 20]);
    }

    #[test]
    fn unparsable_values_are_dropped_and_counted() {
        let mut entries = metadata().to_entries().unwrap();
        entries.iter_mut().for_each(|(name, text)| {
            if !["nonce", "version"].contains(name) {
                *text = format!("\n{}", "9".repeat(30));
            }
        });
        let expected = NodeMetadata { nonce: u64::MAX, version: "0.1.0".to_owned(), ..NodeMetadata::default() };
        assert_eq!(read_back(&entries), (Some(expected), 8));
        let long = [("nonce", "1".to_owned()), ("rest_url", "x".repeat(VALUE_MAX_BYTES + 1))];
        assert_eq!(read_back(&long), (Some(NodeMetadata { nonce: 1, ..NodeMetadata::default() }), 1));
        assert_eq!(read_back(&long[1..]), (None, 1));
    }

    proptest! {
        #[test]
        fn arbitrary_values_do_not_panic(entries in proptest::collection::vec(".{0,40}|[0-9,]{0,30}", 10)) {
            let names = metadata().to_entries().unwrap();
            let entries: Vec<_> = names.iter().map(|(name, _)| *name).zip(entries).collect();
            let _ = read_back(&entries);
        }
    }
}
