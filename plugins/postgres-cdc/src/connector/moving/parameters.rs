//! Copies the parameters that `ALTER DATABASE` and `ALTER ROLE` have set, such as `search_path`.
//!
//! Every parameter is set for the target database only, so the other databases of its server are not affected. A value
//! that is set there already is never replaced.

mod plan;
mod statement;

use std::collections::BTreeSet;

use connect_api::Result;
use connect_capture::first_names;
use connect_copy::moving::{Comparison, Finding};
use connect_sql::SqlError;
use tokio::try_join;

use self::plan::{Change, Obstacle, Parameters, Plan};
use super::strings;
use crate::connector::session::{SqlSession, get};

const PARAMETERS: &str = include_str!("parameters.sql");
const ROLES: &str = include_str!("roles.sql");

const INSUFFICIENT_PRIVILEGE: &str = "42501";
const UNDEFINED_OBJECT: &str = "42704";

/// Sets the parameters in the target's transaction, as far as possible. The caller commits it or rolls it back.
pub(super) async fn copy(source: &SqlSession, target: &SqlSession) -> Result<Comparison> {
    let (wanted, present) = try_join!(read(source), read(target))?;
    let database = strings(target, "SELECT current_database()::text").await?.concat();
    let Plan { changes, only_in_target, without_role } = plan::plan(&wanted, &present);

    // The server would otherwise store the elements of a list with quotes that the source's value lacks.
    target.execute("SET LOCAL quote_all_identifiers = off").await?;

    let mut result = Comparison::default();
    let mut copied = Vec::new();

    for mut change in changes {
        if change.obstacle.is_none() {
            change.obstacle = apply(&change, &database, target).await?;
        }

        match &change.obstacle {
            None => copied.push(change.label()),
            Some(obstacle) if change.prevents_promotion() => {
                result.findings.push(describe(&change, obstacle, &database));
            }
            Some(obstacle) => result.notes.push(as_note(describe(&change, obstacle, &database))),
        }
    }

    let lists = [
        ("The promotion copies these settings to the target database", copied),
        ("Only the target has these settings", only_in_target),
        ("The target's server lacks these roles, so their settings are not copied", without_role),
    ];
    for (text, names) in lists.into_iter().filter(|(_, names)| !names.is_empty()) {
        result.notes.push(format!("{text}: {}.", first_names(names.into_iter())));
    }

    Ok(result)
}

async fn read(session: &SqlSession) -> Result<Parameters> {
    let mut parameters = Parameters::default();
    let mut users = BTreeSet::new();

    for row in &session.query(PARAMETERS, &[]).await? {
        parameters.insert(get(row, 0)?, get(row, 1)?, get(row, 2)?, get(row, 3)?);
    }

    for row in &session.query(ROLES, &[]).await? {
        let role: String = get(row, 0)?;
        if get(row, 1)? {
            users.insert(role.clone());
        }
        parameters.roles.insert(role);
    }

    Ok(Parameters { users, ..parameters })
}

/// Managed services have their own rules for who may set what, so the only reliable check is to try.
async fn apply(change: &Change, database: &str, target: &SqlSession) -> Result<Option<Obstacle>> {
    target.execute("SAVEPOINT parameter").await?;

    match target.query(&statement::set(change, database), &[]).await {
        Ok(_) => {
            target.execute("RELEASE parameter").await?;
            Ok(None)
        }
        Err(error) if error.is_retriable() => Err(error.into()),
        Err(error) => {
            target.execute("ROLLBACK TO parameter; RELEASE parameter").await?;
            Ok(Some(obstacle_of(&error, change)))
        }
    }
}

fn obstacle_of(error: &SqlError, change: &Change) -> Obstacle {
    match error.sqlstate() {
        INSUFFICIENT_PRIVILEGE => Obstacle::Denied,
        UNDEFINED_OBJECT => Obstacle::UnknownParameter,
        // The message quotes the value.
        state if change.may_be_secret() => Obstacle::Rejected(format!("SQLSTATE {state}")),
        _ => Obstacle::Rejected(error.to_string()),
    }
}

fn describe(change: &Change, obstacle: &Obstacle, database: &str) -> Finding {
    let problem = match obstacle {
        Obstacle::Denied => "the target's user may not set it; have an administrator set it".to_owned(),
        Obstacle::OtherValue => "the target has another value; use the same in both until the promotion".to_owned(),
        Obstacle::MissingRole => {
            "the target's server lacks the role; create it, or reset this in the source".to_owned()
        }
        Obstacle::LoadsLibrary => "a missing library would prevent logins; check the server, and set it".to_owned(),
        Obstacle::Rejected(cause) => format!("the target rejects the value ({cause}); correct that on either side"),
        Obstacle::Tuned => "not copied, because the target has a value of its own".to_owned(),
        Obstacle::UnknownParameter => "not copied, because the target's version does not have it".to_owned(),
        Obstacle::ReadOnly => "not copied, because it may only have served to stop the source's writes".to_owned(),
    };

    let mut finding = Finding::new("setting", &change.label(), problem);
    if matches!(obstacle, Obstacle::UnknownParameter) {
        return finding;
    }

    if change.may_be_secret() {
        let statement = statement::without_value(change, database);
        finding.problem.push_str(&format!(". Take the value from psql's \\drds in the source for `{statement} ...`"));
    } else {
        finding.statement = Some(statement::set(change, database));
    }
    finding
}

fn as_note(Finding { kind, name, problem, statement }: Finding) -> String {
    match statement {
        Some(statement) => format!("{kind} {name}: {problem}. To set it, run: {statement};"),
        None => format!("{kind} {name}: {problem}."),
    }
}
