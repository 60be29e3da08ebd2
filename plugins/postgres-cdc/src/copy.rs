//! Makes the connector the source of a database copy.

use connect_api::Props;
use connect_copy::memo_keys::IDENTITY_PREFIX;
use connect_copy::moving::OpenMover;
use connect_copy::preset::Preset;
use connect_copy::settings::{
    AUTOMATIC_COPIES, CopySettings, DEFINITIONS, POSITIONS, Recommended, Settings, is_enabled,
};
use connect_copy::spec::ALTER_SOURCE;
use connect_copy::{
    CopyConnector, CopySource, CopyTarget, Endpoint, NewCopy, OpenSource, PlannedConnector, ReplicationDatabase,
    Unapplied, UrlForm, postgres, server,
};
use connect_database_url::{DatabaseUrl, Product, TlsMode};

use crate::connector::{
    NULL_REMEDY, PLUGIN, drop_statements, open_mover, slot_conflict, split_publication_names, verification_source,
};
use crate::records::EXACT_VALUES;

const SOCKET: &str = "database.unix.socket";
const REPLACE_SLOT: &str = "slot.replace.automatic";
pub(crate) const SKIP_NULLABLE_KEYS: &str = "message.key.skip.nullable.indexes";

/// PostgreSQL as the source of a copy.
pub struct PostgresSource;

impl CopyConnector for PostgresSource {
    fn title(&self) -> &'static str {
        "the built-in PostgreSQL CDC connector"
    }

    fn classes(&self) -> &[&'static str] {
        &[PLUGIN.class]
    }

    fn url_forms(&self) -> Vec<UrlForm> {
        vec![Product::Postgres.into()]
    }

    fn product_of(&self, url: &str) -> Option<&'static str> {
        Product::of_url(url).filter(|product| *product == Product::Postgres).map(Product::name)
    }

    fn recommended(&self) -> Recommended {
        postgres::recommended()
    }

    fn copy_settings(&self, is_same_product: bool) -> CopySettings {
        let settings = CopySettings::built_in_source()
            .with_permission()
            .with_defaults(&[(REPLACE_SLOT, "true")])
            .with_initial(&[(SKIP_NULLABLE_KEYS, "true")]);

        if is_same_product { settings.with_initial(&[(EXACT_VALUES, "true")]) } else { settings }
    }

    fn preset(&self) -> Option<Preset> {
        // The task converts rows about as fast as one session sends them, and each session has its buffers.
        Some(Preset::source().with_defaults(&[("snapshot.max.threads", "2")]))
    }

    fn permits(&self, config: &Props) -> Vec<String> {
        let identities = "Set the replica identity of present and future tables. That locks each one briefly, and its \
                          updates and deletes write more WAL. Ending the copy undoes it. On PostgreSQL 18, they \
                          fail after you add a virtual generated column, so set REPLICA IDENTITY DEFAULT in that \
                          migration; the table needs a primary key. --alter-source=false withholds this.";
        let slot = "Replace a lost replication slot, and then copy all tables again.";

        let permits = [(ALTER_SOURCE, identities), (REPLACE_SLOT, slot)].into_iter();
        permits.filter(|(setting, _)| is_enabled(config, setting)).map(|(_, permit)| permit.to_owned()).collect()
    }

    fn identity_settings(&self) -> &'static [&'static str] {
        &["database.hostname", "database.port", "database.dbname", SOCKET]
    }

    fn location(&self, config: &Props) -> String {
        postgres::location(config)
    }

    fn password_setting(&self) -> Option<&'static str> {
        Some("database.password")
    }

    fn unapplied(&self, setting: &str, value: &str, stored: &Props) -> Vec<Unapplied> {
        let lacks_mode = setting == "database.sslmode" && !stored.contains_key(setting);
        if lacks_mode && stored.get("database.ssl").is_some_and(|flag| TlsMode::is_same(value, flag)) {
            return Vec::new();
        }

        Unapplied::Setting.unless_stored(setting, value, stored)
    }
}

impl CopySource for PostgresSource {
    fn endpoint(&self, database: &ReplicationDatabase) -> Result<Endpoint, String> {
        server::endpoint(database, configure)
    }

    fn default_schema(&self) -> Option<&'static str> {
        Some(postgres::DEFAULT_SCHEMA)
    }

    fn conflict(&self, new: &Props, other: &Props) -> Option<String> {
        slot_conflict(new, other)
    }

    fn settings_for(&self, target: &dyn CopyTarget) -> Settings<'static> {
        if target.stores_wide_decimals_as_text() { &[("decimal.handling.mode", "precise_or_string")] } else { &[] }
    }

    fn plan(&self, copy: &NewCopy<'_>, source: &mut PlannedConnector) {
        postgres::plan(copy, source);

        let slot = source.config.get("slot.name");
        if let Some(name) = source.config.get("publication.name").filter(|name| Some(*name) == slot) {
            let [roots, parts] = split_publication_names(name);
            source.creates.push(format!("the publications {roots} and {parts}, if a partitioned table needs them"));
        }
    }

    fn checks_rules(&self) -> bool {
        true
    }

    fn states_definitions(&self, config: &Props) -> bool {
        is_enabled(config, DEFINITIONS)
    }

    fn drop_statements(&self, config: &Props) -> Vec<String> {
        drop_statements(config)
    }

    fn is_undo_memo(&self, key: &str) -> bool {
        key.starts_with(IDENTITY_PREFIX)
    }

    fn states_positions(&self, config: &Props) -> bool {
        let reads_log =
            config.get("snapshot.mode").is_none_or(|mode| !mode.trim().eq_ignore_ascii_case("initial_only"));

        reads_log && is_enabled(config, POSITIONS)
    }

    fn copies_automatically(&self, config: &Props) -> bool {
        is_enabled(config, AUTOMATIC_COPIES)
    }

    fn null_remedy_setting(&self) -> Option<&'static str> {
        Some(NULL_REMEDY)
    }

    fn reader(&self) -> Option<OpenSource> {
        Some(verification_source)
    }

    fn mover(&self) -> Option<OpenMover> {
        Some(open_mover)
    }
}

fn configure(url: &DatabaseUrl, endpoint: &mut Endpoint) {
    postgres::configure(url, endpoint);
    endpoint.settings.extend(url.location.socket.clone().map(|socket| (SOCKET.to_owned(), socket)));
}
