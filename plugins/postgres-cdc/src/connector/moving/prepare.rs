//! Checks whether an empty target can get the source's schema and then its rows, and creates the schema.

use std::collections::BTreeMap;

use connect_api::Result;
use connect_copy::moving::{SCHEMA_CHECK, SchemaBuilder, SchemaStage};
use connect_copy::{CheckOutcome, ConnectionCheck, check};
use connect_sql::administrator_remedy;
use tokio::try_join;

use super::completion::{Builder, Record};
use super::objects::{self, SchemaObject, VIEW_ROWS};
use super::programs::{Programs, is_suitable};
use super::{PostgresMover, relations, strings, unquoted};
use crate::connector::session::SqlSession;

const BY_HAND: &str = "create the schema yourself with `pg_dump --schema-only`, and copy without preparing it";

const AVAILABLE_EXTENSIONS: &str = "SELECT quote_ident(name) FROM pg_available_extensions";
const PERMITTED_EXTENSIONS: &str = "\
    SELECT quote_ident(name) FROM pg_available_extension_versions v \
    WHERE NOT superuser OR (to_jsonb(v) ->> 'trusted')::bool OR current_setting('is_superuser')::bool";

impl PostgresMover {
    /// Creates what the target needs before the rows arrive.
    pub(super) async fn prepare(&self, is_dry_run: bool) -> Result<Vec<ConnectionCheck>> {
        if let Some(setting) = self.table_rule.or(self.sink.deviations.first().map(|finding| &*finding.name)) {
            let message = format!("only a whole and unchanged database can be prepared, but the copy has {setting}");
            let remedy = format!("Omit table lists, column rules and the target schema. Or {BY_HAND}.");
            return Ok(vec![failure(&message, &remedy)]);
        }

        let (source, target) = try_join!(self.open_source(), self.open_target())?;
        let (wanted, present) = try_join!(objects::list(&source), objects::list(&target))?;

        // An earlier request may have been interrupted.
        let record = Record::read(&target).await?;
        let recorded = record.names();
        if let Some(example) = present.iter().find(|it| !it.is_environment() && !recorded.contains(&*it.name)) {
            return Ok(vec![check_existing(example, &wanted, &present, &target).await?]);
        }

        let mut checks = self.check_extensions(&wanted, &present, &target).await?;

        let programs = choose_programs(source.version(), target.version()).await;
        source.end_check().await;
        target.end_check().await;

        let programs = match programs {
            Ok(programs) if checks.iter().all(|check| check.outcome != CheckOutcome::Failure) => programs,
            programs => return Ok(checks.into_iter().chain(programs.err()).collect()),
        };

        if !is_dry_run {
            checks.extend(self.create_for_rows().await?);
        }

        let message = format!(
            "pg_dump {} copies the types and functions first, the sink creates the tables, and `promote` the rest",
            programs.version
        );
        checks.push(check(CheckOutcome::Ok, SCHEMA_CHECK, &message, ""));
        Ok(checks)
    }

    /// Tables need their extensions. Whatever else cannot be created may wait for the promotion.
    async fn create_for_rows(&self) -> Result<Vec<ConnectionCheck>> {
        let builder = Builder::open(self, BTreeMap::new()).await?;
        let findings = builder.build(SchemaStage::Copy, &|_| {}).await?.findings;

        let checks = findings.into_iter().map(|finding| {
            let message = format!("{} {}: {}", finding.kind, finding.name, finding.problem);
            let database = self.target.database.as_deref();
            let remedy = finding.statement.map(|statement| administrator_remedy(database, &statement));

            let outcome = if finding.kind == "extension" { CheckOutcome::Failure } else { CheckOutcome::Warning };
            check(outcome, SCHEMA_CHECK, &message, &remedy.unwrap_or_default())
        });
        Ok(checks.collect())
    }

    async fn check_extensions(
        &self,
        wanted: &[SchemaObject],
        present: &[SchemaObject],
        target: &SqlSession,
    ) -> Result<Vec<ConnectionCheck>> {
        let available = strings(target, AVAILABLE_EXTENSIONS).await?;
        let permitted = strings(target, PERMITTED_EXTENSIONS).await?;
        let mut checks = Vec::new();

        for extension in wanted.iter().filter(|object| object.kind == "extension") {
            if permitted.contains(&extension.name) || present.iter().any(|other| other.key() == extension.key()) {
                continue;
            }

            let name = unquoted(&extension.name);
            if !available.contains(&extension.name) {
                checks.push(failure(&format!("the server lacks the extension {name}"), "Install its package there."));
                continue;
            }

            // A managed service may allow it nevertheless.
            let message = format!("the extension {name} is missing, and creating it normally needs a superuser");
            let statement = extension.statement.as_deref().unwrap_or_default();
            let remedy = administrator_remedy(self.target.database.as_deref(), statement);
            checks.push(check(CheckOutcome::Warning, SCHEMA_CHECK, &message, &remedy));
        }

        Ok(checks)
    }
}

/// Accepts a target that an interrupted request has prepared, but not one to which the application has moved.
async fn check_existing(
    example: &SchemaObject,
    wanted: &[SchemaObject],
    present: &[SchemaObject],
    target: &SqlSession,
) -> Result<ConnectionCheck> {
    if let Some(table) = relations::find_rows(target).await? {
        return Ok(failure(&format!("the target is not empty ({table} has rows)"), "Use a new database."));
    }

    let findings = objects::compare(wanted, present, target).await?.findings;
    let Some(first) = findings.iter().find(|finding| finding.kind != VIEW_ROWS) else {
        return Ok(check(CheckOutcome::Ok, SCHEMA_CHECK, "the target has the source's schema already", ""));
    };

    let example = format!("{} {}", example.kind, unquoted(&example.name));
    let difference = format!("{} {}: {}", first.kind, first.name, first.problem);
    let message = format!("the target is not empty ({example}), and its schema is not the source's ({difference})");

    Ok(failure(&message, &format!("Use a new database, or {BY_HAND}.")))
}

pub(super) async fn choose_programs(source: u32, target: u32) -> std::result::Result<Programs, ConnectionCheck> {
    if !is_suitable(source, source, target) {
        let message = format!("pg_restore cannot load a schema of PostgreSQL {source} into version {target}");
        return Err(failure(&message, &format!("Use a newer target, or {BY_HAND}.")));
    }

    let installed = Programs::find().await;
    let found = installed.first().map_or("none".to_owned(), |newest| format!("version {}", newest.version));

    installed.into_iter().find(|programs| is_suitable(programs.version, source, target)).ok_or_else(|| {
        let message = format!("the worker needs pg_dump and pg_restore for PostgreSQL {source}, but has {found}");
        let remedy = format!(
            "Install the package postgresql-client-{source} (Debian, Ubuntu), postgresql{source} (RHEL, SUSE) or \
             postgresql{source}-client (Alpine) on the worker."
        );
        failure(&message, &remedy)
    })
}

fn failure(message: &str, remedy: &str) -> ConnectionCheck {
    check(CheckOutcome::Failure, SCHEMA_CHECK, message, remedy)
}
