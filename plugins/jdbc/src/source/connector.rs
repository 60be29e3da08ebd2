//! Implements the source connector, which lists the tables and distributes them among tasks.

use std::sync::Arc;
use std::time::Duration;

use connect_api::connector_utils::group_partitions;
use connect_api::{
    ConfigDef, ConfigValue, ConnectionTest, Connector, ConnectorContext, ExactlyOnceSupport, Props, Result,
    SourceConnector, async_trait,
};
use connect_sql::health::outage;
use connect_sql::{Database, Settings, TableName};
use tokio::task::JoinSet;

use super::connection_test;
use super::definition::definition;
use super::monitored_tables::MonitoredTables;
use super::settings::{SourceSettings, validate};
use super::shared_topics::{self, withheld_tables};
use super::task::backoff;

/// The task setting in which the connector lists the task's tables.
pub(super) const TABLES: &str = "tables";

/// The key of the condition for a table list that cannot be refreshed.
const LISTING: &str = "listing";
/// The key of the condition for tables that would share a topic.
const SHARED_TOPICS: &str = "shared topics";
/// The maximum delay before a failed listing is retried, so that its condition ends soon after the outage.
const LISTING_BACKOFF_MAX: Duration = Duration::from_secs(10);

/// The JDBC source connector. It monitors the database for new and dropped tables.
#[derive(Default)]
pub struct JdbcSourceConnector {
    props: Props,
    /// The tables to read, or `None` if the connector runs a query instead.
    tables: Option<Arc<MonitoredTables>>,
    /// The table monitor task, which is aborted on drop.
    monitor: JoinSet<()>,
}

#[async_trait]
impl Connector for JdbcSourceConnector {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn validate(&self, props: &Props) -> Vec<ConfigValue> {
        validate(props)
    }

    async fn test_connection(&mut self, props: &Props, test: &ConnectionTest) {
        connection_test::run(props, test).await;
    }

    async fn start(&mut self, context: ConnectorContext, props: Props) -> Result<()> {
        let settings = SourceSettings::parse(&props)?;
        let database = Database::new(Settings { health: context.health(), ..settings.database.clone() });
        database.connect().await?;
        self.props = props;
        if settings.query.is_none() {
            let dialect = database.dialect();
            let listing = Listing::read(&context, &database, &settings, &[]).await?;
            listing.report(&context, &settings);
            let tables = listing.readable();
            let offsets = context.offset_storage_reader();
            let monitored = Arc::new(MonitoredTables::new(tables, dialect, settings.database.catalog(), offsets));
            self.tables = Some(monitored.clone());
            self.monitor.spawn(monitor(context, database, settings, monitored, listing));
        }
        Ok(())
    }

    async fn task_configs(&mut self, tasks_max: usize) -> Result<Vec<Props>> {
        let Some(tables) = &self.tables else { return Ok(vec![self.props.clone()]) };
        let config = |names: &Vec<String>| {
            let mut props = self.props.clone();
            props.insert(TABLES.to_owned(), names.join(","));
            props
        };
        let names = tables.names().await;
        Ok(group_partitions(&names, tasks_max.max(1)).iter().map(config).collect())
    }

    async fn stop(&mut self) -> Result<()> {
        self.monitor.shutdown().await;
        Ok(())
    }
}

impl SourceConnector for JdbcSourceConnector {
    /// Exactly-once delivery needs an incrementing column to give each row a distinct offset. Rows with the same
    /// timestamp share an offset, and bulk mode has no offsets.
    fn exactly_once_support(&self, props: &Props) -> ExactlyOnceSupport {
        match SourceSettings::parse(props) {
            Ok(settings) if settings.columns.mode.uses_incrementing() => ExactlyOnceSupport::Supported,
            _ => ExactlyOnceSupport::Unsupported,
        }
    }
}

/// Returns the tables to read, sorted.
pub(super) async fn tables(database: &Database, settings: &SourceSettings) -> connect_sql::Result<Vec<TableName>> {
    let listed = database.tables(&settings.selection.filter).await;
    let listed = listed.map_err(|error| error.with_context("cannot list the tables"))?;
    Ok(settings.selection.select_tables(listed, database.dialect()))
}

/// Describes the configured tables that do not exist in the database, for the connector status.
fn missing_input(missing: &[&str], tables: &[TableName]) -> Option<String> {
    match missing.is_empty() {
        true => tables.is_empty().then(|| "no table matches the settings".to_owned()),
        false => Some(format!("the database has no readable table named {}", missing.join(" or "))),
    }
}

/// The tables that match the settings.
#[derive(Default, PartialEq)]
struct Listing {
    tables: Vec<TableName>,
    /// Those that are not read, because they would share a topic.
    withheld: Vec<TableName>,
}

impl Listing {
    async fn read(
        context: &ConnectorContext,
        database: &Database,
        settings: &SourceSettings,
        being_read: &[TableName],
    ) -> connect_sql::Result<Listing> {
        let tables = tables(database, settings).await?;
        let withheld = withheld_tables(&tables, being_read, settings, &*context.offset_storage_reader()).await?;

        Ok(Listing { tables, withheld })
    }

    fn readable(&self) -> Vec<TableName> {
        self.tables.iter().filter(|table| !self.withheld.contains(table)).cloned().collect()
    }

    fn report(&self, context: &ConnectorContext, settings: &SourceSettings) {
        report_table_problems(context, settings, &self.tables);

        match shared_topics::condition(&self.withheld) {
            Some(condition) => context.health().set(SHARED_TOPICS, condition),
            None => context.health().clear(SHARED_TOPICS),
        }
    }
}

fn report_table_problems(context: &ConnectorContext, settings: &SourceSettings, tables: &[TableName]) {
    let missing = settings.selection.unmatched_allowlist_entries(tables, settings.database.dialect());
    context.set_missing_input(missing_input(&missing, tables).as_deref());
    if !missing.is_empty() {
        tracing::warn!(
            ?missing,
            "these tables do not exist, are not visible to this user, or have a type that is not listed in \
             table.types, such as VIEW or PARTITIONED TABLE"
        );
    }
    if tables.is_empty() {
        tracing::warn!("no table matches the settings; no tasks will run until a matching table appears");
    }
    let topics = illegal_topics(&settings.topic_prefix, tables);
    if !topics.is_empty() {
        tracing::warn!(
            ?topics,
            "these topic names are invalid and will fail their task; rename them with a transformation such as \
             RegexRouter, or exclude the tables with table.blacklist"
        );
    }
}

/// Returns the topic names that Kafka would reject.
pub(super) fn illegal_topics(prefix: &str, tables: &[TableName]) -> Vec<String> {
    let is_legal = |char: char| char.is_ascii_alphanumeric() || matches!(char, '.' | '_' | '-');
    let topics = tables.iter().map(|table| format!("{prefix}{}", table.name));
    topics.filter(|topic| !topic.chars().all(is_legal)).collect()
}

/// Polls the table list, and requests task reconfiguration if tables were added or dropped. It also does so if the
/// stored offsets were unreadable when [`MonitoredTables`] last chose the table names for the tasks.
async fn monitor(
    context: ConnectorContext,
    database: Database,
    settings: SourceSettings,
    monitored: Arc<MonitoredTables>,
    mut reported: Listing,
) {
    let mut failed_attempts = 0_u32;
    loop {
        let retry_delay =
            if failed_attempts == 0 { Duration::MAX } else { backoff(failed_attempts, LISTING_BACKOFF_MAX) };
        tokio::time::sleep(settings.table_poll_interval.min(retry_delay)).await;

        match Listing::read(&context, &database, &settings, &monitored.tables()).await {
            Ok(listing) => {
                failed_attempts = 0;
                context.health().clear(LISTING);

                let has_changed = monitored.replace(&listing.readable());
                if listing != reported {
                    listing.report(&context, &settings);
                    reported = listing;
                }
                if has_changed || monitored.are_names_unverified() {
                    context.request_task_reconfiguration();
                }
            }
            Err(error) => {
                failed_attempts = failed_attempts.saturating_add(1);

                // The first attempt may only have found that the idle connection broke in an outage that has ended.
                if failed_attempts == 1 {
                    tracing::warn!(%error, "cannot refresh the table list; continuing with the known tables");
                } else {
                    context.health().set(LISTING, outage(&settings.database.url, &error.to_string()));
                }
            }
        }
    }
}

#[cfg(all(test, feature = "sqlite"))]
mod tests {
    use std::time::Duration;

    use connect_api::testing::{ConnectorRequests, props};
    use connect_api::{ConnectError, OffsetStorageReader, SourceOffset, SourcePartition};

    use super::*;

    struct FailingOffsetReader;

    #[async_trait]
    impl OffsetStorageReader for FailingOffsetReader {
        async fn offsets(&self, _: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>> {
            Err(ConnectError::retriable("the brokers are unavailable"))
        }
    }

    #[tokio::test]
    async fn reconfiguration_is_requested_if_offsets_were_unreadable() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("shop.db");
        std::fs::write(&file, "").unwrap();
        let url = format!("jdbc:sqlite:{}", file.display());
        let (url, interval) = (("connection.url", &*url), ("table.poll.interval.ms", "10"));
        let settings = SourceSettings::parse(&props([url, interval, ("mode", "bulk"), ("topic.prefix", "a")])).unwrap();
        let database = Database::new(settings.database.clone());
        database.execute(&["CREATE TABLE orders (id INTEGER PRIMARY KEY)".to_owned()]).await.unwrap();
        let found = tables(&database, &settings).await.unwrap();
        let monitored =
            Arc::new(MonitoredTables::new(found, database.dialect(), Some("shop"), Arc::new(FailingOffsetReader)));
        assert_eq!(monitored.names().await.len(), 1);
        let requests = ConnectorRequests::default();
        tokio::spawn(monitor(requests.context(), database, settings, monitored, Listing::default()));
        let reconfigured = async {
            while requests.reconfigurations() == 0 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), reconfigured)
            .await
            .expect("reconfiguration should be requested although the tables are unchanged");
    }

    #[test]
    fn missing_tables_are_described_for_the_status() {
        let tables = [TableName::new(None, "orders")];
        assert_eq!(missing_input(&[], &tables), None);
        assert_eq!(missing_input(&[], &[]).unwrap(), "no table matches the settings");
        assert_eq!(missing_input(&["ordres"], &tables).unwrap(), "the database has no readable table named ordres");
    }

    #[test]
    fn illegal_topic_names_are_detected() {
        let tables = ["orders", "Order Items", "größen", "a.b_C-1"].map(|name| TableName::new(Some("my shop"), name));
        assert_eq!(illegal_topics("o-", &tables), ["o-Order Items", "o-größen"]);
        assert_eq!(illegal_topics("o s-", &tables[..1]), ["o s-orders"]);
    }

    /// The expected values match Aiven's connector.
    #[test]
    fn incrementing_modes_support_exactly_once() {
        use ExactlyOnceSupport::{Supported, Unsupported};
        for (mode, support) in [
            ("bulk", Unsupported),
            ("timestamp", Unsupported),
            ("incrementing", Supported),
            ("timestamp+incrementing", Supported),
        ] {
            let (url, timestamp_column) = (("connection.url", "jdbc:sqlite:a"), ("timestamp.column.name", "changed"));
            let settings = props([url, timestamp_column, ("topic.prefix", "a"), ("mode", mode)]);
            assert_eq!(JdbcSourceConnector::default().exactly_once_support(&settings), support, "{mode}");
        }
    }
}
