//! Gives the fuzz target and the tests access to the parsers of everything that a broker sends.

use std::cell::Cell;
use std::collections::VecDeque;

use bytes::{BufMut, Bytes};

use crate::Position;
use crate::batch::header::{CONTROL, HEADER_BYTES, Header, TRANSACTIONAL};
use crate::batch::records::{write_body, write_record};
use crate::batch::{Codec, Limits, Record, ScanOptions, prepare_front, scan};
use crate::memory::Memory;
use crate::protocol::{Api, Field};

/// Parses a response, whose kind the first byte selects. A byte beyond the kinds selects the batches of a partition.
pub fn parse(input: &[u8]) {
    let Some((kind, body)) = input.split_first() else { return };
    let body = Bytes::copy_from_slice(body);

    match Api::ALL.get(usize::from(*kind)) {
        Some(api) => _ = api.decode(body),
        None => _ = copy_records(body),
    }
}

/// Scans and rebuilds the batches of a partition from offset 1 on, and returns the records that would be sent.
pub(crate) fn copy_records(entries: Bytes) -> Vec<Record> {
    // Checksums would keep most inputs from reaching the decoders.
    let options = ScanOptions { verifies_checksums: false, aborted: vec![(0, 0)] };
    let mut queue = VecDeque::from(scan(entries, Position { next: 1, leader_epoch: None }, options).batches);

    let limits = Limits {
        codec: Some(Codec::None),
        max_bytes: 1 << 10,
        rebuilt_bytes: 1 << 10,
        merge_below_bytes: 100,
        now_ms: 0,
        memory: &Memory::default(),
        work_bytes: &Cell::default(),
    };

    let mut records = Vec::new();
    while prepare_front(&mut queue, &limits).is_ok()
        && let Some(batch) = queue.pop_front()
    {
        records.extend(batch.sample(usize::MAX));
    }

    records
}

/// Returns valid inputs for [`parse`]: a response of each kind, and then a log for each codec.
pub fn samples() -> Vec<Vec<u8>> {
    let mut samples = Vec::new();

    for (kind, api) in Api::ALL.iter().enumerate() {
        let mut sample = vec![kind as u8];
        write_fields(api.layout(), &mut sample);
        samples.push(sample);
    }

    samples.extend(Codec::ALL.map(|(codec, _)| [vec![u8::MAX], sample_log(codec)].concat()));
    samples
}

/// Returns a batch with a gap, a regular one, an aborted one with its marker, and an entry in format 1.
fn sample_log(codec: Codec) -> Vec<u8> {
    let batch = |base_offset, attributes: i16, deltas: &[i64]| {
        let last_offset_delta = deltas[deltas.len() - 1] as i32;
        let header = Header { base_offset, attributes, last_offset_delta, ..Header::default() };

        // Four zeros are also the key of a marker that aborts a transaction.
        encode_batch(header, &Vec::from_iter(deltas.iter().map(|delta| (*delta, &[0_u8; 4][..]))))
    };

    let mut old_value = Vec::new();
    codec.compress(&encode_legacy(1, 0, 0, b"old"), &mut old_value).expect("compressing into memory cannot fail");

    let bits = codec as i16;
    let entries = [
        batch(0, bits, &[0, 1, 3]),
        batch(4, bits, &[0, 1]),
        batch(6, bits | TRANSACTIONAL, &[0]),
        batch(7, TRANSACTIONAL | CONTROL, &[0]),
        encode_legacy(1, bits, 8, &old_value),
    ];
    entries.concat()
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

/// Encodes an entry in the message format 0 or 1. Its timestamp is 1000 plus its offset.
pub(crate) fn encode_legacy(magic: u8, attributes: i16, offset: i64, value: &[u8]) -> Vec<u8> {
    let mut message = vec![magic, attributes as u8];
    if magic == 1 {
        message.put_i64(1000 + offset);
    }
    message.put_i32(-1);
    message.put_i32(value.len() as i32);
    message.put_slice(value);

    let length = (message.len() as i32 + 4).to_be_bytes();
    [&offset.to_be_bytes()[..], &length, &crc_fast::crc32_iso_hdlc(&message).to_be_bytes(), &message].concat()
}
