//! Makes the connector the source of a database copy.

use connect_api::Props;
use connect_copy::moving::OpenMover;
use connect_copy::preset::Preset;
use connect_copy::settings::{AUTOMATIC_COPIES, CopySettings, DEFINITIONS, POSITIONS, Recommended, is_enabled, set};
use connect_copy::table_list::{literal, literal_name};
use connect_copy::{
    CheckOutcome, CopyConnector, CopySource, CopyTarget, Endpoint, NewCopy, OpenSource, PlannedConnector,
    ReplicationDatabase, UrlForm, check, server,
};
use connect_database_url::{DatabaseUrl, DriverOptions, Product};

use crate::connector::PLUGIN;
use crate::moving::open_mover;
use crate::settings::{CASCADE_EVENTS, DATABASE_INCLUDE_LIST, LOGIN, SNAPSHOT_MODE, unsupported_settings};
use crate::verification::verification_source;

const PRODUCTS: [Product; 2] = [Product::MySql, Product::MariaDb];

const SOCKET: &str = "database.unix.socket";
const WHEN_NEEDED: &str = "when_needed";

/// MySQL or MariaDB as the source of a copy.
pub struct MySqlSource;

impl CopyConnector for MySqlSource {
    fn title(&self) -> &'static str {
        "the built-in MySQL CDC connector"
    }

    fn classes(&self) -> &[&'static str] {
        &[PLUGIN.class]
    }

    fn url_forms(&self) -> Vec<UrlForm> {
        PRODUCTS.map(UrlForm::from).into()
    }

    fn product_of(&self, url: &str) -> Option<&'static str> {
        Product::of_url(url).filter(|product| PRODUCTS.contains(product)).map(Product::name)
    }

    fn recommended(&self) -> Recommended {
        Recommended::built_in_source()
    }

    fn copy_settings(&self, _is_same_product: bool) -> CopySettings {
        CopySettings::built_in_source().with_defaults(&[(SNAPSHOT_MODE, WHEN_NEEDED)])
    }

    fn preset(&self) -> Option<Preset> {
        Some(Preset::source())
    }

    fn permits(&self, config: &Props) -> Vec<String> {
        let replaces_position = config.get(SNAPSHOT_MODE).is_some_and(|it| it.trim().eq_ignore_ascii_case(WHEN_NEEDED));
        let permit = "Copy all tables again if the server no longer has its position in the binary log.";

        Vec::from_iter(replaces_position.then(|| permit.to_owned()))
    }

    fn identity_settings(&self) -> &'static [&'static str] {
        &[LOGIN.address, "database.port", DATABASE_INCLUDE_LIST, SOCKET]
    }

    fn location(&self, config: &Props) -> String {
        let list = config.get(DATABASE_INCLUDE_LIST).map_or("", |list| list.trim_start_matches("(?-i)"));

        server::source_location(Product::MySql, config, literal_name(list).as_deref().unwrap_or(list))
    }

    fn password_setting(&self) -> Option<&'static str> {
        Some(LOGIN.password)
    }
}

impl CopySource for MySqlSource {
    fn endpoint(&self, database: &ReplicationDatabase) -> Result<Endpoint, String> {
        server::endpoint(database, configure)
    }

    fn preset_for(&self, target: &dyn CopyTarget) -> Option<Preset> {
        let preset = self.preset()?;

        Some(if target.finds_children() { preset.with_defaults(&[(CASCADE_EVENTS, "true")]) } else { preset })
    }

    fn plan(&self, copy: &NewCopy<'_>, source: &mut PlannedConnector) {
        set(&mut source.config, &[(DATABASE_INCLUDE_LIST, &literal(&copy.source.database))]);

        let unsupported = unsupported_settings(copy.requested).join(", ");
        if !unsupported.is_empty() {
            let is_mariadb = Product::of_url(&copy.source.location) == Some(Product::MariaDb);
            let message = format!("only Debezium's connector supports these source settings: {unsupported}");
            let remedy = format!("Remove them, or {}", debezium_remedy(is_mariadb));

            source.checks.push(check(CheckOutcome::Failure, "plugin", &message, &remedy));
        }
    }

    fn checks_rules(&self) -> bool {
        true
    }

    fn states_definitions(&self, config: &Props) -> bool {
        is_enabled(config, DEFINITIONS)
    }

    fn states_positions(&self, config: &Props) -> bool {
        is_enabled(config, POSITIONS)
    }

    fn copies_automatically(&self, config: &Props) -> bool {
        !config.contains_key(AUTOMATIC_COPIES) || is_enabled(config, AUTOMATIC_COPIES)
    }

    fn reader(&self) -> Option<OpenSource> {
        Some(verification_source)
    }

    fn mover(&self) -> Option<OpenMover> {
        Some(open_mover)
    }
}

/// Returns the end of a remedy for something that only Debezium's connector can do.
pub(crate) fn debezium_remedy(is_mariadb: bool) -> String {
    let jar = if is_mariadb { "debezium-mariadb" } else { "debezium-mysql" };

    format!("configure Debezium's connector by hand, after `connect-node plugins install {jar}` for each worker.")
}

fn configure(url: &DatabaseUrl, endpoint: &mut Endpoint) {
    let DriverOptions { parameters, problems, .. } = DriverOptions::new(url);
    let setting = |parameter: &str| match parameter {
        "sslMode" => LOGIN.tls.to_owned(),
        _ => format!("driver.{parameter}"),
    };

    endpoint.settings.extend(parameters.iter().map(|(name, value)| (setting(name), value)));
    endpoint.settings.extend(server::source_connection(url));
    endpoint.settings.extend(url.location.socket.clone().map(|socket| (SOCKET.to_owned(), socket)));
    endpoint.problems = problems;
}
