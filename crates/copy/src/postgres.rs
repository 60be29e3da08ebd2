//! Plans the settings of a PostgreSQL source.

use connect_api::Props;
use connect_database_url::{DatabaseUrl, DriverOptions, Product, UrlProblem};

use crate::settings::{Recommended, Settings, set};
use crate::{Endpoint, NewCopy, PlannedConnector, server};

pub const DEFAULT_SCHEMA: &str = "public";

const GENERAL: Settings = &[
    ("plugin.name", "pgoutput"),
    ("publication.autocreate.mode", "filtered"),
    ("publish.via.partition.root", "true"),
    ("include.unknown.datatypes", "true"),
    // The default converts months to an average number of days.
    ("interval.handling.mode", "string"),
    ("status.update.interval.ms", "2000"),
    ("post.processors", "reselect"),
    ("post.processors.reselect.type", "io.debezium.processors.reselect.ReselectColumnsPostProcessor"),
    ("post.processors.reselect.reselect.null.values", "false"),
    ("snapshot.max.threads", "4"),
];

/// An unconvertible value marks its table. By default, it would stop all tables.
const MARK_ON_FAILURE: Settings = &[("event.converting.failure.handling.mode", "warn")];

pub fn recommended() -> Recommended {
    Recommended::built_in_source().with_general(GENERAL).with_copy_only(MARK_ON_FAILURE)
}

/// Returns the URL of a stored source, without its login.
pub fn location(config: &Props) -> String {
    server::source_location(Product::Postgres, config, config.get("database.dbname").map_or("", String::as_str))
}

/// Names the database, the slot and the publication.
pub fn plan(copy: &NewCopy<'_>, source: &mut PlannedConnector) {
    let default_slot = format!("copy_{}_{:08x}", copy.name.to_ascii_lowercase().replace('-', "_"), copy.id);
    let slot = copy.requested.get("slot.name").unwrap_or(&default_slot);
    let publication = copy.requested.get("publication.name").unwrap_or(slot);

    set(&mut source.config, &[("database.dbname", &copy.source.database)]);
    set(&mut source.config, &[("slot.name", slot), ("publication.name", publication)]);

    source.creates.push(format!("the replication slot {slot}, which retains WAL until it is read or dropped"));
    let condition = if publication == slot { "" } else { ", unless it exists" };
    source.creates.push(format!("the publication {publication}{condition}"));
}

/// Adds the connection settings, except for a Unix socket. The connector takes the parameters of the JDBC driver.
pub fn configure(url: &DatabaseUrl, endpoint: &mut Endpoint) {
    let DriverOptions { parameters, schema, problems, .. } = DriverOptions::new(url);

    endpoint.settings.extend(parameters.iter().map(|(name, value)| (format!("database.{name}"), value)));
    endpoint.settings.extend(server::source_connection(url));

    endpoint.problems = problems;
    if schema.is_some_and(|schema| schema != DEFAULT_SCHEMA) {
        let message = "the parameter schema does not select the source's tables".to_owned();
        endpoint.problems.push(UrlProblem { is_fatal: false, message, remedy: "List the tables as SCHEMA.* instead." });
    }
}
