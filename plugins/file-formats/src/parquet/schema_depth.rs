//! Measures the nesting of the schema in a footer. The library decodes it recursively and without a limit, and a stack
//! overflow would end the worker.

// Types of Thrift's compact protocol.
const TRUE: u8 = 1;
const FALSE: u8 = 2;
const BYTE: u8 = 3;
const I16: u8 = 4;
const I32: u8 = 5;
const I64: u8 = 6;
const DOUBLE: u8 = 7;
const BINARY: u8 = 8;
const LIST: u8 = 9;
const STRUCT: u8 = 12;

/// The field IDs of `FileMetaData.schema` and `SchemaElement.num_children`.
const SCHEMA: u64 = 2;
const NUM_CHILDREN: u64 = 5;
const MAX_SKIPPED_DEPTH: usize = 16;

/// Returns the greatest number of groups around a column, or `None` if the footer is malformed.
pub(super) fn schema_depth(footer: &[u8]) -> Option<usize> {
    let mut thrift = Thrift(footer);
    let mut id = 0;
    loop {
        match thrift.field(&mut id)?? {
            LIST if id == SCHEMA => break,
            other => thrift.skip(other, 0)?,
        }
    }
    let (elements, _) = thrift.list()?;
    // The elements are in depth-first order. This holds the number of children that each open group still expects.
    let (mut open, mut depth) = (Vec::<u64>::new(), 0);
    for _ in 0..elements {
        let (mut id, mut children) = (0, 0);
        while let Some(field_type) = thrift.field(&mut id)? {
            match (id, field_type) {
                (NUM_CHILDREN, I32) => children = thrift.varint()? >> 1,
                _ => thrift.skip(field_type, 0)?,
            }
        }
        if let Some(expected) = open.last_mut() {
            *expected -= 1;
        }
        if children > 0 {
            open.push(children);
            depth = depth.max(open.len());
        }
        while open.pop_if(|expected| *expected == 0).is_some() {}
    }
    open.is_empty().then_some(depth)
}

struct Thrift<'a>(&'a [u8]);

impl Thrift<'_> {
    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn varint(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    /// Advances `id` to the next field of a struct and returns its type, or `Some(None)` at the end of the struct.
    fn field(&mut self, id: &mut u64) -> Option<Option<u8>> {
        let header = self.byte()?;
        if header == 0 {
            return Some(None);
        }
        *id = if header >> 4 == 0 { self.varint()? >> 1 } else { *id + u64::from(header >> 4) };
        Some(Some(header & 0xf))
    }

    /// Returns the length and the element type of a list.
    fn list(&mut self) -> Option<(u64, u8)> {
        let header = self.byte()?;
        Some((if header >> 4 == 0xf { self.varint()? } else { u64::from(header >> 4) }, header & 0xf))
    }

    fn skip(&mut self, value_type: u8, depth: usize) -> Option<()> {
        match value_type {
            _ if depth > MAX_SKIPPED_DEPTH => return None,
            TRUE | FALSE => {}
            BYTE => _ = self.byte()?,
            I16 | I32 | I64 => _ = self.varint()?,
            DOUBLE => self.0 = self.0.get(8..)?,
            BINARY => {
                let length = usize::try_from(self.varint()?).ok()?;
                self.0 = self.0.get(length..)?;
            }
            LIST => {
                // Unlike a field, a Boolean element takes a byte.
                let (length, element_type) = self.list()?;
                let element_type = if matches!(element_type, TRUE | FALSE) { BYTE } else { element_type };
                (0..length).try_for_each(|_| self.skip(element_type, depth + 1))?;
            }
            STRUCT => {
                let mut id = 0;
                while let Some(field_type) = self.field(&mut id)? {
                    self.skip(field_type, depth + 1)?;
                }
            }
            _ => return None,
        }
        Some(())
    }
}
