//! Tracks which samples a client has received from each worker.

use std::collections::BTreeMap;
use std::fmt;

/// The sequence of the newest sample received from each worker. Workers are identified by a hash of their id, which
/// keeps the text form short and safe to use in a URL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cursor(BTreeMap<u32, u64>);

/// The text form starts with this, so that it is never empty.
const PREFIX: &str = "t";

impl Cursor {
    /// Parses the text form, or returns `None` if it is invalid.
    pub fn parse(text: &str) -> Option<Cursor> {
        let mut parts = text.split('.');
        parts.next().filter(|prefix| *prefix == PREFIX)?;
        let entry = |part: &str| {
            let (worker, sequence) = part.split_once('-')?;
            Some((u32::from_str_radix(worker, 16).ok()?, u64::from_str_radix(sequence, 16).ok()?))
        };
        parts.map(entry).collect::<Option<_>>().map(Cursor)
    }

    /// Returns the sequence after which to continue on a worker.
    pub fn position(&self, worker_id: &str) -> u64 {
        self.0.get(&hash(worker_id)).copied().unwrap_or(0)
    }

    /// Sets the sequence of the newest sample received from a worker.
    pub fn advance(&mut self, worker_id: &str, sequence: u64) {
        self.0.insert(hash(worker_id), sequence);
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PREFIX)?;
        self.0.iter().try_for_each(|(worker, sequence)| write!(f, ".{worker:x}-{sequence:x}"))
    }
}

/// FNV-1a. The standard library's hash may differ between builds, but a client can send its cursor to any worker.
fn hash(worker_id: &str) -> u32 {
    worker_id.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_form_keeps_each_workers_position() {
        let mut cursor = Cursor::parse(&Cursor::default().to_string()).unwrap();
        cursor.advance("a:8083", 7);
        cursor.advance("b:8083", u64::MAX);
        let parsed = Cursor::parse(&cursor.to_string()).unwrap();
        assert_eq!(["a:8083", "b:8083", "c:8083"].map(|worker| parsed.position(worker)), [7, u64::MAX, 0]);
        for invalid in ["", "7", "t.", "t.1", "t.x-1", "t.1-11111111111111111"] {
            assert_eq!(Cursor::parse(invalid), None, "{invalid}");
        }
    }
}
