//! Interns JSON field names and predicts the next name from the previous one. This speeds up reading and writing,
//! because the same names usually appear in the same order in every record.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::writer::write_name;
use super::{STOP_ABOVE_U_FFFF, name_hash, plain_prefix_len};

/// The maximum number of interned names in the process.
const INTERNED_MAX: usize = 4096;
/// The maximum length of an interned name in bytes.
const NAME_BYTES_MAX: usize = 64;
/// The number of slots in a cache.
const SLOT_COUNT: usize = 256;
/// The number of misses after which a cache stops interning names. This bounds the cost if every record has different
/// names.
const MISSES_MAX: usize = 4096;
/// The maximum encoded length of a name, including quotes and colon, that can be compared or copied in one operation.
const INLINE_BYTES: usize = 16;
const QUOTES_AND_COLON_BYTES: usize = 3;

/// A cache of the field names seen by a reader or writer across documents. The names are interned as `'static` strings,
/// which avoids reference counting, the main cost of a short string.
#[derive(Debug)]
pub struct NameCache {
    slots: Box<[Slot; SLOT_COUNT]>,
    /// The slot of the most recent name.
    last: u8,
    /// The slot of the predicted next name, which is looked up in advance.
    next: u8,
    misses_left: usize,
}

#[derive(Debug, Clone)]
struct Slot {
    name: &'static str,
    /// The encoded name, with quotes and colon, and its length. Both are zero if the name is not stored inline,
    /// because it is too long or needs escaping.
    encoded: [u8; INLINE_BYTES],
    encoded_len: usize,
    /// A mask that selects the name and its quotes in `encoded`.
    quoted_mask: u128,
    /// The slot of the name that followed this one last time, and is likely to follow it again.
    next: u8,
}

impl Slot {
    /// Creates the slot for a name that appeared in JSON without escapes.
    fn new(name: &'static str, next: u8) -> Slot {
        let mut slot = Slot { name, encoded: [0; INLINE_BYTES], encoded_len: 0, quoted_mask: u128::MAX, next };
        let mut written = Vec::new();
        write_name(&mut written, name);
        // A name that the writer would escape is not stored inline. It is compared in its unescaped form, like a long
        // name.
        let is_plain = written.len() == name.len() + QUOTES_AND_COLON_BYTES;
        if let Some(target) = slot.encoded.get_mut(..written.len()).filter(|_| is_plain) {
            target.copy_from_slice(&written);
            slot.encoded_len = written.len();
            slot.quoted_mask >>= 8 * (INLINE_BYTES + 1 - written.len());
        }
        slot
    }
}

impl Default for NameCache {
    fn default() -> Self {
        NameCache {
            slots: Box::new(std::array::from_fn(|_| Slot::new("", 0))),
            last: 0,
            next: 0,
            misses_left: MISSES_MAX,
        }
    }
}

impl NameCache {
    /// If `bytes` starts with the predicted next name in quotes, returns the name and its one-bit hash (see
    /// [`name_bit`](super::name_bit)).
    #[inline]
    pub(super) fn match_predicted(&mut self, bytes: &[u8]) -> Option<(&'static str, u64)> {
        let slot = &self.slots[usize::from(self.next)];
        let is_same = match bytes.first_chunk() {
            Some(first) if slot.encoded_len > 0 => {
                (u128::from_le_bytes(*first) ^ u128::from_le_bytes(slot.encoded)) & slot.quoted_mask == 0
            }
            _ => slot.matches_long_name(bytes),
        };
        if !is_same {
            return None;
        }
        self.last = self.next;
        self.next = slot.next;
        // The slot index is the name's hash modulo 256, so this equals `name_bit`.
        Some((slot.name, 1 << (self.last % 64)))
    }

    /// Returns the interned copy of `name`, or `None` if it cannot be interned. The name must appear in JSON without
    /// escapes.
    pub(super) fn intern(&mut self, name: &str) -> Option<&'static str> {
        let slot = (name_hash(name) % SLOT_COUNT) as u8;
        if self.slots[usize::from(slot)].name != name {
            self.misses_left = self.misses_left.checked_sub(1)?;
            let next = self.slots[usize::from(slot)].next;
            self.slots[usize::from(slot)] = Slot::new(intern_name(name)?, next);
        }
        self.slots[usize::from(self.last)].next = slot;
        self.last = slot;
        self.next = self.slots[usize::from(slot)].next;
        Some(self.slots[usize::from(slot)].name)
    }

    /// Appends a field name and the colon.
    #[inline]
    pub(super) fn write(&mut self, out: &mut Vec<u8>, name: &str) {
        let slot = &self.slots[usize::from(self.next)];
        // Names that came from the reader are usually the interned strings themselves, so compare pointers first.
        if slot.encoded_len > 0 && (std::ptr::eq(slot.name, name) || slot.name == name) {
            self.last = self.next;
            self.next = slot.next;
            // Copy the whole array and drop the padding, so that the copy has a fixed size.
            let end = out.len() + slot.encoded_len;
            out.extend_from_slice(&slot.encoded);
            out.truncate(end);
        } else {
            self.write_unpredicted(out, name);
        }
    }

    /// Slow path for a name that was not predicted.
    fn write_unpredicted(&mut self, out: &mut Vec<u8>, name: &str) {
        write_name(out, name);
        if plain_prefix_len(name.as_bytes(), STOP_ABOVE_U_FFFF) == name.len() {
            self.intern(name);
        }
    }
}

impl Slot {
    /// Returns whether `bytes` starts with this name in quotes, for names that are not stored inline.
    #[inline]
    fn matches_long_name(&self, bytes: &[u8]) -> bool {
        let is_quote = |index| bytes.get(index) == Some(&b'"');
        self.encoded_len == 0
            && is_quote(self.name.len() + 1)
            && is_quote(0)
            && bytes[1..].starts_with(self.name.as_bytes())
    }
}

/// Interns a name for the lifetime of the process, or returns `None` if it is too long or the table is full. Use this
/// for names from settings, so that records do not have to update a reference count.
pub fn intern_name(name: &str) -> Option<&'static str> {
    static INTERNED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut interned = INTERNED.lock();
    if let Some(name) = interned.get(name) {
        return Some(name);
    }
    if interned.len() >= INTERNED_MAX || name.len() > NAME_BYTES_MAX {
        return None;
    }
    let name: &'static str = Box::leak(name.into());
    interned.insert(name);
    Some(name)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::Json;

    #[test]
    fn repeated_name_is_interned_once() {
        let (mut one, mut other) = (NameCache::default(), NameCache::default());
        let first = one.intern("a repeated name").unwrap();
        for names in [&mut one, &mut other] {
            assert_eq!(names.intern("a repeated name").unwrap().as_ptr(), first.as_ptr());
        }
        assert_eq!(one.intern(""), Some(""));
        assert_eq!(one.intern(&"long".repeat(NAME_BYTES_MAX)), None);
    }

    #[test]
    fn next_name_is_predicted_from_previous_name() {
        let mut names = NameCache::default();
        for name in ["one", "two", "one"] {
            names.intern(name);
        }
        let mut predict = |bytes: &[u8]| names.match_predicted(bytes).map(|(name, _)| name);
        assert_eq!(predict(b"\"two\":2, and more"), Some("two"));
        for other in [&b"\"two\":2, and more"[..], b"\"on", b"\"one", b"\"one-sided\":1, and more", b"one\"", b""] {
            assert_eq!(predict(other), None);
        }
        assert_eq!(predict(b"\"one\":1, and more"), Some("one"));
    }

    #[test]
    fn long_name_must_match_completely() {
        let mut names = NameCache::default();
        for name in ["one", "a name of many characters", "one"] {
            names.intern(name);
        }
        for other in [&[0; 32][..], &[b'"'; 32], b"\"a name of many characters and more\":1"] {
            assert_eq!(names.match_predicted(other), None);
        }
        assert!(names.match_predicted(b"\"a name of many characters\":1").is_some());
    }

    #[test]
    fn name_is_read_escaped_and_unescaped() {
        let mut names = NameCache::default();
        for document in ["{\"😀\":1}", "{\"😀\":1}", "{\"\\uD83D\\uDE00\":1}", "{\"😀\":1}"] {
            let read = Json::read_value(&Bytes::from_static(document.as_bytes()), &mut names);
            assert_eq!(read.unwrap().unwrap().to_string(), "{😀=1}");
        }
    }

    #[test]
    fn cached_and_uncached_names_are_written_identically() {
        let mut names = NameCache::default();
        for name in ["", "a", "thirteen char", "fourteen chars", "one of more characters", "\"", "\\", "\n", "ü", "😀"]
        {
            let (mut plain, mut cached) = (Vec::new(), Vec::new());
            write_name(&mut plain, name);
            for _ in 0..3 {
                cached.clear();
                names.write(&mut cached, name);
                assert_eq!(cached, plain);
            }
        }
    }

    #[test]
    fn interning_stops_after_too_many_misses() {
        let mut names = NameCache { misses_left: 1, ..NameCache::default() };
        assert!(names.intern("first").is_some());
        assert!(names.intern("second").is_none());
        assert!(names.intern("first").is_some());
    }
}
