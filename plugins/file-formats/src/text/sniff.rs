//! Recognizes binary files that were given to a reader of text.

use crate::ReadError;

/// The number of bytes that [`reject_binary`] needs.
pub(super) const SIGNATURE_BYTES: usize = 10;

/// Returns an error that names the real format if the first bytes of a file identify one that is not text.
pub(super) fn reject_binary(start: &[u8], expected: &str) -> Result<(), ReadError> {
    let (found, remedy) = match start {
        [b'P', b'K', 3, 4, ..] => {
            ("a ZIP archive, such as an .xlsx or .ods workbook", "unpack it, or save the sheet as CSV")
        }
        [0xd0, 0xcf, 0x11, 0xe0, ..] => ("an .xls workbook or an encrypted one", "save the sheet as CSV"),
        [b'O', b'b', b'j', 1, ..] => ("an Avro file", "read it with the avro format"),
        [b'P', b'A', b'R', b'1', 0x15 | 0x19, ..] => ("a Parquet file", "read it with the parquet format"),
        [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', ..] => ("compressed with bzip2", "use gzip, zstd or snappy"),
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => ("compressed with xz", "use gzip, zstd or snappy"),
        [0x04, 0x22, 0x4d, 0x18, ..] => ("compressed with LZ4", "use gzip, zstd or snappy"),
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => ("UTF-32 text", "save it as UTF-8"),
        _ => return Ok(()),
    };
    Err(ReadError::InvalidFile(format!("the file cannot be read as {expected}, because it is {found}; {remedy}")))
}
