//! Numbers the runs of a task, and stamps their events. See `docs/internals/copies.md`.
//!
//! A stamped record must reach the worker, because a sink takes a gap in the sequence for lost records.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;

use connect_api::tables::TableReporter;
use connect_api::{Record, SchemaRef, SourceRecord};
use connect_change_events::block::{self, Layout};
use connect_change_events::{ChangeEvent, PartialTables, Phase, Position, SourceId, Stamper};
use connect_copy::memo_keys::RUN_KEY;
use connect_sql::url::ServerConfig;
use openssl::sha::sha256;
use parking_lot::Mutex;

use crate::clock::now_nanos;

/// The numbers that are left to the previous task, which does not store its later runs.
const RUNS_PER_TASK: u64 = 1_000_000;
const NANOS_PER_MICRO: u64 = 1000;

/// The runs of one task. Only that task uses them, so the lock is never contended.
pub struct RunTracker {
    first: u64,
    is_filtered: bool,
    partial_tables: PartialTables,
    /// The ID of the last connection's server, and whether the source copies tables automatically.
    source: Mutex<(Option<SourceId>, bool)>,
    current: Mutex<Option<Run>>,
}

struct Run {
    stamper: Stamper,
    announced_tables: HashSet<String>,
}

impl Run {
    fn is_resuming(&self) -> bool {
        matches!(self.stamper.phase, Phase::Resumed(_))
    }
}

impl RunTracker {
    /// Reserves the task's numbers in a memo, which must be flushed before the first run begins.
    pub fn new(memos: &BTreeMap<String, String>, reporter: &TableReporter, is_filtered: bool) -> RunTracker {
        let stored: i64 = memos.get(RUN_KEY).and_then(|memo| memo.parse().ok()).unwrap_or_default();
        let clock = now_nanos().unsigned_abs() / NANOS_PER_MICRO;
        let first = clock.max(stored.unsigned_abs() + RUNS_PER_TASK);

        reporter.set_memo(RUN_KEY, Some(first.to_string()));
        RunTracker {
            first,
            is_filtered,
            partial_tables: PartialTables::None,
            source: Mutex::default(),
            current: Mutex::default(),
        }
    }

    pub fn with_partial_tables(self, partial_tables: PartialTables) -> RunTracker {
        RunTracker { partial_tables, ..self }
    }

    /// Describes the source in all further stamps. `servers` names the server that a new connection has reached, and
    /// those that it has replicated from. See [`Stamp::copies_automatically`](connect_change_events::Stamp).
    pub fn identify(&self, config: &ServerConfig, servers: &[String], copies_automatically: bool) {
        let address = global_address(config, &rustix::system::uname().nodename().to_string_lossy());
        let id = (!servers.is_empty()).then(|| SourceId::new(hash(&address), servers.iter().map(|name| hash(name))));

        *self.source.lock() = (id, copies_automatically);

        // A run continues after a failover that loses nothing.
        if let Some(run) = &mut *self.current.lock() {
            run.stamper.source_id = id;
        }
    }

    pub fn has_begun(&self) -> bool {
        self.current.lock().is_some()
    }

    pub fn begin(&self, phase: Phase) {
        let mut current = self.current.lock();
        let number = current.as_ref().map_or(self.first, |run| run.stamper.run() + 1);

        let mut stamper = Stamper::new(number, phase, self.is_filtered);
        stamper.partial_tables = self.partial_tables.clone();
        (stamper.source_id, stamper.copies_automatically) = *self.source.lock();

        *current = Some(Run { stamper, announced_tables: HashSet::new() });
    }

    /// Returns whether the stream may still have changes that an earlier run has sent.
    pub fn is_resuming(&self) -> bool {
        self.current.lock().as_ref().is_some_and(Run::is_resuming)
    }

    pub(crate) fn phase(&self) -> Option<Phase> {
        self.current.lock().as_ref().map(|run| run.stamper.phase)
    }

    pub fn become_current(&self) {
        if let Some(run) = &mut *self.current.lock() {
            run.stamper.phase = Phase::Current;
        }
    }

    /// Returns whether the table's next event has to announce the run. That is true at most once.
    pub fn take_announcement(&self, table: &str) -> bool {
        let mut current = self.current.lock();
        let run = current.as_mut().filter(|run| run.is_resuming() && !run.announced_tables.contains(table));

        run.is_some_and(|run| run.announced_tables.insert(table.to_owned()))
    }

    /// Stamps the records of one change, row or definition. `last` is the position of a change's last event.
    pub fn stamp(&self, records: &mut [Record], table: &str, last: Option<Position>) {
        let Some(run) = &mut *self.current.lock() else { return };

        let is_event = |record: &Record| !record.value.value.is_null();
        let count = records.iter().filter(|record| is_event(record)).count() as u64;
        let events = records.iter_mut().filter(|record| is_event(record));

        for (record, later_events) in events.zip((0..count).rev()) {
            let position = last.map(|last| Position { index: last.index.saturating_sub(later_events), ..last });
            run.stamper.stamp(record, table, position);
        }
    }

    pub(crate) fn stamp_block(&self, record: &mut Record, table: &str, rows: usize, phase: Phase) {
        if let Some(run) = &mut *self.current.lock() {
            run.stamper.stamp_block(record, table, rows, phase);
        }
    }

    /// Stamps a complete batch of the initial snapshot, which discards a batch after an error.
    pub fn stamp_snapshot(&self, batch: &mut [SourceRecord]) {
        let Some(run) = &mut *self.current.lock() else { return };
        let mut table = String::new();
        // The schema of the last event, if that has named `table`. No two tables share one.
        let mut last_schema: Option<SchemaRef> = None;

        for SourceRecord { record, .. } in batch {
            let schemas = last_schema.as_ref().zip(record.value.schema.as_ref());
            if schemas.is_some_and(|(last, schema)| Arc::ptr_eq(last, schema)) {
                run.stamper.stamp(record, &table, None);
                continue;
            }

            table.clear();
            last_schema = None;

            if let Some(bytes) = block::of(record)
                && let Some((layout, rows)) = Layout::of_block(bytes).zip(block::row_count(bytes))
            {
                _ = write!(table, "{}", layout.table());
                run.stamper.stamp_block(record, &table, rows, run.stamper.phase);
            } else if let Ok(Some(event)) = ChangeEvent::read(record) {
                _ = write!(table, "{}", event.table);
                last_schema = record.value.schema.clone();
                run.stamper.stamp(record, &table, None);
            }
        }
    }
}

/// Targets store the result, so it must not change.
fn hash(text: &str) -> u32 {
    let [a, b, c, d, ..] = sha256(text.as_bytes());

    u32::from_be_bytes([a, b, c, d])
}

/// Returns the configured address. A local one is the same on all clones of a machine, so it gets the host name too.
fn global_address(config: &ServerConfig, host_name: &str) -> String {
    let is_loopback = |name: &str| name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let is_local = config.socket.is_some() || config.hosts.iter().any(|host| is_loopback(&host.name));

    let mut parts: Vec<String> = config.hosts.iter().map(ToString::to_string).collect();
    parts.extend(config.socket.clone());
    parts.extend(is_local.then(|| host_name.to_owned()));
    parts.join(",")
}

#[cfg(test)]
mod tests {
    use connect_api::{FieldMap, HeaderConverter, SchemaAndValue, SchemaBuilder, Struct, Value, schema};
    use connect_change_events::{CopyMarker, Stamp, key_columns, key_columns_header};
    use connect_converters::simple_header::SimpleHeaderConverter;
    use connect_sql::JdbcUrl;

    use super::*;

    fn stamped(runs: &RunTracker, position: Option<Position>) -> Record {
        let mut record = Record::new("shop", SchemaAndValue::new(schema::STRING.clone(), "event"));

        runs.stamp(std::slice::from_mut(&mut record), "public.orders", position);
        record
    }

    fn identify(runs: &RunTracker, server: &str) {
        let url = JdbcUrl::parse("jdbc:postgresql://db/shop", None, None).unwrap();
        let JdbcUrl::Postgres(config) = url else { panic!("{url}") };

        let copies_automatically = true;
        runs.identify(&config, &[server.to_owned()], copies_automatically);
    }

    fn definition_of(table: &str) -> Record {
        let text = || schema::STRING.clone();
        let source_schema = SchemaBuilder::new_struct().field("connector", text()).field("table", text()).build();
        let schema = SchemaBuilder::new_struct().field("op", text()).field("source", source_schema.clone()).build();

        let source = Struct::from_values(source_schema, vec![Value::text("postgresql"), Value::text(table)]).unwrap();
        let envelope = Struct::from_values(schema.clone(), vec![Value::text("s"), source.into()]).unwrap();
        Record::new("shop", SchemaAndValue::new(schema, envelope))
    }

    #[test]
    fn each_table_of_a_snapshot_has_its_own_sequence() {
        let runs = RunTracker::new(&BTreeMap::new(), &TableReporter::default(), false);
        runs.begin(Phase::Snapshot);

        let [a, b] = ["a", "b"].map(definition_of);
        let other = Record::new("shop", SchemaAndValue::NULL);
        let mut batch = [&a, &a, &b, &other, &b, &a].map(|record| SourceRecord {
            source_partition: Arc::new(FieldMap::new()),
            source_offset: Arc::new(FieldMap::new()),
            record: record.clone(),
        });
        runs.stamp_snapshot(&mut batch);

        let sequences = batch.map(|it| Stamp::of(&it.record).map(|stamp| stamp.sequence));
        assert_eq!(sequences, [Some(0), Some(1), Some(0), None, Some(1), Some(2)]);
    }

    #[test]
    fn only_a_local_address_differs_between_machines() {
        for (host, differs) in [("localhost", true), ("127.0.0.1:7", true), ("db", false)] {
            let url = JdbcUrl::parse(&format!("jdbc:postgresql://{host}/shop"), None, None).unwrap();
            let JdbcUrl::Postgres(config) = url else { panic!("{url}") };

            assert_eq!(global_address(&config, "a") != global_address(&config, "b"), differs, "{host}");
        }
    }

    #[test]
    fn stamps_identify_the_server_of_the_last_connection() {
        let runs = RunTracker::new(&BTreeMap::new(), &TableReporter::default(), false);
        let text = || Stamp::of(&stamped(&runs, None)).unwrap().to_string();

        identify(&runs, "1");
        runs.begin(Phase::Current);
        assert!(text().ends_with("/0///a/31a1befc.6b86b273"), "{}", text());

        identify(&runs, "2");
        assert!(text().ends_with("/1///a/31a1befc.d4735e3a"), "{}", text());
    }

    #[tokio::test]
    async fn runs_increase_although_the_clock_is_behind() {
        let reporter = TableReporter::default();
        let mut last: u64 = 1 << 60;
        reporter.set_memo(RUN_KEY, Some(last.to_string()));

        for _task in 0..2 {
            let runs = RunTracker::new(&reporter.memos().await.unwrap(), &reporter, false);

            for _run in 0..3 {
                runs.begin(Phase::Snapshot);
                let stamp = Stamp::of(&stamped(&runs, None)).unwrap();

                assert!(stamp.run > last && stamp.sequence == 0, "{stamp}");
                last = stamp.run;
            }
        }
    }

    #[test]
    fn headers_survive_the_default_converter() {
        let far = Position { commit: u64::MAX, index: 0x1e5, time: 10 };
        let marker = CopyMarker::Begin("copy-1".to_owned());
        let columns = ["id", "a \"b\", c", r"a\b"];

        for (phase, position, is_filtered) in
            [(Phase::Snapshot, None, false), (Phase::Resumed(far), Some(far), true), (Phase::Current, None, false)]
        {
            let runs = RunTracker::new(&BTreeMap::new(), &TableReporter::default(), is_filtered);
            identify(&runs, "1");
            runs.begin(phase);

            let mut record = stamped(&runs, position);
            marker.attach(&mut record);
            record.headers.push(key_columns_header(&columns));

            let stamp = Some(Stamp {
                run: runs.first,
                sequence: 0,
                is_filtered,
                is_partial: false,
                copies_automatically: true,
                source_id: Some(SourceId::new(hash("db:5432"), [hash("1")])),
                phase,
                position,
            });
            assert_eq!(Stamp::of(&record), stamp);

            for header in &mut record.headers {
                let mut converter = SimpleHeaderConverter::default();
                let bytes = converter.from_connect_header("shop", &header.key, &header.value).unwrap();
                header.value = converter.to_connect_header("shop", &header.key, bytes.as_ref()).unwrap();
            }

            assert_eq!(Stamp::of(&record), stamp);
            assert_eq!(CopyMarker::of(&record).as_ref(), Some(&marker));
            assert_eq!(key_columns(&record).unwrap(), columns);
        }
    }
}
