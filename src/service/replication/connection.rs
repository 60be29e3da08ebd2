//! Derives a connector's connection settings from its URL.

use connect_api::Props;
use connect_database_url::{Client, DatabaseUrl, DriverOptions, Product, UrlProblem};
use connect_rest_model::ReplicationDatabase;

pub(super) const SOURCE_SOCKET: &str = "database.unix.socket";
pub(super) const TARGET_SOCKET: &str = "connection.unix.socket";
pub(super) const TABLE_NAME_FORMAT: &str = "table.name.format";
pub(super) const TARGET_URL: &str = "connection.url";

const DEFAULT_SCHEMA: &str = "public";

/// How one connector of a copy reaches its database.
pub(super) struct PlannedConnection {
    pub url: DatabaseUrl,
    pub settings: Props,
    pub problems: Vec<UrlProblem>,
}

impl PlannedConnection {
    pub(super) fn source(mut url: DatabaseUrl, request: &ReplicationDatabase) -> Self {
        let product = url.product();
        let client = if product == Product::Postgres { Client::BuiltIn } else { Client::Debezium };
        let DriverOptions { parameters, schema, truststore, mut problems, .. } = DriverOptions::new(&url, client);

        if client != Client::BuiltIn {
            url.location.socket = None;
        }

        let mut settings: Props =
            parameters.iter().map(|(name, value)| (source_setting(product, name), value)).collect();
        settings.extend(login("database", &url, request));
        settings.extend(truststore.map(|file| ("database.ssl.truststore".to_owned(), file)));
        settings.extend(url.location.socket.clone().map(|socket| (SOURCE_SOCKET.to_owned(), socket)));

        if let [first, others @ ..] = &url.location.hosts[..] {
            let hosts = if others.is_empty() { first.name.clone() } else { url.location.addresses() };
            settings.insert("database.hostname".to_owned(), hosts);
            settings.insert("database.port".to_owned(), first.port.to_string());
        }

        if schema.is_some_and(|schema| schema != DEFAULT_SCHEMA) {
            let message = "the parameter schema does not select the source's tables".to_owned();
            problems.push(UrlProblem { is_fatal: false, message, remedy: "List the tables as SCHEMA.* instead." });
        }

        PlannedConnection { url, settings, problems }
    }

    pub(super) fn target(url: DatabaseUrl, request: &ReplicationDatabase, source: Product) -> Self {
        let options = DriverOptions::new(&url, Client::BuiltIn);

        let mut settings =
            Props::from([(TARGET_URL.to_owned(), url.location.to_jdbc() + &options.parameters.to_query())]);
        settings.extend(url.location.socket.clone().map(|socket| (TARGET_SOCKET.to_owned(), socket)));
        if url.product() != Product::Sqlite {
            settings.extend(login("connection", &url, request));
        }

        // The tables of other sources have no schema, so they follow the search path by themselves.
        let schema = options.schema.or(options.current_schema.filter(|_| source == Product::Postgres));
        if let Some(schema) = schema.filter(|schema| schema != DEFAULT_SCHEMA) {
            let format = format!("\"{}\".${{source.table}}", schema.replace('"', "\"\""));
            settings.insert(TABLE_NAME_FORMAT.to_owned(), format);
        }

        PlannedConnection { url, settings, problems: options.problems }
    }
}

fn login(prefix: &str, url: &DatabaseUrl, request: &ReplicationDatabase) -> Props {
    let password = url.password.as_ref().or(request.password.as_ref()).filter(|password| !password.is_empty());
    let parts = [("user", url.user.as_ref()), ("password", password)];

    parts.into_iter().filter_map(|(part, value)| Some((format!("{prefix}.{part}"), value?.clone()))).collect()
}

/// Returns Debezium's setting for a parameter of its driver.
fn source_setting(product: Product, parameter: &str) -> String {
    match (product, parameter) {
        (Product::Postgres, _) => format!("database.{parameter}"),
        (_, "sslMode") => "database.ssl.mode".to_owned(),
        _ => format!("driver.{parameter}"),
    }
}
