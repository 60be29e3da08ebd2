//! Opens a text file, and converts character sets with multi-byte characters to UTF-8.

use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

use super::sniff::{SIGNATURE_BYTES, reject_binary};
use crate::stream::Stream;
use crate::{Input, ReadError};

/// The size of the buffer for converted text.
const CONVERTED_BYTES: usize = 64 << 10;

/// A character set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Charset(&'static Encoding);

impl Charset {
    /// Looks up a name that browsers know, such as `windows-1252`, `UTF-16LE` or `Shift_JIS`.
    pub fn from_name(name: &str) -> Option<Charset> {
        Encoding::for_label_no_replacement(name.as_bytes()).map(Charset)
    }
}

/// Opens a file after its byte order mark, which overrides `charset`. Returns the stream and its encoding, which is
/// UTF-8 or has one byte per character. The latter are left to the caller, so that the stream can still seek.
pub(super) fn open_text(
    input: Arc<dyn Input>,
    charset: Option<Charset>,
    format: &str,
) -> Result<(Stream, &'static Encoding), ReadError> {
    let mut stream = Stream::detect_compression(input)?;
    stream.fill_to(SIGNATURE_BYTES)?;
    reject_binary(stream.window(), format)?;
    let (encoding, mark_len) = Encoding::for_bom(stream.window()).unwrap_or((charset.map_or(UTF_8, |set| set.0), 0));
    stream.advance(mark_len);
    if encoding == UTF_8 || encoding.is_single_byte() {
        return Ok((stream, encoding));
    }
    let converter = |source| Utf8Converter {
        source: BufReader::new(source),
        decoder: encoding.new_decoder_without_bom_handling(),
        converted: io::Cursor::default(),
        end: None,
    };
    Ok((stream.decoded(encoding.name(), converter)?, UTF_8))
}

struct Utf8Converter {
    source: BufReader<Box<dyn Read + Send>>,
    decoder: Decoder,
    converted: io::Cursor<Vec<u8>>,
    /// What follows the converted text, once that is known.
    end: Option<End>,
}

enum End {
    OfFile,
    Malformed,
}

impl Read for Utf8Converter {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.converted.position() == self.converted.get_ref().len() as u64 {
            match self.end {
                Some(End::OfFile) => return Ok(0),
                Some(End::Malformed) => return Err(io::Error::other("a character is invalid in this character set")),
                None => {}
            }
            let source = self.source.fill_buf()?;
            let is_last = source.is_empty();
            let mut text = std::mem::take(&mut self.converted).into_inner();
            text.resize(CONVERTED_BYTES, 0);
            let (result, read, written) = self.decoder.decode_to_utf8_without_replacement(source, &mut text, is_last);
            self.source.consume(read);
            text.truncate(written);
            self.converted = io::Cursor::new(text);
            self.end = match result {
                DecoderResult::Malformed(..) => Some(End::Malformed),
                DecoderResult::InputEmpty if is_last => Some(End::OfFile),
                _ => None,
            };
        }
        self.converted.read(buffer)
    }
}
