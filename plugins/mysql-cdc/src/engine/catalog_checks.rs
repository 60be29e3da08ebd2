//! Reads the catalog, and applies it once the stream has reached that moment.

mod background;
mod schedule;

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use connect_api::ConnectError;
use connect_api::tables::{TableState, TableStatus};
use connect_sql::{ErrorReason, SqlError};
use tokio::time::Instant;

use self::background::{BackgroundReader, Outcome};
use self::schedule::{Schedule, Scope};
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

pub(super) struct CatalogCheck {
    catalog: CatalogState,
    /// The tables of the ledger that are within the scope, and dropped or not selected.
    absent: Vec<TableName>,
    /// The tables that a statement has named since. The catalog check may precede or follow it.
    outdated: HashSet<TableName>,
}

/// What a catalog check reads from the server.
struct CatalogState {
    scope: Scope,
    tables: BTreeMap<TableName, CatalogTable>,
    logs_cascades: bool,
    duration: Duration,
}

impl CatalogState {
    async fn read(
        session: &mut Session,
        settings: &Settings,
        scope: Scope,
        known: &[TableName],
    ) -> connect_sql::Result<CatalogState> {
        let started_at = Instant::now();
        let tables = match &scope {
            Scope::All => catalog::catalog_check(session, &settings.tables, known).await?,
            Scope::Tables(names) => catalog::catalog_check_named(session, &settings.tables, names, known).await?,
        };
        let logs_cascades = catalog::logs_cascades(session).await?;

        Ok(CatalogState { scope, tables, logs_cascades, duration: started_at.elapsed() })
    }
}

impl CatalogCheck {
    pub async fn of_all_tables(session: &mut Session, settings: &Settings, emitter: &Emitter) -> Result<CatalogCheck> {
        CatalogCheck::take(session, settings, Scope::All, emitter).await
    }

    async fn take(session: &mut Session, settings: &Settings, scope: Scope, emitter: &Emitter) -> Result<CatalogCheck> {
        let catalog = CatalogState::read(session, settings, scope, &emitter.ledger.present_tables()).await?;

        Ok(CatalogCheck::new(catalog, HashSet::new(), emitter))
    }

    fn new(catalog: CatalogState, outdated: HashSet<TableName>, emitter: &Emitter) -> CatalogCheck {
        if !catalog.logs_cascades {
            emitter.ledger.expect_hidden_cascades();
        }

        emitter.factory.guard_tables(&catalog.tables, catalog.scope == Scope::All);

        let known = emitter.ledger.entries().map(Entry::name).filter(|name| catalog.scope.includes(name));
        let absent =
            known.filter(|name| !catalog.tables.contains_key(name) || !emitter.selects(name)).cloned().collect();

        CatalogCheck { catalog, absent, outdated }
    }

    pub fn has_table(&self, name: &TableName) -> bool {
        self.catalog.tables.get(name).is_some_and(|table| table.definition.is_ok())
    }

    pub fn definitions(&self) -> impl Iterator<Item = &TableDefinition> {
        self.catalog.tables.values().filter_map(|table| table.definition.as_ref().ok())
    }
}

#[derive(Default)]
pub(super) struct CatalogChecks {
    /// The catalog check that the stream has yet to reach.
    pub pending: Option<CatalogCheck>,
    background: BackgroundReader,
    /// The definitions from the catalog that hold at the stream's position.
    definitions: BTreeMap<TableName, TableDefinition>,
    /// The listed tables that are not copied.
    skipped: Vec<TableName>,
    schedule: Schedule,
}

impl CatalogChecks {
    /// Discards a read in the background, which may have preceded the cause of the request.
    pub fn request_all(&mut self) {
        self.schedule.request_all();
        self.background.discard();
    }

    pub fn request(&mut self, name: &TableName) {
        self.schedule.request(name);
        self.background.outdate(name);
    }

    pub fn is_requested(&self) -> bool {
        self.schedule.is_requested()
    }

    pub fn has_applied_one(&self) -> bool {
        self.schedule.has_applied_one()
    }

    /// Returns whether the table's definition and foreign keys are known, so that it can be read.
    pub fn knows(&self, name: &TableName) -> bool {
        self.definitions.contains_key(name)
    }

    pub fn definitions(&self) -> impl Iterator<Item = &TableDefinition> {
        self.definitions.values()
    }

    pub fn outdate(&mut self, name: &TableName) {
        self.request(name);
        self.definitions.remove(name);

        if let Some(catalog_check) = &mut self.pending {
            catalog_check.outdated.insert(name.clone());
        }
    }
}

/// Fails while the server's settings make its log incomplete.
pub(super) async fn check_server(session: &mut Session, settings: &Settings, ledger: &mut Ledger) -> Result<()> {
    let Some(problem) = server_problem(session, &settings.tables).await? else { return Ok(()) };

    fail_for_server_problem(problem, ledger)
}

fn fail_for_server_problem(problem: String, ledger: &mut Ledger) -> Result<()> {
    ledger.mark_all_for_backfill("the server's settings have kept changes out of its binary log");
    Err(ConnectError::retriable(problem).into())
}

impl Run<'_> {
    /// Keeps periodic catalog checks in the stream if the account may need its connections, unless the source writes
    /// blocks.
    pub(super) async fn choose_catalog_check_connection(&mut self) -> Result<()> {
        if !self.context.settings.writes_blocks && catalog::limits_connections(&mut self.session).await? {
            self.catalog_checks.background.disable();
        }
        Ok(())
    }

    /// The caller then reads the end of the log, at which the catalog check is applied.
    pub(super) async fn take_catalog_check_if_due(&mut self) -> Result<()> {
        match self.catalog_checks.background.take_outcome() {
            Some(Outcome::Catalog { catalog, outdated }) => {
                self.catalog_checks.pending = Some(CatalogCheck::new(catalog, outdated, self.emitter));
                return Ok(());
            }
            Some(Outcome::ServerProblem(problem)) => return fail_for_server_problem(problem, &mut self.emitter.ledger),
            None => {}
        }

        let settings = &self.context.settings;
        let now = Instant::now();

        if self.catalog_checks.schedule.is_periodic_due(now) {
            if self.catalog_checks.background.is_disabled() {
                self.catalog_checks.request_all();
            } else {
                self.catalog_checks.background.start(
                    self.session.endpoint(),
                    settings,
                    self.emitter.ledger.present_tables(),
                );
            }
        }

        if let Some(scope) = self.catalog_checks.schedule.take_due_request(now) {
            // An older result must not follow this one.
            if scope == Scope::All {
                self.catalog_checks.background.discard();
            }

            check_server(&mut self.session, settings, &mut self.emitter.ledger).await?;
            self.catalog_checks.pending =
                Some(CatalogCheck::take(&mut self.session, settings, scope, self.emitter).await?);
        }
        Ok(())
    }

    pub(super) fn apply_catalog_check(&mut self, progress: &mut Vec<Progress>) -> Result<()> {
        let Some(CatalogCheck { catalog, absent, outdated }) = self.catalog_checks.pending.take() else {
            return Ok(());
        };
        let CatalogState { scope, tables, duration, .. } = catalog;
        let origin = self.present_origin();

        self.emitter.become_current();
        for name in self.catalog_checks.skipped.extract_if(.., |name| scope.includes(name) && !outdated.contains(name))
        {
            self.emitter.ledger.reporter().remove(&name.to_string());
        }

        for name in absent.into_iter().filter(|name| !outdated.contains(name)) {
            self.catalog_checks.definitions.remove(&name);

            if self.emitter.depart(&name, &origin)? {
                progress.push(Progress::Departure(name));
            }
        }

        for (name, table) in tables.into_iter().filter(|(name, _)| !outdated.contains(name)) {
            // A statement about an ancestor has only outdated the descendants that the ledger had.
            let known = self.emitter.ledger.get(&name).map_or(&[][..], |entry| entry.ancestors());
            if table.ancestors.iter().any(|ancestor| outdated.contains(&ancestor.table) && !known.contains(ancestor)) {
                self.catalog_checks.request(&name);
            }

            if !self.emitter.selects(&name) {
                self.list_skipped(&name);
            } else if table.is_transient {
                self.catalog_checks.definitions.remove(&name);
                self.catalog_checks.request(&name);

                let cause = table.definition.err().unwrap_or_default();
                self.emitter.entry(&name).on_failure(SqlError::new(ErrorReason::Contention, cause));
            } else if let Err(problem) = self.apply_table(table) {
                self.catalog_checks.definitions.remove(&name);
                self.emitter.entry(&name).set_problem(Some(problem));
            }
        }

        if outdated.is_empty() {
            let definitions: Vec<&TableDefinition> = self.catalog_checks.definitions.values().collect();
            self.context.health.set_rule_problems(self.emitter.factory.rule_problems(&definitions));
            self.report_changed_keys();
        }

        self.emitter.ledger.index_descendants();
        self.changes.forget_outdated_mappings(self.emitter);
        self.catalog_checks.schedule.on_applied(&scope, duration, Instant::now());
        Ok(())
    }

    fn apply_table(&mut self, table: CatalogTable) -> std::result::Result<(), String> {
        let definition = table.definition?;
        let warning = table.warning.filter(|_| self.emitter.ledger.hides_cascades());

        self.emitter.factory.observe_generated(&definition.name, &table.generated_inputs);

        let entry = self.emitter.entry(&definition.name);
        entry.on_catalog_check(table.ancestors, table.estimated_rows, warning);
        entry.on_foreign_keys(table.foreign_keys);
        entry.on_partitions(table.partitions, self.offset.transactions);
        entry.on_computed_columns(&table.computed);

        if self.catalog_checks.definitions.get(&definition.name) != Some(&definition) {
            let origin = self.present_origin();

            self.emitter.define(&definition, &origin).map_err(|error| error.to_string())?;
            self.catalog_checks.definitions.insert(definition.name.clone(), definition);
        }
        Ok(())
    }

    fn list_skipped(&mut self, name: &TableName) {
        let status = if is_shadow_table(name) {
            TableStatus::new(TableState::Unsupported).with_problem("it is named like an online migration's work table")
        } else if let Some(problem) = self.emitter.factory.guard.held_tables().get(&name.to_string()) {
            problem.to_status()
        } else {
            TableStatus::new(TableState::NotCaptured).with_problem(WITHHELD)
        };

        self.emitter.ledger.reporter().set(&name.to_string(), status);
        self.catalog_checks.skipped.push(name.clone());
    }
}
