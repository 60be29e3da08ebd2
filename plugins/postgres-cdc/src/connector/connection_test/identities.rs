//! Reports what `replica.identity.automatic` will alter, and what a copy lacks because it cannot be published.

use std::collections::HashSet;

use connect_api::Result;
use connect_capture::first_names;

use super::Checks;
use super::tables::names;
use crate::connector::definition::{PUBLICATION_NAME, REPLICA_IDENTITY_AUTOMATIC};
use crate::connector::identity::{LOCK_TIMEOUT_MS, needed_changes, statement_list};
use crate::connector::plan::SnapshotMode;
use crate::connector::table_status::unpublishable_tables;
use crate::connector::watch::{SelectedTable, assume_safe};

const HAS_LARGE_OBJECTS: &str = "SELECT FROM pg_catalog.pg_largeobject_metadata LIMIT 1";

const IDENTITY: &str = "replica identity";
const NOT_COPIED: &str = "not copied";

impl Checks<'_> {
    /// Lists the statements that the task will run. The later checks see the tables as safe, as they will be then.
    pub(super) async fn plan_identities(&self, tables: &mut [SelectedTable]) -> Result<()> {
        if !self.settings.publication.sets_identities || self.settings.rules.mode == SnapshotMode::InitialOnly {
            return Ok(());
        }

        let existing = self.settings.publication.find(self.session).await?;
        let changes = needed_changes(self.settings, existing.as_ref(), tables);
        let altered: HashSet<u32> = changes.iter().map(|change| change.table.oid).collect();

        let (allowed, denied): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|change| change.table.is_owned && !self.server.is_standby);

        if !allowed.is_empty() {
            let message = format!(
                "the connector will run: {}. Each statement blocks its table for up to {LOCK_TIMEOUT_MS} ms, and \
                 rewrites no rows. With FULL, every UPDATE and DELETE also writes the whole old row to the WAL",
                statement_list(&allowed)
            );
            self.test.passed(IDENTITY, message);
        }

        if !denied.is_empty() {
            let message = format!("the user cannot alter {}", names(denied.iter().map(|change| change.table)));
            let remedy = self.ask_in_database(&statement_list(&denied));
            self.test.warning(IDENTITY, REPLICA_IDENTITY_AUTOMATIC, message, remedy);
        }

        assume_safe(tables, &altered);
        Ok(())
    }

    pub(super) async fn check_unpublishable(&self) -> Result<()> {
        let tables =
            unpublishable_tables(self.session, self.settings, self.settings.publication.adds_tables(None)).await?;
        let names = first_names(tables.iter().map(|((schema, name), _)| format!("{schema}.{name}")));

        if !names.is_empty() {
            let message = format!("PostgreSQL cannot publish unlogged or foreign tables: {names}");
            let remedy = "To copy an unlogged table, run ALTER TABLE with SET LOGGED.";
            self.test.warning(NOT_COPIED, PUBLICATION_NAME, message, remedy);
        }

        if !self.session.query(HAS_LARGE_OBJECTS, &[]).await?.is_empty() {
            let message = "the database has large objects, which PostgreSQL cannot publish";
            self.test.warning(NOT_COPIED, PUBLICATION_NAME, message, "If you need them, copy them with pg_dump.");
        }
        Ok(())
    }
}
