//! Names and documents the sink's settings.

use connect_api::Importance::{High, Low, Medium};
use connect_api::{ConfigDef, ConfigKey, Importance, Type, Validator, Width};
use connect_change_events::Placeholder;
use connect_copy::name_format;
use connect_copy::sink_settings::DELETE_STALE_ROWS;
use connect_copy::spec::DROP_IN_TARGET;
use connect_object_store::store::StoreFamily;

use crate::names::DEFAULT_FORMAT;

pub(crate) const CATALOG_PREFIX: &str = "iceberg.catalog.";
pub(crate) const HEADER_PREFIX: &str = "iceberg.catalog.header.";
pub(crate) const TABLE_PROPERTY_PREFIX: &str = "iceberg.tables.auto-create-props.";

pub(crate) const CATALOG_TYPE: &str = "iceberg.catalog.type";
pub(crate) const URI: &str = "iceberg.catalog.uri";
pub(crate) const WAREHOUSE: &str = "iceberg.catalog.warehouse";
pub(crate) const PREFIX: &str = "iceberg.catalog.prefix";
pub(crate) const TIMEOUT: &str = "iceberg.catalog.rest.client.socket-timeout-ms";

pub(crate) const AUTH_TYPE: &str = "iceberg.catalog.rest.auth.type";
pub(crate) const TOKEN: &str = "iceberg.catalog.token";
pub(crate) const CREDENTIAL: &str = "iceberg.catalog.credential";
pub(crate) const OAUTH_URI: &str = "iceberg.catalog.oauth2-server-uri";
pub(crate) const SCOPE: &str = "iceberg.catalog.scope";
pub(crate) const AUDIENCE: &str = "iceberg.catalog.audience";
pub(crate) const RESOURCE: &str = "iceberg.catalog.resource";
pub(crate) const SIGV4_ENABLED: &str = "iceberg.catalog.rest.sigv4-enabled";
pub(crate) const SIGNING_NAME: &str = "iceberg.catalog.rest.signing-name";
pub(crate) const SIGNING_REGION: &str = "iceberg.catalog.rest.signing-region";

pub(crate) const COMMIT_INTERVAL: &str = "iceberg.control.commit.interval-ms";
pub(crate) const UPKEEP: &str = "iceberg.tables.upkeep-enabled";
pub(crate) const TAKE_OVER: &str = "iceberg.tables.take-over";
pub(crate) const LOWERCASE_NAMES: &str = "iceberg.tables.lowercase-names";
pub(crate) const PLACEHOLDER: &str = "unavailable.value.placeholder";
pub(crate) const RETRY_BACKOFF: &str = "retry.backoff.ms";
pub(crate) const HEALTH_CHECKS: &str = "health.checks.enabled";

/// Has no effect, but is stored in the sinks that `copy` of version 0.6 has created.
const SHARE_TABLES: &str = "iceberg.tables.share-with-same-source";

pub(crate) const DEFAULT_COMMIT_INTERVAL_MS: u32 = 60_000;

/// Apache's names for store settings, and ours. `connect_access` has to know the one for the access key.
pub(crate) const STORE_ALIASES: [(&str, &str); 6] = [
    ("iceberg.catalog.s3.endpoint", "store.endpoint"),
    ("iceberg.catalog.s3.access-key-id", "aws.access.key.id"),
    ("iceberg.catalog.s3.secret-access-key", "aws.secret.access.key"),
    ("iceberg.catalog.s3.session-token", "aws.session.token"),
    ("iceberg.catalog.s3.path-style-access", "s3.path.style.access.enabled"),
    ("iceberg.catalog.client.region", "s3.region"),
];

pub(crate) fn definition() -> ConfigDef {
    let groups = [
        ("Catalog", catalog_keys()),
        ("Catalog login", login_keys()),
        ("Tables", table_keys()),
        ("Store", with_aliases(store_keys())),
    ];

    let keys = groups.into_iter().flat_map(|(group, keys)| (1..).zip(keys).map(move |key| (group, key)));

    keys.fold(ConfigDef::new(), |definition, (group, (order, key))| {
        let name = key.name.clone();
        definition.define(key.group(group, order, Width::Long, &name))
    })
}

pub(crate) fn is_known(definition: &ConfigDef, name: &str) -> bool {
    let has_open_prefix = name.starts_with(HEADER_PREFIX) || name.starts_with(TABLE_PROPERTY_PREFIX);

    definition.key(name).is_some() || has_open_prefix || name == SHARE_TABLES
}

fn string(name: &str, importance: Importance, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, Type::String, importance, documentation).optional()
}

fn password(name: &str, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, Type::Password, High, documentation).optional()
}

fn flag(name: &str, default: bool, importance: Importance, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, Type::Boolean, importance, documentation).default_value(default)
}

fn duration(name: &str, default_ms: u32, importance: Importance, documentation: &str) -> ConfigKey {
    let key = ConfigKey::new(name, Type::Int, importance, documentation);

    key.default_value(default_ms).validator(Validator::at_least(1))
}

fn catalog_keys() -> Vec<ConfigKey> {
    vec![
        string(WAREHOUSE, High, "The absolute path of a directory on the worker, or the warehouse of a REST catalog."),
        string(URI, High, "The URL of a REST catalog, without /v1. A directory needs none."),
        string(CATALOG_TYPE, Low, "rest, or hadoop for a local directory. The default is rest if there is a URL."),
        string(PREFIX, Low, "The path after /v1, unless the catalog states it."),
        duration(TIMEOUT, 30_000, Low, "How long to wait for a response of the catalog, in milliseconds."),
    ]
}

fn login_keys() -> Vec<ConfigKey> {
    vec![
        password(TOKEN, "A bearer token for the catalog."),
        password(CREDENTIAL, "CLIENT_ID:SECRET, with which the sink gets and renews OAuth tokens."),
        string(OAUTH_URI, Medium, "The URL that issues tokens. The default is the catalog's /v1/oauth/tokens."),
        string(SCOPE, Medium, "The OAuth scope.").default_value("catalog"),
        string(AUDIENCE, Low, "The OAuth audience."),
        string(RESOURCE, Low, "The OAuth resource."),
        string(AUTH_TYPE, Medium, "none, oauth2, or sigv4 to sign requests with the store's AWS login."),
        flag(SIGV4_ENABLED, false, Low, "The older form of iceberg.catalog.rest.auth.type=sigv4."),
        string(SIGNING_NAME, Medium, "The AWS service for SigV4, such as glue or s3tables.")
            .default_value("execute-api"),
        string(SIGNING_REGION, Medium, "The AWS region for SigV4. The default is the store's region."),
    ]
}

fn table_keys() -> Vec<ConfigKey> {
    let interval = "How long a table collects changes for a commit, in milliseconds. An idle table is checked no more \
                    often than this, with one conditional request to a REST catalog.";
    let format = "TABLE or NAMESPACE.TABLE, with the placeholders ${source.db}, ${source.schema}, ${source.table} and \
                  ${topic}. The option --target-schema sets the namespace.";
    let lowercase = "Whether the names of namespaces, tables and columns are mapped to a-z, 0-9 and _, which some \
                     catalogs and engines require. A new copy has it on.";
    let follow = "Whether the sink may drop, rename and retype its tables and columns as a source with \
                  provide.table.shapes states. Otherwise it only adds and widens them.";
    let stale_rows = "Whether a repeated copy of a table deletes the rows that it did not send. Turn this off if the \
                      tables also get rows from elsewhere.";
    let upkeep = "Whether the sink compacts files, expires snapshots and deletes its unused files. Turn this off if \
                  the catalog does so, as S3 Tables does.";
    let take_over = "The existing tables whose rows and columns the sink may replace, as NAMESPACE.TABLE, NAMESPACE.* or \
                     *. Any other table waits untouched if it has rows from elsewhere, or belongs to another copy.";
    let placeholder = "What the source sends instead of a large value that an update did not change.";

    vec![
        duration(COMMIT_INTERVAL, DEFAULT_COMMIT_INTERVAL_MS, High, interval),
        string(name_format::SETTING, Medium, format).default_value(DEFAULT_FORMAT),
        flag(LOWERCASE_NAMES, false, Medium, lowercase),
        flag(DROP_IN_TARGET, false, Medium, follow),
        flag(DELETE_STALE_ROWS, true, Low, stale_rows),
        ConfigKey::new(TAKE_OVER, Type::List, Medium, take_over).default_value(""),
        flag(UPKEEP, true, Medium, upkeep),
        string(PLACEHOLDER, Low, placeholder).default_value(Placeholder::DEFAULT).validator(Validator::non_empty()),
        duration(RETRY_BACKOFF, 1000, Low, "The shortest delay before a retry, in milliseconds."),
        flag(HEALTH_CHECKS, true, Low, "Whether the sink also checks its tables while no records arrive."),
    ]
}

/// The catalog states each table's location, so there is no `store.url`.
pub(crate) fn store_keys() -> Vec<ConfigKey> {
    let definition = StoreFamily::Native.define(ConfigDef::new());

    definition.keys().iter().filter(|key| key.name != "store.url").cloned().collect()
}

fn with_aliases(mut keys: Vec<ConfigKey>) -> Vec<ConfigKey> {
    for (alias, name) in STORE_ALIASES {
        let setting_type = keys.iter().find(|key| key.name == name).map(|key| key.setting_type);
        let documentation = format!("Apache's name for {name}.");

        keys.extend(setting_type.map(|it| ConfigKey::new(alias, it, Low, &documentation).optional()));
    }
    keys
}
