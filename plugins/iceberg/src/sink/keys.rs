//! Hashes keys, and decides which rows a draft's changes remove.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hash, Hasher, RandomState};
use std::sync::LazyLock;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef};
use arrow_schema::DataType;
use twox_hash::XxHash3_128;

use crate::error::{Error, Result};

/// Keeps the source's users from choosing keys that collide.
static SEED: LazyLock<u64> = LazyLock::new(|| std::hash::BuildHasher::hash_one(&RandomState::new(), 0));

/// The hash of a row's key, or of the whole row if there is no key. A `u128` would pad each map entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Key([u64; 2]);

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.0[0]);
    }
}

#[derive(Default)]
pub(super) struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, _: &[u8]) {
        unreachable!("a key is hashed as one u64");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

pub(super) type KeyMap<V> = HashMap<Key, V, BuildHasherDefault<KeyHasher>>;

/// Returns the key of each row.
pub(super) fn hash_rows(columns: &[ArrayRef]) -> Result<Vec<Key>> {
    let writers = columns.iter().map(|column| cell_writer(column)).collect::<Result<Vec<_>>>()?;
    let seed = *SEED;
    let mut bytes = Vec::new();

    let hash_row = |row| {
        bytes.clear();
        writers.iter().for_each(|write| write(row, &mut bytes));

        let hash = XxHash3_128::oneshot_with_seed(seed, &bytes);
        Key([hash as u64, (hash >> 64) as u64])
    };
    Ok((0..columns.first().map_or(0, Array::len)).map(hash_row).collect())
}

/// Appends one row's value, in a form that is never the start of another.
type CellWriter<'a> = Box<dyn Fn(usize, &mut Vec<u8>) + 'a>;

fn cell_writer(array: &dyn Array) -> Result<CellWriter<'_>> {
    let write_value = value_writer(array)?;
    let nulls = array.nulls();

    Ok(Box::new(move |row, out| {
        let is_valid = nulls.is_none_or(|nulls| nulls.is_valid(row));
        out.push(is_valid.into());

        if is_valid {
            write_value(row, out);
        }
    }))
}

fn value_writer(array: &dyn Array) -> Result<CellWriter<'_>> {
    Ok(match array.data_type() {
        DataType::Boolean => Box::new(|row, out| out.push(array.as_boolean().value(row).into())),
        DataType::Utf8 => {
            let strings = array.as_string::<i32>();
            Box::new(|row, out| write_bytes(strings.value(row).as_bytes(), out))
        }
        DataType::LargeBinary => Box::new(|row, out| write_bytes(array.as_binary::<i64>().value(row), out)),
        DataType::List(_) => {
            let lists = array.as_list::<i32>();
            let write_element = cell_writer(lists.values())?;

            Box::new(move |row, out| {
                let elements = lists.offsets()[row] as usize..lists.offsets()[row + 1] as usize;

                out.extend(elements.len().to_le_bytes());
                elements.for_each(|element| write_element(element, out));
            })
        }
        other => {
            let unsupported = || Error::other(format!("a column of type {other} cannot identify a row"));
            let width = other.primitive_width().ok_or_else(unsupported)?;

            let data = array.to_data();
            let values = data.buffers()[0].slice(data.offset() * width);
            Box::new(move |row, out| out.extend_from_slice(&values[row * width..][..width]))
        }
    })
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend(bytes.len().to_le_bytes());
    out.extend_from_slice(bytes);
}

/// The changes that remove rows. A draft numbers its rows from 1, and a published row has the number 0. Each removal
/// has the number of the last row before it, and spares all later rows.
#[derive(Default)]
pub(super) struct Removals {
    /// Each removes all rows with its key.
    keyed: KeyMap<u64>,
    /// Each removes one of several identical rows. They are in ascending order.
    keyless: KeyMap<VecDeque<u64>>,
}

impl Removals {
    pub fn add(&mut self, key: Key, is_unique: bool, after_row: u64) {
        if is_unique {
            self.keyed.insert(key, after_row);
        } else {
            self.keyless.entry(key).or_default().push_back(after_row);
        }
    }

    /// Estimates its memory, with the spare capacity of the maps.
    pub fn bytes(&self) -> usize {
        self.keyed.len() * 40 + self.keyless.len() * 200
    }

    pub fn matcher(&self) -> Matcher<'_> {
        Matcher { removals: self, remaining: Remaining::default() }
    }

    /// Drops the removals that a matcher has used up.
    pub fn keep(&mut self, remaining: Remaining) {
        self.keyless.extend(remaining.0);
        self.keyless.retain(|_, numbers| !numbers.is_empty());
    }
}

/// The unused removals of each keyless row that a matcher has seen.
#[derive(Default)]
pub(super) struct Remaining(KeyMap<VecDeque<u64>>);

/// Matches rows without changing the removals, so that a failed attempt can be repeated.
pub(super) struct Matcher<'a> {
    removals: &'a Removals,
    pub remaining: Remaining,
}

impl Matcher<'_> {
    /// Returns whether a removal for a table without a key has found no row so far.
    pub fn has_missed_rows(&self) -> bool {
        self.removals.keyless.keys().any(|key| self.remaining.0.get(key).is_none_or(|unused| !unused.is_empty()))
    }

    pub fn removes(&mut self, key: Key, row: u64) -> bool {
        if let Some(after_row) = self.removals.keyed.get(&key) {
            return row <= *after_row;
        }

        let Some(numbers) = self.removals.keyless.get(&key) else { return false };
        let unused = self.remaining.0.entry(key).or_insert_with(|| numbers.clone());

        unused.remove(unused.partition_point(|after_row| *after_row < row)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::types::Int32Type;
    use arrow_array::{Int64Array, ListArray, StringArray};

    use super::*;

    #[test]
    fn only_equal_rows_have_equal_keys() {
        let first = StringArray::from(vec![Some("ab"), Some("a"), None, Some(""), Some("ab"), Some("ab"), Some("ab")]);
        let second = StringArray::from(vec!["c", "bc", "", "", "c", "c", "c"]);
        let numbers = Int64Array::from(vec![1, 1, 1, 1, 2, 1, 1]);
        let lists = (0..7).map(|row| Some(vec![(row != 5).then_some(0)]));
        let lists = ListArray::from_iter_primitive::<Int32Type, _, _>(lists);

        let columns: [ArrayRef; 4] = [Arc::new(first), Arc::new(second), Arc::new(numbers), Arc::new(lists)];
        let keys = hash_rows(&columns).unwrap();

        assert_eq!(keys[0], keys[6]);
        assert_eq!(keys.iter().map(|key| (*key, ())).collect::<KeyMap<()>>().len(), 6);
        assert_eq!(hash_rows(&columns.map(|column| column.slice(4, 3))).unwrap(), keys[4..]);
    }

    #[test]
    fn key_keeps_the_boundaries_of_its_columns() {
        // The byte 1 also precedes each value that is not null.
        let first = StringArray::from(vec![Some("a\u{1}"), Some("a"), Some("a"), None]);
        let second = StringArray::from(vec![Some("b"), Some("\u{1}b"), None, Some("a")]);

        let keys = hash_rows(&[Arc::new(first) as ArrayRef, Arc::new(second)]).unwrap();

        assert_ne!(keys[0], keys[1]);
        assert_ne!(keys[2], keys[3]);
    }

    #[test]
    fn removals_leave_as_many_rows_as_applying_each_change_in_turn() {
        let key = Key([1, 2]);
        let mut random = fastrand::Rng::with_seed(1);

        for _ in 0..1000 {
            let is_unique = random.bool();
            let mut removals = Removals::default();
            let mut rows = vec![0; random.usize(..3)];
            let mut expected = rows.len();
            let mut last_row = 0;

            for _ in 0..random.usize(..12) {
                if random.bool() {
                    removals.add(key, is_unique, last_row);
                    expected = if is_unique { 0 } else { expected.saturating_sub(1) };
                } else {
                    last_row += 1;
                    rows.push(last_row);
                    expected += 1;
                }
            }

            random.shuffle(&mut rows);
            let mut matcher = removals.matcher();
            assert_eq!(rows.into_iter().filter(|row| !matcher.removes(key, *row)).count(), expected);
        }
    }
}
