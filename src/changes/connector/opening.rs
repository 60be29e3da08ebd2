//! A start: it sees to the publication and the slot, and begins to read tables or changes.

use std::sync::Arc;

use connect_api::{ConnectError, Result, SourcePartition};
use tokio::time::sleep;
use tokio_postgres::Row;

use super::altered::{BEFORE_TABLE, Present};
use super::catalog;
use super::chunk::{Reader, Source};
use super::clock::now_nanos;
use super::definition::SLOT_FAILOVER;
use super::follower::Follower;
use super::incremental::Signals;
use super::offset::Offset;
use super::plan::{Base, Mode, Plan, Slot};
use super::rights;
use super::session::{PATIENT, Session, get};
use super::settings::Settings;
use super::snapshot::{Moment, Snapshot, Wanted};
use super::streaming::Streaming;
use crate::records::Records;
use crate::stream::{self, Lsn, NewSlot, Start, identifier};

const NANOS_PER_MICRO: i64 = 1000;

/// The longest wait for a table that the server knows, in milliseconds.
const LOCK_TIMEOUT_MAX: u128 = i32::MAX as u128;
const TRANSACTION: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY";

/// The begin of the transaction, the number that the next one gets, and the end of the log.
const MOMENT: &str = "\
    SELECT (extract(epoch FROM now()) * 1000000)::int8, \
    (pg_catalog.txid_snapshot_xmax(pg_catalog.txid_current_snapshot()) & 4294967295)::int8, \
    CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn() \
    ELSE pg_catalog.pg_current_wal_lsn() END::text";

/// The parts that all starts of a task share.
pub(super) struct Opener {
    pub settings: Settings,
    pub records: Arc<Records>,
    pub partition: SourcePartition,
}

/// The source of a task's records.
pub(super) enum Opened {
    Snapshot(Box<Snapshot>),
    Streaming(Box<Streaming>),
    /// Nothing any more.
    Nothing,
}

impl Opener {
    /// Goes on behind an offset, or begins anew.
    pub async fn open(self: Arc<Opener>, offset: Option<Offset>) -> Result<Opened> {
        let Settings { rules, publication, identities, tables, .. } = &self.settings;
        let session = Streaming::session(&self.settings).await?;
        let mut slot = if rules.mode == Mode::InitialOnly {
            None
        } else {
            publication.prepare(&session, tables).await?;
            identities.set(&session, tables).await?;
            publication.say_what_cannot_be_changed(&session).await?;
            catalog::slot(&session, &rules.slot).await?
        };
        let replicating = match &mut slot {
            // Where the slot hears of nothing, it cannot tell what was read since.
            Some(slot) if offset.is_some() && self.settings.releases => {
                let mut replicating = self.replicating().await?;
                slot.forks = replicating.forks().await?;
                Some(replicating)
            }
            _ => None,
        };
        let plan = rules.plan(offset.as_ref(), slot.as_ref())?;
        tracing::info!(slot = %rules.slot, ?plan, "the connector begins");
        match plan {
            Plan::Rest => Ok(Opened::Nothing),
            Plan::Stream(offset) => {
                let replicating = match replicating {
                    Some(replicating) => replicating,
                    None => self.replicating().await?,
                };
                self.stream(session, replicating, offset, &slot.unwrap_or_default()).await
            }
            Plan::NewSlot => {
                let mut replicating = self.replicating().await?;
                let start = self.new_slot(&mut replicating).await?.start;
                let mut offset = Offset::beginning(start);
                offset.time = now_nanos() / NANOS_PER_MICRO;
                let slot = Slot { log_end: start, ..Slot::default() };
                self.stream(session, replicating, offset, &slot).await
            }
            Plan::Snapshot(base) => {
                drop(replicating);
                self.check_rights(&session).await?;
                self.snapshot(base).await
            }
        }
    }

    /// A connection for slots and changes.
    async fn replicating(&self) -> Result<stream::Session> {
        Ok(stream::Session::open(&self.settings.server).await?)
    }

    async fn new_slot(&self, replicating: &mut stream::Session) -> Result<NewSlot> {
        let slot = &self.settings.rules.slot;
        let on_standbys = self.settings.has_failover && replicating.has_failover().await?;
        if self.settings.has_failover && !on_standbys {
            tracing::warn!(slot, "{SLOT_FAILOVER} has no effect: it needs the primary of PostgreSQL 17 or newer");
        }
        tracing::info!(slot, "the slot is made, which waits for the end of all transactions that write now");
        let made = if on_standbys {
            replicating.create_failover_slot(slot).await
        } else {
            replicating.create_slot(slot).await
        };
        Ok(made?)
    }

    async fn stream(
        &self,
        session: Session,
        replicating: stream::Session,
        offset: Offset,
        slot: &Slot,
    ) -> Result<Opened> {
        let start = Start { from: offset.from(), ..self.settings.start.clone() };
        let changes = replicating.stream(&start).await?;
        let (records, events) = (self.records.clone(), self.settings.events.clone().on_server(slot.is_on_standby));
        let reader = events.signals.clone().map(|signals| self.reader(signals));
        let follower = Follower::new(records, events, self.partition.clone(), offset, slot.log_end);
        Ok(Opened::Streaming(Box::new(Streaming::new(changes, session, follower, reader))))
    }

    /// That of incremental snapshots.
    fn reader(&self, signals: Signals) -> Reader {
        let Settings { server, statements, publication, tables, .. } = &self.settings;
        Reader::new(Source {
            server: server.clone(),
            statements: statements.clone(),
            publication: publication.name.clone(),
            tables: tables.clone(),
            signals,
            records: self.records.clone(),
        })
    }

    async fn snapshot(&self, base: Base) -> Result<Opened> {
        // A slot that is made before would keep the log meanwhile.
        sleep(self.settings.snapshot.delay).await;
        // The view lasts as long as the connection that has made it, until another transaction has it.
        let (view, _replicating) = match base {
            Base::EndOfLog => (None, None),
            Base::NewSlot | Base::ReplacedSlot | Base::BesideSlot => {
                let mut replicating = self.replicating().await?;
                if base == Base::ReplacedSlot {
                    replicating.drop_slot(&self.settings.rules.slot).await?;
                }
                let view = match base {
                    Base::BesideSlot => passing_slot(&mut replicating).await?,
                    _ => self.new_slot(&mut replicating).await?,
                };
                (Some(view), Some(replicating))
            }
        };
        let present = Present { server: self.settings.server.clone(), statements: self.settings.statements.clone() };
        let session = Session::open(&present.server, present.statements.as_deref()).await?;
        let lock_timeout = self.settings.snapshot.lock_timeout.as_millis().min(LOCK_TIMEOUT_MAX);
        session.execute(&format!("{PATIENT}; SET lock_timeout = {lock_timeout}")).await?;
        session.execute(TRANSACTION).await?;
        if let Some(NewSlot { snapshot, .. }) = &view {
            session.execute(&format!("SET TRANSACTION SNAPSHOT '{}'", snapshot.replace('\'', "''"))).await?;
        }
        let moment = session.rows(MOMENT, &[]).await?;
        let moment = moment.first().ok_or_else(|| ConnectError::fatal("the server has no time"))?;
        let moment = moment_of(moment, view.map(|view| view.start))?;
        let wanted = self.wanted(&session).await?;
        session.execute(BEFORE_TABLE).await?;
        let (records, partition) = (self.records.clone(), self.partition.clone());
        Ok(Opened::Snapshot(Box::new(Snapshot::new(session, present, records, partition, moment, wanted))))
    }

    /// A slot that was made for nothing would keep the log of the server.
    async fn check_rights(&self, session: &Session) -> Result<()> {
        let chosen = self.chosen(session).await?;
        let whole: Vec<u32> = chosen.iter().filter(|(_, own)| own.is_none()).map(|(table, _)| table.oid).collect();
        rights::check(session, &whole).await
    }

    /// The tables that are read. Nobody changes them any more, where the settings say so.
    async fn wanted(&self, session: &Session) -> Result<Vec<Wanted>> {
        let wanted = self.chosen(session).await?;
        if wanted.is_empty() {
            tracing::warn!("the settings and the publication let no table through: nothing is read but new changes");
        }
        if self.settings.snapshot.locks_tables && !wanted.is_empty() {
            let name = |(table, _): &Wanted| format!("{}.{}", identifier(&table.schema), identifier(&table.name));
            let names: Vec<String> = wanted.iter().map(name).collect();
            session.execute(&format!("LOCK TABLE {} IN ACCESS SHARE MODE", names.join(", "))).await?;
        }
        Ok(wanted)
    }

    /// The tables whose rows count, each with a query of its own if it has one. They have the order of the list that
    /// lets them in, and those of one expression that of their names.
    async fn chosen(&self, session: &Session) -> Result<Vec<Wanted>> {
        let Settings { rules, publication, tables, snapshot, .. } = &self.settings;
        let publication = (rules.mode != Mode::InitialOnly).then_some(publication.name.as_str());
        let mut chosen = vec![];
        for table in catalog::tables(session, publication).await? {
            let name = format!("{}.{}", table.schema, table.name);
            let is_read = snapshot.tables.is_empty() || snapshot.tables.fits(&name);
            if is_read && tables.has_rows(&table.schema, &table.name) {
                chosen.push((table, snapshot.queries.get(&name).cloned()));
            }
        }
        chosen.sort_by_cached_key(|(table, _)| tables.place(&table.schema, &table.name));
        Ok(chosen)
    }

    /// Drops the slot, with all that it keeps, once nobody reads it.
    pub async fn drop_slot(&self) -> Result<()> {
        let command = format!("DROP_REPLICATION_SLOT {} WAIT", identifier(&self.settings.rules.slot));
        self.replicating().await?.command(&command).await?;
        Ok(())
    }
}

/// A slot that ends with its connection. It gives a place in the log, and the view of the tables there: those of a slot
/// that is older are gone.
async fn passing_slot(replicating: &mut stream::Session) -> Result<NewSlot> {
    let options = if replicating.version() >= 15 { "(SNAPSHOT 'export')" } else { "EXPORT_SNAPSHOT" };
    let name = format!("connect_node_{:016x}", fastrand::u64(..));
    let command = format!("CREATE_REPLICATION_SLOT {name} TEMPORARY LOGICAL pgoutput {options}");
    let row = replicating.command(&command).await?;
    let text = |place: usize| row.get(place).cloned().flatten();
    match (text(1).and_then(|start| start.parse().ok()), text(2)) {
        (Some(start), Some(snapshot)) => Ok(NewSlot { start, snapshot }),
        _ => Err(ConnectError::fatal("the server does not say where its new slot begins")),
    }
}

/// A row of [`MOMENT`]. Without a slot, its log ends where the snapshot is.
fn moment_of(row: &Row, start: Option<Lsn>) -> Result<Moment> {
    let end: Option<String> = get(row, 2)?;
    let end = end.and_then(|end| end.parse().ok()).unwrap_or_default();
    // It was cut to 32 bits.
    let transaction = get::<i64>(row, 1)? as u32;
    Ok(Moment { lsn: start.unwrap_or(end), transaction, time: get(row, 0)? })
}
