use std::collections::VecDeque;

use super::header::{CONTROL, LOG_APPEND_TIME, TRANSACTIONAL};
use super::*;
use crate::Failure;
use crate::fuzzing::{self, encode_batch, encode_legacy};
use crate::protocol::Api;

const DELETE_HORIZON: i16 = 0x40;
const NOW_MS: i64 = 777;

/// Encodes a batch whose records have these offsets, which are also their values. A timestamp is 1000 plus the offset.
fn batch(attributes: i16, offsets: &[i64]) -> Vec<u8> {
    let base_offset = offsets[0];
    let last = offsets[offsets.len() - 1];
    let header = Header {
        base_offset,
        attributes,
        last_offset_delta: (last - base_offset) as i32,
        base_timestamp: 1000 + base_offset,
        max_timestamp: 1000 + last,
        ..Header::default()
    };

    let texts: Vec<_> = offsets.iter().map(|offset| (offset - base_offset, offset.to_string())).collect();
    encode_batch(header, &Vec::from_iter(texts.iter().map(|(delta, text)| (*delta, text.as_bytes()))))
}

fn with_header(mut batch: Vec<u8>, change: impl FnOnce(&mut Header)) -> Vec<u8> {
    let mut header = Header::parse(&batch).unwrap();
    change(&mut header);
    header.write(&mut batch);

    batch
}

fn scan_from(next: i64, entries: &[Vec<u8>], aborted: &[(i64, i64)]) -> Scan {
    let options = ScanOptions { verifies_checksums: true, aborted: aborted.to_vec() };

    scan(entries.concat().into(), Position { next, leader_epoch: None }, options)
}

fn limits(memory: &Memory) -> Limits<'_> {
    let work_bytes = Box::leak(Box::default());

    Limits {
        codec: None,
        max_bytes: 1 << 20,
        rebuilt_bytes: 1 << 20,
        merge_below_bytes: 0,
        now_ms: NOW_MS,
        memory,
        work_bytes,
    }
}

/// Returns the batches as they would be sent, after checking them as a broker does.
fn prepared(scan: Scan, limits: &Limits<'_>) -> Vec<Batch> {
    assert_eq!(scan.damage, None);
    let mut queue = VecDeque::from(scan.batches);
    let mut sent = Vec::new();

    while !queue.is_empty() {
        prepare_front(&mut queue, limits).unwrap();
        let mut batch = queue.pop_front().unwrap();
        batch.stamp(Producer { id: 7, epoch: 1 }, 5, limits.memory);

        let header = Header::parse(&batch.bytes).unwrap();
        assert_eq!(header.checksum, header::checksum(&batch.bytes));
        assert_eq!((header.base_offset, header.sequence, header.attributes), (0, 5, batch.codec as i16));
        assert_eq!([header.count, header.last_offset_delta + 1], [batch.count as i32; 2]);
        sent.push(batch);
    }

    sent
}

/// Returns the source offset and the timestamp of each record, and checks that the value names that offset.
fn contents(batches: &[Batch]) -> Vec<(i64, i64)> {
    let records = batches.iter().flat_map(|batch| batch.sample(usize::MAX));
    let checked =
        records.inspect(|record| assert_eq!(record.value.as_deref(), Some(record.offset.to_string().as_bytes())));

    checked.map(|record| (record.offset, record.timestamp)).collect()
}

fn expected(offsets: impl IntoIterator<Item = i64>) -> Vec<(i64, i64)> {
    offsets.into_iter().map(|offset| (offset, 1000 + offset)).collect()
}

#[test]
fn regular_batch_keeps_its_bytes_and_an_irregular_one_its_codec() {
    let memory = Memory::default();

    for (codec, _) in Codec::ALL {
        let bits = codec as i16;
        let entries = [
            batch(bits, &[0, 1, 2]),
            batch(bits | TRANSACTIONAL, &[3, 4]),
            batch(bits, &[5, 7, 8]),
            batch(bits | DELETE_HORIZON, &[9]),
            batch(bits | LOG_APPEND_TIME, &[10, 11]),
            with_header(batch(bits, &[12]), |header| header.base_timestamp = -1),
        ];
        let sent = prepared(scan_from(1, &entries, &[]), &limits(&memory));

        let rewritten_times = vec![(10, 1011), (11, 1011), (12, NOW_MS)];
        assert_eq!(contents(&sent), [expected([1, 2, 3, 4, 5, 7, 8, 9]), rewritten_times].concat());
        assert_eq!(sent[1].form, Form::Regular);
        assert_eq!(sent[1].bytes[header::HEADER_BYTES..], entries[1][header::HEADER_BYTES..]);
        assert_eq!(sent[2].runs(), [5..6, 7..9]);
        assert!(sent.iter().all(|batch| batch.codec == codec));
    }

    assert_eq!(memory.used_bytes(), 0);
}

#[test]
fn aborted_batches_markers_and_empty_batches_are_left_out() {
    let of = |id, batch| with_header(batch, |header| header.producer.id = id);
    let marker = |id, base_offset, kind: u8| {
        let header = Header { base_offset, attributes: TRANSACTIONAL | CONTROL, ..Header::default() };
        of(id, encode_batch(header, &[(0, &[0, 0, 0, kind])]))
    };
    let entries = [
        of(1, batch(TRANSACTIONAL, &[0])),
        marker(1, 1, 1),
        of(1, batch(TRANSACTIONAL, &[2, 3])),
        of(2, batch(TRANSACTIONAL, &[4])),
        batch(0, &[5]),
        of(1, batch(TRANSACTIONAL, &[6])),
        marker(1, 7, 0),
        of(1, batch(TRANSACTIONAL, &[8])),
        encode_batch(Header { base_offset: 9, last_offset_delta: 2, ..Header::default() }, &[]),
        batch(0, &[12])[..40].to_vec(),
    ];

    let committed = scan_from(0, &entries, &[(2, 1)]);
    assert_eq!((contents(&committed.batches), committed.position.next), (expected([0, 4, 5, 8]), 12));
    assert_eq!(contents(&scan_from(6, &entries[3..], &[(2, 1)]).batches), expected([8]));
    assert_eq!(contents(&scan_from(0, &entries, &[]).batches), expected([0, 2, 3, 4, 5, 6, 8]));
}

#[test]
fn scan_stops_before_a_damaged_batch() {
    let flipped = |mut entry: Vec<u8>| {
        *entry.last_mut().unwrap() ^= 1;
        entry
    };

    for damaged in [flipped(batch(0, &[2])), flipped(encode_legacy(1, 0, 2, b"2")), batch(0, &[1, 2]), vec![0; 12]] {
        let scan = scan_from(0, &[batch(0, &[0, 1]), damaged, batch(0, &[3])], &[]);

        assert!(scan.damage.is_some());
        assert_eq!((contents(&scan.batches), scan.position.next), (expected(0..2), 2));
    }
}

#[test]
fn old_formats_are_converted() {
    let memory = Memory::default();
    let wrapper = |magic, codec: Codec, inner: [(i64, &[u8]); 2], offset| {
        let inner = inner.map(|(offset, value)| encode_legacy(magic, 0, offset, value)).concat();
        let mut value = Vec::new();
        codec.compress(&inner, &mut value).unwrap();
        if magic == 0 {
            value[6] = 0x1a;
        }

        encode_legacy(magic, codec as i16, offset, &value)
    };
    let entries = [
        wrapper(0, Codec::Lz4, [(0, b"0"), (1, b"1")], 1),
        encode_legacy(1, 0, 2, b"2"),
        wrapper(1, Codec::Gzip, [(0, b"3"), (2, b"5")], 5),
    ];

    let sent = prepared(scan_from(1, &entries, &[]), &limits(&memory));

    assert_eq!(contents(&sent), [(1, NOW_MS), (2, 1002), (3, 1000), (5, 1002)]);
}

#[test]
fn batches_are_split_merged_and_recompressed() {
    let memory = Memory::default();
    let singles = |codec_of: fn(i64) -> i16| Vec::from_iter((0..100).map(|offset| batch(codec_of(offset), &[offset])));
    let merging = || Limits { merge_below_bytes: 4096, ..limits(&memory) };
    let codecs = |entries: &[Vec<u8>], limits: Limits<'_>| {
        let sent = prepared(scan_from(0, entries, &[]), &limits);
        assert_eq!(contents(&sent), expected(0..100));
        assert!(sent.iter().all(|batch| batch.size() <= limits.max_bytes));

        Vec::from_iter(sent.iter().map(|batch| batch.codec))
    };
    let whole = [batch(0, &Vec::from_iter(0..100))];

    assert!(codecs(&whole, Limits { max_bytes: 500, ..merging() }).len() >= 3);
    assert_eq!(codecs(&whole, Limits { codec: Some(Codec::Zstd), ..merging() }), [Codec::Zstd]);
    assert_eq!(codecs(&singles(|offset| (offset / 50) as i16), merging()), [Codec::None, Codec::Gzip]);
    assert_eq!(codecs(&singles(|offset| (offset % 2 * 3) as i16), merging()), [Codec::Lz4]);
    assert!(codecs(&singles(|_| 0), Limits { rebuilt_bytes: 500, ..merging() }).len() >= 3);
}

#[test]
fn batch_that_cannot_be_decoded_is_reported_at_its_offset() {
    let memory = Memory::default();
    let entries = [batch(0, &[0]), with_header(batch(0, &[1]), |header| header.attributes = Codec::Gzip as i16)];
    let mut queue = VecDeque::from(scan_from(0, &entries, &[]).batches);
    let limits = Limits { codec: Some(Codec::None), merge_below_bytes: 4096, ..limits(&memory) };

    prepare_front(&mut queue, &limits).unwrap();
    assert_eq!(contents(&[queue.pop_front().unwrap()]), expected([0]));

    assert!(matches!(prepare_front(&mut queue, &limits), Err(Failure::Damaged { offset: 1, .. })));
}

#[test]
fn decompression_is_bounded_and_reads_the_snappy_framing_of_java() {
    let compress = |codec: Codec| {
        let mut compressed = Vec::new();
        codec.compress(&[7; 1000], &mut compressed).unwrap();
        compressed
    };

    for (codec, _) in &Codec::ALL[1..] {
        assert_eq!(codec.decompress(compress(*codec).into(), 1000).unwrap().len(), 1000);
        assert!(codec.decompress(compress(*codec).into(), 999).unwrap_err().contains("more than 999 bytes"));
    }

    let block = compress(Codec::Snappy);
    let block = [&(block.len() as u32).to_be_bytes()[..], &block].concat();
    let framed = [&b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01"[..], &block, &block].concat();
    assert_eq!(Codec::Snappy.decompress(framed.into(), 2000).unwrap(), [7; 2000][..]);
}

/// Mutations of invalid samples would not get past the first check.
#[test]
fn fuzzing_samples_reach_the_parsers() {
    let bodies = Vec::from_iter(fuzzing::samples().iter().map(|sample| Bytes::copy_from_slice(&sample[1..])));
    let (responses, logs) = bodies.split_at(Api::ALL.len());

    for (api, response) in Api::ALL.iter().zip(responses) {
        assert!(api.decode(response.clone()).is_ok(), "{api:?}");
    }

    let offsets = |log: &Bytes| Vec::from_iter(fuzzing::copy_records(log.clone()).iter().map(|record| record.offset));
    assert_eq!(Vec::from_iter(logs.iter().map(offsets)), [[1, 3, 4, 5, 8]; Codec::ALL.len()]);
}

/// `kafka-protocol` alone would abort the process on an array with a huge length.
#[test]
fn mutated_responses_and_batches_do_not_crash_the_parsers() {
    let samples = fuzzing::samples();

    for seed in connect_test_size::seeds(0..50_000, 1500) {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut input = random.choice(&samples).unwrap().clone();

        for _ in 0..random.usize(1..4) {
            let at = random.usize(1..input.len());
            let any = random.u8(..);
            input[at] = random.choice([0, 0x7f, 0xff, any]).unwrap();
        }
        if random.u8(..8) == 0 {
            input.truncate(random.usize(..input.len()));
        }

        fuzzing::parse(&input);
    }
}
