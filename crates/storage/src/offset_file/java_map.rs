//! Encodes and decodes the offset file. The format is a serialized `java.util.HashMap<byte[], byte[]>`, as
//! `FileOffsetBackingStore` reads and writes it with object streams (Java Object Serialization Specification, chapter
//! 6).
//!
//! The decoder supports only the constructs that such a map can contain: one map with any capacity and load factor,
//! byte arrays, nulls and back references. The input is untrusted, so allocations depend on the bytes actually present,
//! never on a declared length.

use bytes::Bytes;

/// The magic number and version at the start of every object stream.
const STREAM_HEADER: [u8; 4] = [0xac, 0xed, 0x00, 0x05];

// The type codes of `java.io.ObjectStreamConstants`.
const TC_NULL: u8 = 0x70;
const TC_REFERENCE: u8 = 0x71;
const TC_CLASSDESC: u8 = 0x72;
const TC_OBJECT: u8 = 0x73;
const TC_ARRAY: u8 = 0x75;
const TC_BLOCKDATA: u8 = 0x77;
const TC_ENDBLOCKDATA: u8 = 0x78;

/// The handle of the first object in a stream. A handle is the number by which a back reference names an object.
const BASE_HANDLE: u32 = 0x7e_0000;

/// The bytes after `TC_CLASSDESC` for `java.util.HashMap`: the name, `serialVersionUID` 362498820763181265, the flags
/// (serializable, has `writeObject`), two primitive fields, no annotation and no superclass. Unchanged since Java 1.2.
const HASH_MAP_DESCRIPTOR: &[u8] = b"\x00\x11java.util.HashMap\x05\x07\xda\xc1\xc3\x16\x60\xd1\x03\x00\x02\
    F\x00\x0aloadFactorI\x00\x09threshold\x78\x70";

/// The bytes after `TC_CLASSDESC` for `byte[]`.
const BYTE_ARRAY_DESCRIPTOR: &[u8] = b"\x00\x02[B\xac\xf3\x17\xf8\x06\x08\x54\xe0\x02\x00\x00\x78\x70";

/// The handle of the `byte[]` class in files written by `encode`. It follows the handles of the map class and the map.
const BYTE_ARRAY_CLASS_HANDLE: u32 = BASE_HANDLE + 2;

/// The length of the data block that holds the map's capacity and size, as two `int`s.
const SIZE_BLOCK_LEN: u8 = 8;

/// Java's default load factor.
const LOAD_FACTOR: f32 = 0.75;
const MIN_CAPACITY: usize = 16;

/// The input is not a valid serialized map.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("byte {at}: {reason}")]
pub struct MapError {
    /// The byte offset of the error.
    pub at: usize,
    pub reason: String,
}

/// A map entry. Java allows both the key and the value to be null.
pub type Entry = (Option<Bytes>, Option<Bytes>);

/// Decodes a map and returns its entries in file order. Duplicate keys are kept, because Java compares arrays by
/// identity. `max_bytes` limits the total length of all keys and values, because back references can repeat a large
/// array many times.
pub fn decode(file: &Bytes, max_bytes: usize) -> Result<Vec<Entry>, MapError> {
    let mut reader = Reader { file, position: 0, handles: Vec::new(), remaining_bytes: max_bytes };
    reader.require(&STREAM_HEADER, "not a Java object stream")?;
    reader.read_map()
}

/// Encodes a map the way Java does.
pub fn encode<'a>(entries: impl ExactSizeIterator<Item = (&'a Bytes, &'a Bytes)>) -> Vec<u8> {
    let capacity = (entries.len() * 4 / 3 + 1).next_power_of_two().max(MIN_CAPACITY);
    let mut out = STREAM_HEADER.to_vec();
    out.extend([TC_OBJECT, TC_CLASSDESC]);
    out.extend(HASH_MAP_DESCRIPTOR);
    out.extend(LOAD_FACTOR.to_be_bytes());
    let resize_threshold = capacity / 4 * 3;
    out.extend(encode_length(resize_threshold));
    out.extend([TC_BLOCKDATA, SIZE_BLOCK_LEN]);
    out.extend(encode_length(capacity));
    out.extend(encode_length(entries.len()));
    let mut class_is_written = false;
    for array in entries.flat_map(|(key, value)| [key, value]) {
        out.push(TC_ARRAY);
        if class_is_written {
            out.push(TC_REFERENCE);
            out.extend(BYTE_ARRAY_CLASS_HANDLE.to_be_bytes());
        } else {
            out.push(TC_CLASSDESC);
            out.extend(BYTE_ARRAY_DESCRIPTOR);
            class_is_written = true;
        }
        out.extend(encode_length(array.len()));
        out.extend(array.as_ref());
    }
    out.push(TC_ENDBLOCKDATA);
    out
}

/// Encodes a length as a Java `int`. The store limits the file size to far less than `i32::MAX`.
fn encode_length(length: usize) -> [u8; 4] {
    i32::try_from(length).unwrap_or(i32::MAX).to_be_bytes()
}

/// The target of a back reference. Handles are numbered in stream order.
#[derive(Clone)]
enum Handle {
    MapClass,
    Map,
    ArrayClass,
    Array(Bytes),
}

struct Reader<'a> {
    file: &'a Bytes,
    position: usize,
    handles: Vec<Handle>,
    /// How many more bytes of keys and values are allowed.
    remaining_bytes: usize,
}

impl Reader<'_> {
    fn read_map(&mut self) -> Result<Vec<Entry>, MapError> {
        self.require(&[TC_OBJECT], "expected a java.util.HashMap object")?;
        self.require(&[TC_CLASSDESC], "expected a class descriptor")?;
        self.require(HASH_MAP_DESCRIPTOR, "the object is not a standard java.util.HashMap")?;
        self.handles.extend([Handle::MapClass, Handle::Map]);
        let start = self.position;
        let load_factor = f32::from_be_bytes(self.take()?);
        if load_factor.is_nan() || load_factor <= 0.0 {
            return Err(error(start, format!("invalid load factor {load_factor}")));
        }
        // Skip the threshold here and the capacity below. Java ignores them too.
        self.take::<4>()?;
        self.require(&[TC_BLOCKDATA, SIZE_BLOCK_LEN], "expected the size of the map")?;
        self.take::<4>()?;
        let start = self.position;
        let size = i32::from_be_bytes(self.take()?);
        let size = u32::try_from(size).map_err(|_| error(start, format!("invalid map size {size}")))?;
        let mut entries = Vec::new();
        for _ in 0..size {
            entries.push((self.read_nullable_array()?, self.read_nullable_array()?));
        }
        self.require(&[TC_ENDBLOCKDATA], "expected the end of the map after the declared number of entries")?;
        match self.file.len() - self.position {
            0 => Ok(entries),
            rest => Err(error(self.position, format!("{rest} unexpected bytes after the end of the map"))),
        }
    }

    /// Reads a key or a value.
    fn read_nullable_array(&mut self) -> Result<Option<Bytes>, MapError> {
        let start = self.position;
        let array = match self.take()? {
            [TC_NULL] => return Ok(None),
            [TC_REFERENCE] => match self.read_reference()? {
                Handle::Array(array) => array,
                _ => return Err(error(start, "a key or value refers to an object that is not a byte array")),
            },
            [TC_ARRAY] => self.read_new_array()?,
            [other] => return Err(error(start, format!("expected a key or value, found {other:#04x}"))),
        };
        match self.remaining_bytes.checked_sub(array.len()) {
            Some(remaining) => self.remaining_bytes = remaining,
            None => return Err(error(start, "the keys and values exceed the size limit of an offset file")),
        }
        Ok(Some(array))
    }

    fn read_new_array(&mut self) -> Result<Bytes, MapError> {
        let start = self.position;
        match self.take()? {
            [TC_CLASSDESC] => {
                self.require(BYTE_ARRAY_DESCRIPTOR, "a key or value is not of class byte[]")?;
                self.handles.push(Handle::ArrayClass);
            }
            [TC_REFERENCE] => {
                if !matches!(self.read_reference()?, Handle::ArrayClass) {
                    return Err(error(start, "expected the array class byte[]"));
                }
            }
            [other] => return Err(error(start, format!("expected an array class, found {other:#04x}"))),
        }
        let start = self.position;
        let length = i32::from_be_bytes(self.take()?);
        let length = usize::try_from(length).map_err(|_| error(start, format!("invalid array length {length}")))?;
        let end = self.position.checked_add(length).filter(|&end| end <= self.file.len());
        let end = end.ok_or_else(|| {
            error(
                start,
                format!(
                    "an array declares {length} bytes, but only {} remain in the file",
                    self.file.len() - self.position
                ),
            )
        })?;
        let array = self.file.slice(self.position..end);
        self.position = end;
        self.handles.push(Handle::Array(array.clone()));
        Ok(array)
    }

    fn read_reference(&mut self) -> Result<Handle, MapError> {
        let start = self.position;
        let handle = u32::from_be_bytes(self.take()?);
        let index = handle.checked_sub(BASE_HANDLE).and_then(|index| usize::try_from(index).ok());
        let found = index.and_then(|index| self.handles.get(index)).cloned();
        found.ok_or_else(|| error(start, format!("reference to undefined handle {handle:#x}")))
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], MapError> {
        let bytes = self.file.get(self.position..).and_then(|rest| rest.first_chunk::<N>());
        let bytes = bytes.ok_or_else(|| error(self.file.len(), "unexpected end of file"))?;
        self.position += N;
        Ok(*bytes)
    }

    fn require(&mut self, expected: &[u8], mismatch_reason: &str) -> Result<(), MapError> {
        let rest = &self.file[self.position..];
        if rest.starts_with(expected) {
            self.position += expected.len();
            return Ok(());
        }
        let matched = rest.iter().zip(expected).take_while(|(found, expected)| found == expected).count();
        let at = self.position + matched;
        let reason = if matched == rest.len() { "unexpected end of file" } else { mismatch_reason };
        Err(error(at, reason))
    }
}

fn error(at: usize, reason: impl Into<String>) -> MapError {
    MapError { at, reason: reason.into() }
}
