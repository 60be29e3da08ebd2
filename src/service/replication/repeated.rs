//! Names the parts of a repeated request that an existing connector does not follow.

use connect_api::Props;
use connect_database_url::{Parameters, TlsMode};
use connect_rest_model::{CheckOutcome, ConnectionCheck, PlannedConnector};

use super::connection::{PlannedConnection, TABLE_NAME_FORMAT, TARGET_URL};
use super::plan::{URL_CHECK, check};

/// This compares passwords too, so the caller must be an editor of the connector, who can read them anyway.
pub(super) fn warnings(
    planned: &PlannedConnector,
    connection: &PlannedConnection,
    stored: &Props,
) -> Vec<ConnectionCheck> {
    let name = &planned.name;
    let warning = |message: &str, remedy: &str| check(CheckOutcome::Warning, URL_CHECK, message, remedy);

    let mut warnings: Vec<_> = connection.problems.iter().map(|it| warning(&it.message, it.remedy)).collect();

    let location = connection.url.location.to_string();
    if location != planned.database {
        let message = format!("the URL's parameters lead to {location}, but {name} keeps using {}", planned.database);
        warnings.push(warning(&message, "For a separate copy, choose another name."));
    }

    for Unapplied { setting, parameter } in unapplied(connection, &planned.config, stored) {
        if setting == TABLE_NAME_FORMAT {
            let message =
                format!("the schema in the URL was not applied, so the tables stay where {name} has put them");
            warnings.push(warning(&message, "For a separate copy, choose another name."));
            continue;
        }

        let subject = parameter.map_or_else(|| setting.to_owned(), |parameter| format!("{parameter} in {setting}"));
        let message = format!("the requested {subject} was not applied, because {name} exists already");
        let argument =
            if setting.ends_with("password") { format!("--secret {setting}") } else { format!("{setting}=VALUE") };
        warnings.push(warning(&message, &format!("Run `connect-node set {name} {argument}`.")));
    }
    warnings
}

struct Unapplied<'a> {
    setting: &'a str,
    /// The parameter, if the setting is a URL.
    parameter: Option<String>,
}

/// `planned` includes the user's own settings. The stored connector may have further settings and parameters.
fn unapplied<'a>(connection: &'a PlannedConnection, planned: &Props, stored: &Props) -> Vec<Unapplied<'a>> {
    let mut found = Vec::new();

    for setting in connection.settings.keys().map(String::as_str) {
        let Some(value) = planned.get(setting) else { continue };

        let has_mode_flag = || stored.get("database.ssl").is_some_and(|flag| is_same_mode(value, flag));
        match stored.get(setting) {
            Some(url) if setting == TARGET_URL => {
                let missing = missing_parameters(value, url).into_iter();
                found.extend(missing.map(|parameter| Unapplied { setting, parameter: Some(parameter) }));
            }
            Some(stored) if stored == value => {}
            None if setting == "database.sslmode" && has_mode_flag() => {}
            _ => found.push(Unapplied { setting, parameter: None }),
        }
    }
    found
}

fn missing_parameters(planned_url: &str, stored_url: &str) -> Vec<String> {
    let parse = |url: &str| Parameters::parse(url.split_once('?').unwrap_or_default().1);
    let planned = parse(planned_url);
    let stored = parse(stored_url);

    let find = |name: &str| stored.iter().filter(|it| it.0.eq_ignore_ascii_case(name)).last().map(|it| it.1);
    let is_applied = |name: &str, value: &str| {
        // The sink has a second name for the mode of PostgreSQL, and one for that of MySQL.
        let alias = match name {
            "sslmode" => "ssl",
            "sslMode" => "ssl-mode",
            _ => return find(name).as_deref() == Some(value),
        };

        find(name).or_else(|| find(alias)).is_some_and(|stored| is_same_mode(value, &stored))
    };

    planned.iter().filter(|(name, value)| !is_applied(name, value)).map(|(name, _)| name.to_owned()).collect()
}

fn is_same_mode(planned: &str, stored: &str) -> bool {
    planned == stored || TlsMode::parse(planned).is_some_and(|mode| TlsMode::parse(stored) == Some(mode))
}
