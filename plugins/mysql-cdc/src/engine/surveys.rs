//! Reads the catalog, and applies it once the stream has reached that moment.

mod background;

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use connect_api::ConnectError;
use connect_api::tables::{TableState, TableStatus};
use connect_sql::{ErrorReason, SqlError};
use tokio::time::Instant;

use self::background::{BackgroundReader, Outcome};
use super::Result;
use super::checkpoints::Progress;
use super::emitter::Emitter;
use super::run::Run;
use crate::catalog::{self, CatalogTable};
use crate::connection_test::server_problem;
use crate::ledger::{Entry, Ledger};
use crate::records::WITHHELD;
use crate::session::Session;
use crate::settings::{Settings, is_shadow_table};
use crate::table::{TableDefinition, TableName};

/// The time between surveys that no statement has asked for. They find new privileges and unlogged changes.
const INTERVAL: Duration = Duration::from_secs(20);
/// The least time between two surveys, in multiples of the duration of one.
const REQUESTED_REST: u32 = 4;
const PERIODIC_REST: u32 = 100;
const PERIODIC_REST_MAX: Duration = Duration::from_secs(300);
const REQUESTED_REST_MAX: Duration = Duration::from_secs(15);

pub(super) struct Survey {
    tables: BTreeMap<TableName, CatalogTable>,
    /// The tables of the ledger that are dropped or not selected.
    absent: Vec<TableName>,
    /// The tables that a statement has named since. The survey may precede or follow it.
    outdated: HashSet<TableName>,
    duration: Duration,
}

/// What a survey reads from the server.
struct CatalogState {
    tables: BTreeMap<TableName, CatalogTable>,
    logs_cascades: bool,
    duration: Duration,
}

impl CatalogState {
    async fn read(
        session: &mut Session,
        settings: &Settings,
        known: &[TableName],
    ) -> connect_sql::Result<CatalogState> {
        let started_at = Instant::now();
        let tables = catalog::survey(session, &settings.tables, known).await?;
        let logs_cascades = catalog::logs_cascades(session).await?;

        Ok(CatalogState { tables, logs_cascades, duration: started_at.elapsed() })
    }
}

impl Survey {
    pub async fn take(session: &mut Session, settings: &Settings, emitter: &Emitter) -> Result<Survey> {
        let state = CatalogState::read(session, settings, &emitter.ledger.present_tables()).await?;

        Ok(Survey::new(state, emitter))
    }

    fn new(state: CatalogState, emitter: &Emitter) -> Survey {
        let CatalogState { tables, logs_cascades, duration } = state;
        if !logs_cascades {
            emitter.ledger.expect_hidden_cascades();
        }

        let known = emitter.ledger.entries().map(Entry::name);
        let absent = known.filter(|name| !tables.contains_key(name) || !emitter.selects(name)).cloned().collect();

        Survey { tables, absent, outdated: HashSet::new(), duration }
    }

    pub fn has_table(&self, name: &TableName) -> bool {
        self.tables.get(name).is_some_and(|table| table.definition.is_ok())
    }

    pub fn definitions(&self) -> impl Iterator<Item = &TableDefinition> {
        self.tables.values().filter_map(|table| table.definition.as_ref().ok())
    }
}

#[derive(Default)]
pub(super) struct Surveys {
    /// The survey that the stream has yet to reach.
    pub pending: Option<Survey>,
    background: BackgroundReader,
    /// The definitions from the catalog that hold at the stream's position.
    definitions: BTreeMap<TableName, TableDefinition>,
    /// The listed tables that are not copied.
    skipped: Vec<String>,
    is_requested: bool,
    /// When the last survey was applied, and how long it took.
    last: Option<(Instant, Duration)>,
}

impl Surveys {
    /// Outdates a read in the background, which may have preceded the cause of the request.
    pub fn request(&mut self) {
        self.is_requested = true;
        self.background.outdate();
    }

    pub fn is_requested(&self) -> bool {
        self.is_requested
    }

    pub fn has_applied_one(&self) -> bool {
        self.last.is_some()
    }

    /// Returns whether the table's definition and foreign keys are known, so that it can be read.
    pub fn knows(&self, name: &TableName) -> bool {
        self.definitions.contains_key(name)
    }

    pub fn definitions(&self) -> impl Iterator<Item = &TableDefinition> {
        self.definitions.values()
    }

    pub fn outdate(&mut self, name: &TableName) {
        self.request();
        self.definitions.remove(name);

        if let Some(survey) = &mut self.pending {
            survey.outdated.insert(name.clone());
        }
    }

    /// Only blocks permit the additional connection, because other configurations may be at the server's limit.
    fn reads_in_background(&self, writes_blocks: bool) -> bool {
        writes_blocks && !self.is_requested && !self.background.has_failed()
    }

    fn is_due(&self) -> bool {
        let Some((applied_at, duration)) = self.last else { return false };

        let rest = if self.is_requested {
            (duration * REQUESTED_REST).min(REQUESTED_REST_MAX)
        } else {
            (duration * PERIODIC_REST).clamp(INTERVAL, PERIODIC_REST_MAX)
        };
        applied_at.elapsed() >= rest
    }
}

/// Fails while the server's settings make its log incomplete.
pub(super) async fn check_server(session: &mut Session, settings: &Settings, ledger: &mut Ledger) -> Result<()> {
    let Some(problem) = server_problem(session, &settings.tables).await? else { return Ok(()) };

    fail_for_server_problem(problem, ledger)
}

fn fail_for_server_problem(problem: String, ledger: &mut Ledger) -> Result<()> {
    ledger.doubt_all("the server's settings have kept changes out of its binary log");
    Err(ConnectError::retriable(problem).into())
}

impl Run<'_> {
    /// The caller then reads the end of the log, at which the survey is applied.
    pub(super) async fn take_survey_if_due(&mut self) -> Result<()> {
        match self.surveys.background.take_outcome() {
            Some(Outcome::Catalog(state)) => {
                self.surveys.pending = Some(Survey::new(state, self.emitter));
                return Ok(());
            }
            Some(Outcome::ServerProblem(problem)) => return fail_for_server_problem(problem, &mut self.emitter.ledger),
            None => {}
        }

        if !self.surveys.is_due() {
            return Ok(());
        }

        if self.surveys.reads_in_background(self.context.settings.writes_blocks) {
            let known = self.emitter.ledger.present_tables();

            self.surveys.background.start(self.session.endpoint(), &self.context.settings, known);
        } else {
            check_server(&mut self.session, &self.context.settings, &mut self.emitter.ledger).await?;

            self.surveys.is_requested = false;
            self.surveys.pending = Some(Survey::take(&mut self.session, &self.context.settings, self.emitter).await?);
        }
        Ok(())
    }

    pub(super) fn apply_survey(&mut self, progress: &mut Vec<Progress>) -> Result<()> {
        let Some(Survey { tables, absent, outdated, duration }) = self.surveys.pending.take() else { return Ok(()) };
        let origin = self.present_origin();

        self.emitter.become_current();
        self.surveys.skipped.drain(..).for_each(|label| self.emitter.ledger.reporter().remove(&label));

        for name in absent.into_iter().filter(|name| !outdated.contains(name)) {
            self.surveys.definitions.remove(&name);

            if self.emitter.depart(&name, &origin)? {
                progress.push(Progress::Departure(name));
            }
        }

        for (name, table) in tables.into_iter().filter(|(name, _)| !outdated.contains(name)) {
            if !self.emitter.selects(&name) {
                self.list_skipped(&name);
            } else if table.is_transient {
                self.surveys.definitions.remove(&name);
                self.surveys.request();

                let cause = table.definition.err().unwrap_or_default();
                self.emitter.entry(&name).on_failure(SqlError::new(ErrorReason::Contention, cause));
            } else if let Err(problem) = self.apply_table(table) {
                self.surveys.definitions.remove(&name);
                self.emitter.entry(&name).set_problem(Some(problem));
            }
        }

        if outdated.is_empty() {
            let definitions: Vec<&TableDefinition> = self.surveys.definitions.values().collect();
            self.context.health.set_rule_problems(self.emitter.factory.rule_problems(&definitions));
            self.report_changed_keys();
        }

        self.emitter.ledger.index_descendants();
        self.changes.forget_outdated_mappings(self.emitter);
        self.surveys.last = Some((Instant::now(), duration));
        Ok(())
    }

    fn apply_table(&mut self, table: CatalogTable) -> std::result::Result<(), String> {
        let definition = table.definition?;
        let warning = table.warning.filter(|_| self.emitter.ledger.hides_cascades());

        let entry = self.emitter.entry(&definition.name);
        entry.on_survey(table.ancestors, table.estimated_rows, warning);
        entry.on_computed_columns(&table.computed);

        if self.surveys.definitions.get(&definition.name) != Some(&definition) {
            let origin = self.present_origin();

            self.emitter.define(&definition, &origin).map_err(|error| error.to_string())?;
            self.surveys.definitions.insert(definition.name.clone(), definition);
        }
        Ok(())
    }

    fn list_skipped(&mut self, name: &TableName) {
        let status = if is_shadow_table(name) {
            TableStatus::new(TableState::Unsupported).with_problem("it is named like an online migration's work table")
        } else {
            TableStatus::new(TableState::NotCaptured).with_problem(WITHHELD)
        };

        self.emitter.ledger.reporter().set(&name.to_string(), status);
        self.surveys.skipped.push(name.to_string());
    }
}
