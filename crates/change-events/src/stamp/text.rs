//! Formats a stamp without `std::fmt`, because every event has one with up to twelve numbers.

use super::{Phase, Position, STAMP_BYTES_MAX, Stamp};

const HEX_DIGITS: &[u8; 16] = b"0123456789abcdef";
const BITS_PER_DIGIT: u32 = 4;

pub(super) struct StampText {
    bytes: [u8; STAMP_BYTES_MAX],
    length: usize,
}

impl StampText {
    pub fn of(stamp: &Stamp) -> StampText {
        let mut text = StampText { bytes: [0; STAMP_BYTES_MAX], length: 0 };

        text.push(if stamp.is_filtered { b"v1f/" } else { b"v1/" });
        text.push_hex(stamp.run);
        text.push(b"/");
        text.push_hex(stamp.sequence);
        text.push(b"/");

        match stamp.phase {
            Phase::Snapshot => text.push(b"s"),
            Phase::Resumed(position) => text.push_position(position),
            Phase::Current => {}
        }
        text.push(b"/");

        if let Some(position) = stamp.position {
            text.push_position(position);
        }
        text.push(b"/");

        if stamp.is_partial {
            text.push(b"p");
        }
        if stamp.copies_automatically {
            text.push(b"a");
        }

        for (index, hash) in stamp.source_id.iter().flat_map(|id| id.hashes()).enumerate() {
            text.push(if index == 0 { b"/" } else { b"." });
            text.push_hex(hash.into());
        }
        text
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    #[inline]
    fn push(&mut self, bytes: &[u8]) {
        self.bytes[self.length..][..bytes.len()].copy_from_slice(bytes);
        self.length += bytes.len();
    }

    fn push_position(&mut self, position: Position) {
        self.push_hex(position.commit);
        self.push(b".");
        self.push_hex(position.index);
        self.push(b".");
        self.push_hex(position.time);
    }

    fn push_hex(&mut self, mut number: u64) {
        let count = (number.max(1).ilog2() / BITS_PER_DIGIT + 1) as usize;

        for digit in self.bytes[self.length..][..count].iter_mut().rev() {
            *digit = HEX_DIGITS[number as usize % HEX_DIGITS.len()];
            number >>= BITS_PER_DIGIT;
        }
        self.length += count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SourceId;

    #[test]
    fn stamps_keep_the_text_of_earlier_releases() {
        let max = "ffffffffffffffff";
        let longest =
            format!("v1f/{max}/{max}/{max}.{max}.{max}/{max}.{max}.{max}/pa/ffffffff.fffffffd.fffffffe.ffffffff");

        for text in ["v1/0/0///", "v1/f/10/s//p", "v1f/5a3/100/1.0.ff/16b3748.1.62f0c/a/0.9c", &longest] {
            let stamp = Stamp::parse(text).unwrap();

            assert_eq!(StampText::of(&stamp).as_bytes(), text.as_bytes());
        }
    }

    #[test]
    fn parts_of_a_stamp_have_the_text_of_their_own_types() {
        let position = Position { commit: 0xabc, index: 1, time: 0 };
        let id = SourceId::new(0x10, [0xf, 0x200]);
        let stamp = Stamp { position: Some(position), source_id: Some(id), ..Stamp::parse("v1/1/2///").unwrap() };

        assert_eq!(stamp.to_string(), format!("v1/1/2//{position}//{id}"));
    }
}
