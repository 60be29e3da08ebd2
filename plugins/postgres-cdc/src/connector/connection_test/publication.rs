//! Checks that the publication has the tables to capture, or that the user may create it or add them.

use connect_api::tables::TableState;
use connect_api::{ErrorKind, Result};
use tokio_postgres::types::Type;

use super::Checks;
use super::tables::{NAMES_MAX, Tables, names};
use crate::connector::definition::{PUBLICATION_AUTOCREATE_MODE, PUBLICATION_NAME, REPLICA_IDENTITY_AUTOSET_VALUES};
use crate::connector::identity::FULL_IS_SKIPPED;
use crate::connector::publication::{AutocreateMode, ExistingPublication, Publication, TableName, table_list};
use crate::connector::watch::{SelectedTable, wanted_members};
use crate::connector::write_safety::{ALTER_SOURCE_REMEDY, WriteHazard};
use crate::stream::identifier;

/// The maximum number of tables in a statement that is suggested as a remedy.
const STATEMENT_TABLES_MAX: usize = 100;

/// Returns a row if the user owns the publication `$1`.
const IS_OWNER: &str =
    "SELECT FROM pg_catalog.pg_publication p WHERE p.pubname = $1 AND pg_catalog.pg_has_role(p.pubowner, 'USAGE')";

const PUBLICATION: &str = "publication";

impl Checks<'_> {
    /// Returns whether the publication exists and the task will add no table to it.
    pub(super) async fn check_publication(&self, tables: &Tables) -> Result<bool> {
        let publication = &self.settings.publication;
        let existing = publication.find(self.session).await?;

        let is_final = match &existing {
            Some(existing) => self.check_existing_publication(existing, tables).await?,
            None => {
                self.check_new_publication(tables).await?;
                false
            }
        };

        self.check_replica_identities(existing.as_ref(), tables);
        Ok(is_final)
    }

    async fn check_new_publication(&self, tables: &Tables) -> Result<()> {
        let desired = self.settings.publication.as_created(self.session, &self.settings.tables).await?;
        let (name, mode) = (&desired.name, desired.autocreate_mode);

        let obstacles = self.creation_obstacles(mode, tables);
        if !obstacles.is_empty() {
            let message =
                format!("the publication {name} does not exist and cannot be created: {}", obstacles.join("; "));
            let remedy = self.creation_remedy(&desired, tables)?;
            self.test.failed(PUBLICATION, PUBLICATION_AUTOCREATE_MODE, message, remedy);
        } else if mode == AutocreateMode::NoTables {
            let message = format!("the publication {name} will be created empty, so nothing will be captured");
            let remedy = format!("Add the tables to it afterwards, or set {PUBLICATION_AUTOCREATE_MODE}=filtered.");
            self.test.warning(PUBLICATION, PUBLICATION_AUTOCREATE_MODE, message, remedy);
        } else {
            self.test.passed(PUBLICATION, format!("the publication {name} will be created"));
        }

        if self.slot.as_ref().is_some_and(|slot| slot.database == self.settings.rules.database && !slot.is_lost) {
            let message =
                format!("the slot is older than the publication {name}, and cannot send earlier changes with it");
            let remedy = "Use the slot's earlier publication, or also choose a new slot.name.";
            self.test.warning(PUBLICATION, PUBLICATION_NAME, message, remedy);
        }
        Ok(())
    }

    /// Returns the reasons why the task cannot create the publication in this mode.
    fn creation_obstacles(&self, mode: AutocreateMode, tables: &Tables) -> Vec<String> {
        let server = &self.server;
        if mode == AutocreateMode::Disabled {
            return vec![format!("{PUBLICATION_AUTOCREATE_MODE} is disabled")];
        }

        let needs_superuser = mode == AutocreateMode::AllTables && !server.is_superuser && !server.is_service_admin;
        let general = [
            (server.is_standby, "the server is a standby"),
            (needs_superuser, "only a superuser may publish all tables"),
            (!server.can_create, "the user lacks CREATE on the database"),
        ];

        let general = general.into_iter().filter(|(applies, _)| *applies).map(|(_, reason)| reason.to_owned());
        let lists_tables = matches!(mode, AutocreateMode::Filtered | AutocreateMode::Automatic);

        general.chain(foreign_tables(tables.intended().filter(|_| lists_tables))).collect()
    }

    fn creation_remedy(&self, desired: &Publication, tables: &Tables) -> Result<String> {
        let intended: Vec<TableName> = tables.intended().map(|table| table.name.clone()).collect();
        if !intended.is_empty() && self.creation_obstacles(AutocreateMode::Filtered, tables).is_empty() {
            return Ok(format!("Remove {PUBLICATION_AUTOCREATE_MODE}, to publish only the captured tables."));
        }

        let lists_tables = (1..=STATEMENT_TABLES_MAX).contains(&intended.len());
        let autocreate_mode = if lists_tables { AutocreateMode::Filtered } else { AutocreateMode::AllTables };
        let statement = Publication { autocreate_mode, ..desired.clone() }.statement(None, &intended)?;

        let published: Vec<&SelectedTable> =
            if lists_tables { tables.intended().collect() } else { tables.all.iter().collect() };
        let caution = identity_caution(desired, published);

        let remedy = format!("{caution}{}", self.ask_in_database(&statement.unwrap_or_default()));
        if desired.autocreate_mode == AutocreateMode::Filtered && !lists_tables {
            return Ok(format!("{remedy} Then set {PUBLICATION_AUTOCREATE_MODE}=disabled."));
        }
        Ok(remedy)
    }

    /// Returns whether the task will add no table to the publication.
    async fn check_existing_publication(&self, existing: &ExistingPublication, tables: &Tables) -> Result<bool> {
        let publication = &self.settings.publication;

        self.report_config_error(publication.check_partition_names(self.session, &self.settings.tables).await)?;
        self.check_operations(existing).await?;

        if publication.adds_tables(Some(existing)) {
            return self.check_additions(existing, tables).await;
        }

        self.check_unpublished_tables(existing, tables);
        Ok(true)
    }

    /// Any other error is returned, because it comes from the server and has aborted the test's transaction.
    fn report_config_error(&self, result: Result<()>) -> Result<()> {
        match result {
            Err(error) if error.kind() == ErrorKind::Config => {
                self.report_startup_error(PUBLICATION, &error);
                Ok(())
            }
            result => result,
        }
    }

    async fn check_operations(&self, existing: &ExistingPublication) -> Result<()> {
        let publication = &self.settings.publication;
        let Some((missing, statement)) = publication.missing_operations(existing, self.session.version()) else {
            return Ok(());
        };

        let message = format!("the publication {} does not publish {missing}", publication.name);
        if !publication.adds_operations_to(existing) {
            self.test.warning(PUBLICATION, PUBLICATION_NAME, message, self.ask_in_database(&statement));
        } else if !self.owns_publication().await? {
            self.test.failed(PUBLICATION, PUBLICATION_NAME, message, self.ask_in_database(&statement));
        } else {
            self.report_config_error(publication.check_added_operations(self.session, missing).await)?;
        }
        Ok(())
    }

    /// Checks the tables that `filtered` mode adds. Returns whether there are none.
    async fn check_additions(&self, existing: &ExistingPublication, tables: &Tables) -> Result<bool> {
        let (publication, name) = (&self.settings.publication, &self.settings.publication.name);

        let mut members = wanted_members(self.settings, existing, &tables.matching);
        members.extend(&tables.misnamed);
        members.retain(|table| table.is_safe() || !existing.operations.needs_replica_identity());
        let intended: Vec<TableName> = members.iter().map(|table| table.name.clone()).collect();

        let statement = match publication.statement(Some(existing), &intended) {
            Ok(Some(statement)) => statement,
            Ok(None) => {
                self.test.passed(PUBLICATION, format!("the publication {name} has the tables"));
                return Ok(true);
            }
            // Filters without a match have been reported already.
            Err(_) if intended.is_empty() => return Ok(true),
            Err(error) => {
                self.report_startup_error(PUBLICATION, &error);
                return Ok(true);
            }
        };

        let added: Vec<&SelectedTable> = members.into_iter().filter(|table| !existing.contains(&table.name)).collect();
        let is_alterable = !self.server.is_standby && self.owns_publication().await?;
        let obstacle = if is_alterable {
            foreign_tables(added.iter().copied())
        } else {
            Some("the user may not alter it".to_owned())
        };

        let added = names(added);
        match obstacle {
            None => self.test.passed(PUBLICATION, format!("{added} will be added to the publication {name}")),
            Some(obstacle) => {
                let message = format!("the publication {name} lacks {added}, and {obstacle}");
                self.test.failed(PUBLICATION, PUBLICATION_NAME, message, self.ask_in_database(&statement));
            }
        }
        Ok(false)
    }

    fn check_unpublished_tables(&self, existing: &ExistingPublication, tables: &Tables) {
        let (name, filter) = (&self.settings.publication.name, &self.settings.tables);
        let is_published = |table: &SelectedTable| table.is_published || existing.contains(&table.name);

        // A partition may be published under the name of its root. Without an include list, the publication is meant
        // to choose the tables.
        let captures_nothing = !tables.intended().any(is_published);
        let is_expected =
            |table: &SelectedTable| !table.is_partition && (filter.has_include_list() || captures_nothing);
        let missing: Vec<&SelectedTable> =
            tables.intended().filter(|table| is_expected(table) && !is_published(table)).collect();
        if missing.is_empty() {
            return self.test.passed(PUBLICATION, format!("the publication {name} exists"));
        }

        let listed: Vec<TableName> =
            missing.iter().take(STATEMENT_TABLES_MAX).map(|table| table.name.clone()).collect();
        let remedy =
            self.ask_in_database(&format!("ALTER PUBLICATION {} ADD TABLE {}", identifier(name), table_list(&listed)));
        let message = format!("the publication {name} lacks {}, whose changes will not be captured", names(missing));

        if captures_nothing {
            self.test.failed(PUBLICATION, PUBLICATION_NAME, message, remedy);
        } else {
            self.test.warning(PUBLICATION, PUBLICATION_NAME, message, remedy);
        }
    }

    async fn owns_publication(&self) -> Result<bool> {
        Ok(!self.session.query(IS_OWNER, &[(&self.settings.publication.name, Type::TEXT)]).await?.is_empty())
    }

    fn report_hazard(&self, table: &SelectedTable, state: TableState) {
        let Some((part, hazard)) = &table.hazard else { return };

        let message = format!("table {}: {}", table.qualified_name(), hazard.problem(state));
        let remedy = match hazard.statement(part, &self.settings.publication.name) {
            Some(statement) => {
                format!("Change its replica identity, or run this once the publication exists: {statement};")
            }
            None => "Change its replica identity.".to_owned(),
        };
        self.test.warning("replica identity", PUBLICATION_NAME, message, remedy);
    }

    /// Warns about the tables on which the server will reject the updates and deletes of all applications.
    fn check_replica_identities(&self, existing: Option<&ExistingPublication>, tables: &Tables) {
        let (publication, filter) = (&self.settings.publication, &self.settings.tables);
        if !existing.map_or(publication.operations, |existing| existing.operations).needs_replica_identity() {
            return;
        }

        let publishes_all = existing.is_none()
            && publication.autocreate_mode == AutocreateMode::AllTables
            && self.creation_obstacles(AutocreateMode::AllTables, tables).is_empty();
        let is_denied_full = |table: &SelectedTable| {
            !table.identity.allows_full() && self.settings.identities.sets_full_identity(&table.name.0, &table.name.1)
        };
        let is_at_risk = |table: &&SelectedTable| {
            let (schema, name) = &table.name;
            let is_captured =
                filter.includes(schema, name) || tables.misnamed.iter().any(|meant| meant.oid == table.oid);
            let is_added = is_captured && (existing.is_none() || publication.adds_tables(existing));
            let gets_identity = is_captured
                && table.is_owned
                && self.settings.identities.sets_identity(schema, name)
                && !is_denied_full(table);

            !table.is_safe() && !gets_identity && (table.is_published || publishes_all || is_added)
        };

        let skips_keyless = publication.adds_tables(existing);
        let has_insert_only = existing.map_or(publication.gets_insert_only(), |it| it.insert_only.is_some());
        let mut insert_only = vec![];
        let mut skipped = vec![];
        let mut keyless = vec![];
        let mut with_generated_column = vec![];

        for table in tables.all.iter().filter(is_at_risk) {
            let is_skipped = skips_keyless && !table.is_published;

            match table.hazard {
                _ if table.is_insert_only || (is_skipped && has_insert_only) => insert_only.push(table),
                Some((_, WriteHazard::NoIdentity)) if is_skipped => skipped.push(table),
                Some((_, WriteHazard::NoIdentity)) => keyless.push(table),
                _ if is_skipped => with_generated_column.push((table, TableState::NotCaptured)),
                _ => with_generated_column.push((table, TableState::Streaming)),
            }
        }

        for (table, state) in with_generated_column.into_iter().take(NAMES_MAX) {
            self.report_hazard(table, state);
        }

        insert_only.retain(|table| filter.includes(&table.name.0, &table.name.1));
        if !insert_only.is_empty() {
            let message = format!("only inserts and truncations are captured of {}", names(insert_only));
            let remedy = "For updates and deletes, give each a primary key or another usable replica identity.";
            self.test.warning("replica identity", REPLICA_IDENTITY_AUTOSET_VALUES, message, remedy);
        }

        let denied = names(tables.intended().filter(|table| is_denied_full(table)));
        if !denied.is_empty() {
            let message = format!("{FULL_IS_SKIPPED}: {denied}");
            let remedy = "Publish all their columns, or leave them out of this setting.";
            self.test.warning("replica identity", REPLICA_IDENTITY_AUTOSET_VALUES, message, remedy);
        }

        if let Some(first) = skipped.first() {
            let keyless = skipped.iter().map(|table| (Some(table.name.0.clone()), table.name.1.clone()));
            self.amend_captured_tables(|captured| captured.skipped_tables.extend(keyless));

            let table = table_list(std::slice::from_ref(&first.name));
            let mut remedy = format!("Give each of them one, as in: ALTER TABLE {table} REPLICA IDENTITY FULL;");
            if publication.suggests_alter_source() {
                remedy += &format!(" {ALTER_SOURCE_REMEDY}.");
            }

            let message =
                format!("tables without a primary key or replica identity are not captured: {}", names(skipped));
            self.test.warning("replica identity", REPLICA_IDENTITY_AUTOSET_VALUES, message, remedy);
        }

        let Some(first) = keyless.first() else { return };

        let statement = format!("ALTER TABLE {} REPLICA IDENTITY FULL", table_list(std::slice::from_ref(&first.name)));
        let database = &self.settings.rules.database;
        let remedy = format!(
            "In the database {database}, give each of them a primary key or a replica identity, as in: {statement}; \
             A publication that the connector creates without {PUBLICATION_AUTOCREATE_MODE} has no such effect."
        );
        let message = format!(
            "the server rejects UPDATE and DELETE on published tables without a primary key: {}",
            names(keyless)
        );
        self.test.warning("replica identity", REPLICA_IDENTITY_AUTOSET_VALUES, message, remedy);
    }
}

/// Returns the sentence that has to precede the advice to publish these tables, or an empty string.
fn identity_caution(publication: &Publication, mut tables: Vec<&SelectedTable>) -> String {
    tables.retain(|table| !table.is_safe());
    if tables.is_empty() || !publication.operations.needs_replica_identity() {
        return String::new();
    }

    format!(
        "First give {} a primary key or a replica identity, with no unpublished generated column: once a table without \
         one is published, the server rejects every application's UPDATE and DELETE on it. ",
        names(tables)
    )
}

/// Describes the tables that the user cannot publish, because only their owner can.
fn foreign_tables<'a>(tables: impl Iterator<Item = &'a SelectedTable>) -> Option<String> {
    let foreign: Vec<&SelectedTable> = tables.filter(|table| !table.is_owned).collect();

    (!foreign.is_empty()).then(|| format!("the user does not own {}", names(foreign)))
}
