use std::io::Read;

use flate2::Compression;
use flate2::read::ZlibEncoder;
use mysql_async::binlog::events::{BinlogEventFooter, FormatDescriptionEvent};
use mysql_async::binlog::{BinlogChecksumAlg, BinlogVersion};

use super::*;

const UUID: &str = "00000000-0000-0000-0000-000000000000";

/// A type code and a body.
type Raw = (u8, Vec<u8>);

fn encode((type_code, body): &Raw, end: u64, has_checksum: bool) -> Vec<u8> {
    let size = 19 + body.len() as u32 + if has_checksum { 4 } else { 0 };
    let start = [9, 0, 0, 0, *type_code, 1, 0, 0, 0];
    let mut bytes = [&start[..], &size.to_le_bytes(), &(end as u32).to_le_bytes(), &[0, 0], body].concat();

    if has_checksum {
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    }
    bytes
}

fn decode(bytes: &[u8], has_checksum: bool) -> Event {
    let mut footer = BinlogEventFooter::new(BinlogChecksumAlg::BINLOG_CHECKSUM_ALG_CRC32);
    footer.set_checksum_enabled(has_checksum);

    Event::read(&FormatDescriptionEvent::new(BinlogVersion::Version4).with_footer(footer), bytes).unwrap()
}

fn event(raw: &Raw, end: u64) -> Event {
    decode(&encode(raw, end, true), true)
}

fn mysql_gtid(number: u64) -> Raw {
    (if number == 0 { code::ANONYMOUS_GTID } else { code::GTID }, [&[0; 17][..], &number.to_le_bytes()].concat())
}

fn mariadb_gtid(flags: u8, extra_flags: u8) -> Raw {
    (code::MARIADB_GTID, [&5_u64.to_le_bytes()[..], &[0; 4], &[flags, extra_flags]].concat())
}

fn query(text: impl AsRef<[u8]>) -> Raw {
    (code::QUERY, [&[0; 14], text.as_ref()].concat())
}

fn rows() -> Raw {
    (code::WRITE_ROWS, vec![7, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1, 1, 0, 42])
}

fn commit() -> Raw {
    (code::XID, vec![0; 8])
}

fn prepare(is_one_phase: bool) -> Raw {
    (code::XA_PREPARE, vec![is_one_phase.into(), 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0x6a])
}

fn rotation(file: &str) -> [Raw; 2] {
    [(code::ROTATE, [&[0; 8], file.as_bytes()].concat()), (code::FORMAT_DESCRIPTION, vec![])]
}

fn compress(data: &[u8], length: u8) -> Vec<u8> {
    let mut output = vec![0x81, length];
    ZlibEncoder::new(data, Compression::fast()).read_to_end(&mut output).unwrap();
    output
}

fn framer_at(offset: u64) -> Framer {
    let start = FilePosition { file: "b.2".into(), offset };

    Framer::new(LogOffset { gtids: Some(GtidSet::default()), ..LogOffset::default() }, start.clone(), 1, start)
}

impl Framer {
    /// Pushes events that are 100 bytes apart.
    fn feed(&mut self, events: &[Raw]) -> Result<Vec<LogEvent>, LogError> {
        let mut output = vec![];

        for raw in events {
            let before = self.offset.clone();
            output.extend(self.push(event(raw, self.position.offset + 100))?);
            assert!(!self.is_in_transaction() || self.offset == before, "the offset has advanced before the End");

            while let Some(event) = self.pop()? {
                output.push(event);
            }
        }

        Ok(output)
    }

    fn kinds(&mut self, events: &[Raw]) -> String {
        let kind = |event| format!("{event:?}").chars().take_while(char::is_ascii_alphabetic).collect::<String>();

        self.feed(events).unwrap().into_iter().map(kind).collect::<Vec<_>>().join(" ")
    }

    fn gtids(&self) -> Option<String> {
        self.offset.gtids.as_ref().map(GtidSet::to_string)
    }
}

#[test]
fn every_kind_of_transaction_ends() {
    let mysql = |events: &[Raw]| [&[mysql_gtid(1), query("BEGIN")], events].concat();

    for (events, expected) in [
        (mysql(&[rows(), commit()]), "Begin Rows End"),
        (mysql(&[rows(), query("COMMIT")]), "Begin Rows End"),
        (mysql(&[rows(), query("ROLLBACK")]), "Begin Rows Rollback End"),
        (mysql(&[query("SAVEPOINT `a`"), query("ROLLBACK TO `a`"), rows(), commit()]), "Begin Rollback Rows End"),
        (mysql(&[query("CREATE TABLE t (a int) START TRANSACTION"), rows(), commit()]), "Begin Query Rows End"),
        (mysql(&[(code::EXECUTE_LOAD_QUERY, vec![0; 30]), commit()]), "Begin Query End"),
        (vec![mysql_gtid(1), query("XA START x"), rows(), query("XA END x"), prepare(true)], "Begin Rows End"),
        (vec![mysql_gtid(0), (code::INTVAR, vec![]), query("DROP TABLE t")], "Begin Query End"),
        (vec![mysql_gtid(1), (code::INCIDENT, vec![])], "Begin Unknown End"),
        (vec![mysql_gtid(1), (99, vec![]), mysql_gtid(2), commit()], "Begin Unknown Unknown End Begin End"),
        (vec![(code::INCIDENT, vec![]), (172, vec![]), (code::CHECKPOINT, vec![])], "Unknown Unknown Progress"),
        (vec![mariadb_gtid(0x28, 0), query("CREATE TABLE t (a int)"), rows(), commit()], "Begin Query Rows End"),
        (vec![mariadb_gtid(0x29, 2), query("ALTER TABLE t FORCE")], "Begin End"),
        (vec![mariadb_gtid(0x29, 4), query("ALTER TABLE t FORCE")], "Begin Query End"),
        (vec![mariadb_gtid(0x29, 8), query("ALTER TABLE t FORCE")], "Begin End"),
    ] {
        let mut framer = framer_at(4);

        assert_eq!(framer.kinds(&events), expected);
        assert_eq!(framer.offset.position.offset, 4 + 100 * events.len() as u64, "{expected}");
    }
}

#[test]
fn both_phases_of_xa_have_the_same_id() {
    let events = [mariadb_gtid(0x4c, 0), prepare(false), mariadb_gtid(0x8d, 0), query("XA COMMIT X'6A',X'',1")];
    let output = framer_at(4).feed(&events).unwrap();

    assert!(matches!(output[..], [_, LogEvent::XaPrepare(a), _, _, LogEvent::XaCommit(b), LogEvent::End] if a == b));
}

#[test]
fn position_passes_4_gib_and_ignores_stale_heartbeats() {
    let mut framer = framer_at((1 << 32) - 150);
    framer.feed(&[mariadb_gtid(0, 0), rows()]).unwrap();
    framer.push(event(&rows(), 0)).unwrap();
    framer.feed(&[commit()]).unwrap();
    assert_eq!(framer.offset.position.offset, (1 << 32) + 187);

    for (file, end, expected) in [("b.2", 100, 187), ("b.3", 900, 187), ("b.2", 900, 900)] {
        framer.push(event(&(code::HEARTBEAT, file.into()), end)).unwrap();
        assert_eq!(framer.offset.position.offset, (1 << 32) + expected);
    }
}

#[test]
fn offset_relies_on_gtids_until_the_stream_has_caught_up() {
    let at = |text: &str| text.parse::<FilePosition>().unwrap();
    let offset = LogOffset { position: at("b.2:300"), by_gtid: true, ..LogOffset::default() };
    let mut framer = Framer::new(offset, at("b.2:4"), 1, at("b.2:604"));

    for expected in [(300, true), (404, true), (604, false)] {
        framer.feed(&[mysql_gtid(1), commit()]).unwrap();
        assert_eq!((framer.offset.position.offset, framer.offset.by_gtid), expected);
    }
}

#[test]
fn gtids_are_tracked_from_the_first_file_without_anonymous_transactions() {
    let previous = (code::PREVIOUS_GTIDS, [1_u64, 0, 0, 1, 1, 2].map(u64::to_le_bytes).concat());
    let mut framer = framer_at(4);

    framer.feed(&[previous.clone(), mysql_gtid(0), commit(), mysql_gtid(1), commit(), previous]).unwrap();
    assert_eq!(framer.gtids(), None);

    framer.feed(&[mysql_gtid(2), commit()]).unwrap();
    assert_eq!(framer.gtids(), Some(format!("{UUID}:1-2")));
    assert_eq!(framer.origin.gtid, Some(format!("{UUID}:2").into()));
}

#[test]
fn transaction_cut_by_a_crash_is_reported_and_keeps_no_gtid() {
    let mut framer = framer_at(4);
    framer.feed(&[mariadb_gtid(0, 0), rows()]).unwrap();

    assert_eq!(framer.kinds(&rotation("b.3")), "Unknown End");
    assert_eq!((framer.offset.position.to_string(), framer.offset.file_time), ("b.3:4".into(), Some(9)));
    assert_eq!(framer.gtids().as_deref(), Some(""));
}

#[test]
fn rotation_to_an_earlier_file_loses_the_position() {
    assert!(matches!(framer_at(4).feed(&rotation("b.1")), Err(LogError::Lost(_))));
}

#[test]
fn compressed_transaction_requires_its_commit() {
    let payload = [mysql_gtid(1), (code::TRANSACTION_PAYLOAD, vec![])];
    let mut framer = framer_at(4);

    framer.feed(&payload).unwrap();
    for raw in [query("BEGIN"), rows(), commit()] {
        framer.push(decode(&encode(&raw, 0, false), false)).unwrap();
    }
    assert!(matches!(framer.pop(), Ok(Some(LogEvent::End))));

    framer.feed(&payload).unwrap();
    assert!(matches!(framer.feed(&[(code::HEARTBEAT, vec![])]), Err(LogError::Damaged(_))));
    assert_eq!(framer.offset.position.offset, 204);
}

#[test]
fn compressed_events_are_inflated_to_their_exact_length() {
    let update = |length| (167, [&[7, 0, 0, 0, 0, 0, 2, 0, 1, 1, 1][..], &compress(b"rows", length)].concat());
    let statement = (code::COMPRESSED_QUERY, query(compress(b"DO 1", 4)).1);
    let mut framer = framer_at(4);

    let output = framer.feed(&[mariadb_gtid(0, 0), update(4), statement]).unwrap();
    let [_, LogEvent::Rows(rows), LogEvent::Query(query)] = &output[..] else { panic!("{output:?}") };
    assert_eq!((rows.table_id, rows.flags, &rows.body[..]), (7, 2, &b"\x01\x01\x01rows"[..]));
    assert_eq!(query.text, b"DO 1");

    for length in [3, 5] {
        assert!(matches!(framer.feed(&[update(length)]), Err(LogError::Damaged(_))));
    }
}

#[test]
fn changed_byte_is_detected() {
    let intact = encode(&mysql_gtid(1), 104, true);

    // The server itself relies on the length, in bytes 9 to 12.
    for index in (0..9).chain(13..intact.len()) {
        let mut bytes = intact.clone();
        bytes[index] ^= 1;

        assert!(matches!(framer_at(4).push(decode(&bytes, true)), Err(LogError::Damaged(_))), "{index}");
    }
}

#[test]
fn random_events_never_panic_or_move_the_offset_back() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut framer = framer_at(4);

    for _ in 0..50_000 {
        let type_code = if random.bool() { random.u8(..44) } else { random.u8(160..173) };
        let body = (0..random.usize(..48)).map(|_| if random.bool() { 0 } else { random.u8(..) }).collect();
        let before = framer.offset.position.clone();

        match framer.feed(&[(type_code, body)]) {
            Ok(_) => assert!(framer.offset.position >= before),
            Err(_) => framer.is_compressed = false,
        }
    }
}
