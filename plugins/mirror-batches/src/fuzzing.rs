//! Gives the fuzz target and the tests access to the parsers of everything that a broker sends.

use bytes::{BufMut, Bytes};

use crate::Position;
use crate::batch::header::{HEADER_BYTES, Header};
use crate::batch::records::{write_body, write_record};
use crate::batch::{Codec, ScanOptions, scan};
use crate::protocol::{Api, Field};

const DECODED_BYTES_MAX: usize = 1 << 20;

/// Parses a response, whose kind the first byte selects. A byte beyond the kinds selects the batches of a partition.
pub fn parse(input: &[u8]) {
    let Some((kind, body)) = input.split_first() else { return };
    let body = Bytes::copy_from_slice(body);

    if let Some(api) = Api::ALL.get(usize::from(*kind)) {
        _ = api.decode(body);
        return;
    }

    // Checksums would keep most inputs from reaching the decoders.
    let options = ScanOptions { verifies_checksums: false, aborted: vec![(0, 0)] };
    for batch in scan(body, Position { next: 1, leader_epoch: None }, options).batches {
        if let Ok(records) = batch.decode(DECODED_BYTES_MAX) {
            records.entries.iter().for_each(|entry| _ = records.parse(entry));
        }
    }
}

/// Returns valid inputs for [`parse`].
pub fn samples() -> Vec<Vec<u8>> {
    let mut samples = Vec::new();

    for (kind, api) in Api::ALL.iter().enumerate() {
        let mut sample = vec![kind as u8];
        write_fields(api.layout(), &mut sample);
        samples.push(sample);
    }

    for (codec, _) in Codec::ALL {
        let header = Header { attributes: codec as i16, last_offset_delta: 3, ..Header::default() };
        samples.push([vec![u8::MAX], encode_batch(header, &[(0, b"first"), (1, b"second"), (3, b"third")])].concat());
    }

    samples
}

fn write_fields(layout: &[Field], out: &mut Vec<u8>) {
    for field in layout {
        match field {
            Field::Fixed(bytes) => out.put_bytes(0, *bytes),
            Field::Text => out.put_slice(b"\0\x01t"),
            Field::Data => out.put_slice(b"\0\0\0\x01d"),
            Field::Array(element) => {
                out.put_i32(2);
                write_fields(element, out);
                write_fields(element, out);
            }
        }
    }
}

/// Encodes records as a broker stores them. Each has its offset delta, which is also its timestamp delta, and a string
/// that is both its key and its value.
pub(crate) fn encode_batch(header: Header, records: &[(i64, &[u8])]) -> Vec<u8> {
    let mut encoded = Vec::new();
    for (delta, text) in records {
        let mut body = Vec::new();
        write_body(&mut body, Some(text), Some(text));
        write_record(&mut encoded, *delta, *delta, &body);
    }

    let mut batch = vec![0; HEADER_BYTES];
    let codec = Codec::from_attributes(header.attributes).expect("the caller has chosen a known codec");
    codec.compress(&encoded, &mut batch).expect("compressing into memory cannot fail");

    Header { count: records.len() as i32, ..header }.write(&mut batch);
    batch
}
