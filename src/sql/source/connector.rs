//! The connector: it lists the tables, and divides them among tasks.

use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use connect_api::connector_utils::group_partitions;
use connect_api::{
    ConfigDef, ConfigValue, Connector, ConnectorContext, ExactlyOnceSupport, OffsetStorageReader, Props, Result,
    SourceConnector, async_trait,
};
use tokio::task::JoinSet;

use super::definition::definition;
use super::offsets::stored;
use super::query::Input;
use super::selection::quoted;
use super::settings::{SourceSettings, validate};
use crate::{Database, Dialect, TableName};

/// The tables of a task, which the connector sets.
pub(super) const TABLES: &str = "tables";
/// The tasks get their tables after this time, also where the offsets cannot be read.
const OFFSETS_PATIENCE: Duration = Duration::from_secs(5);

/// Watches the tables.
#[derive(Default)]
pub struct JdbcSourceConnector {
    props: Props,
    /// `None` where a query is read.
    tables: Option<Watched>,
    /// Ends when it is dropped.
    watch: JoinSet<()>,
}

/// The tables that the tasks are to read, as the last look at the database found them.
#[derive(Clone)]
struct Watched {
    dialect: Dialect,
    /// The database, where offsets may have it before the name of a table.
    catalog: Option<String>,
    offsets: Arc<dyn OffsetStorageReader>,
    names: Arc<Mutex<Vec<TableName>>>,
}

#[async_trait]
impl Connector for JdbcSourceConnector {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn validate(&self, props: &Props) -> Vec<ConfigValue> {
        validate(props)
    }

    async fn start(&mut self, context: ConnectorContext, props: Props) -> Result<()> {
        let settings = SourceSettings::parse(&props)?;
        let database = Database::new(settings.database.clone());
        database.connect().await?;
        self.props = props;
        if settings.query.is_none() {
            let dialect = database.dialect();
            let tables = tables(&database, &settings).await?;
            say_what_is_odd(&settings, &tables, dialect);
            let (catalog, offsets) = (settings.database.catalog().map(str::to_owned), context.offset_storage_reader());
            let watched = Watched { dialect, catalog, offsets, names: Arc::new(Mutex::new(tables)) };
            self.tables = Some(watched.clone());
            self.watch.spawn(watch(context, database, settings, watched));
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
        let names = tables.as_in_offsets().await;
        Ok(group_partitions(&names, tasks_max.max(1)).iter().map(config).collect())
    }

    async fn stop(&mut self) -> Result<()> {
        self.watch.shutdown().await;
        Ok(())
    }
}

impl SourceConnector for JdbcSourceConnector {
    /// Numbers tell rows apart. Those of one time share an offset, and without a time or a number there is none.
    fn exactly_once_support(&self, props: &Props) -> ExactlyOnceSupport {
        match SourceSettings::parse(props) {
            Ok(settings) if settings.columns.mode.has_numbers() => ExactlyOnceSupport::Supported,
            _ => ExactlyOnceSupport::Unsupported,
        }
    }
}

impl Watched {
    /// Each write is one assignment, so a panic elsewhere leaves nothing half done.
    fn lock(&self) -> MutexGuard<'_, Vec<TableName>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The names for the tasks. A Java worker that takes over starts these tasks before it makes its own, and they look
    /// for an offset by this name alone: by another one they would read the table from its beginning.
    async fn as_in_offsets(&self) -> Vec<String> {
        let tables = self.lock().clone();
        let has_database = self.have_database(&tables).await.unwrap_or_else(|| vec![false; tables.len()]);
        let name =
            |(table, has_database)| quoted(self.catalog.as_deref().filter(|_| has_database), table, self.dialect);
        tables.iter().zip(has_database).map(name).collect()
    }

    /// `None` where no offset can have it, or none can be read. The tasks here find theirs by either name.
    async fn have_database(&self, tables: &[TableName]) -> Option<Vec<bool>> {
        let inputs: Vec<Input> = tables.iter().cloned().map(Input::Table).collect();
        let reading = stored(&inputs, Some(self.catalog.as_deref()?), &*self.offsets);
        let Ok(Ok(stored)) = tokio::time::timeout(OFFSETS_PATIENCE, reading).await else {
            tracing::warn!(
                "the offsets cannot be read now, so the tasks may name their tables otherwise. Restart the connector \
                 before a Java worker takes it over, or that one may send rows again"
            );
            return None;
        };
        Some(stored.iter().map(|stored| stored.has_database).collect())
    }

    fn replace_if_changed(&self, found: Vec<TableName>) -> bool {
        let mut names = self.lock();
        let has_changed = *names != found;
        *names = found;
        has_changed
    }
}

/// Those that are read, sorted.
async fn tables(database: &Database, settings: &SourceSettings) -> crate::Result<Vec<TableName>> {
    let listed = database.tables(&settings.selection.filter).await;
    let listed = listed.map_err(|error| error.within("cannot list the tables"))?;
    Ok(settings.selection.choose(listed, database.dialect()))
}

fn say_what_is_odd(settings: &SourceSettings, tables: &[TableName], dialect: Dialect) {
    let missing = settings.selection.missing(tables, dialect);
    if !missing.is_empty() {
        tracing::warn!(
            ?missing,
            "the database has no tables of these names, shows them to others alone, or they are of a kind that \
             table.types leaves out, such as VIEW or PARTITIONED TABLE"
        );
    }
    if tables.is_empty() {
        tracing::warn!("the settings let no table through, so there are no tasks. Waiting for one");
    }
    let topics = illegal_topics(&settings.topic_prefix, tables);
    if !topics.is_empty() {
        tracing::warn!(
            ?topics,
            "these are no names for topics, and fail their task unless a transformation such as RegexRouter changes \
             them; table.blacklist leaves a table out"
        );
    }
    let shared = shared_names(tables);
    if !shared.is_empty() {
        tracing::warn!(?shared, "tables of several schemas have the same name, and so the same topic");
    }
}

/// The topics of tables that Kafka does not take by these names.
fn illegal_topics(prefix: &str, tables: &[TableName]) -> Vec<String> {
    let is_legal = |char: char| char.is_ascii_alphanumeric() || matches!(char, '.' | '_' | '-');
    let topics = tables.iter().map(|table| format!("{prefix}{}", table.name));
    topics.filter(|topic| !topic.chars().all(is_legal)).collect()
}

/// The rows of such tables go to one topic.
fn shared_names(tables: &[TableName]) -> BTreeSet<&str> {
    let mut seen = HashSet::new();
    tables.iter().map(|table| table.name.as_str()).filter(|name| !seen.insert(*name)).collect()
}

/// Looks again and again, and asks for new task configurations when tables came or went.
async fn watch(context: ConnectorContext, database: Database, settings: SourceSettings, watched: Watched) {
    let mut is_listed = true;
    loop {
        tokio::time::sleep(settings.table_poll_interval).await;
        match tables(&database, &settings).await {
            Ok(found) => {
                is_listed = true;
                if watched.replace_if_changed(found) {
                    say_what_is_odd(&settings, &watched.lock(), watched.dialect);
                    context.request_task_reconfiguration();
                }
            }
            Err(error) => {
                if std::mem::replace(&mut is_listed, false) {
                    tracing::warn!(%error, "the tables that are known stay in work");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn topics_that_kafka_refuses_are_found() {
        let tables = ["orders", "Order Items", "größen", "a.b_C-1"].map(|name| TableName::new(Some("my shop"), name));
        assert_eq!(illegal_topics("o-", &tables), ["o-Order Items", "o-größen"]);
        assert_eq!(illegal_topics("o s-", &tables[..1]), ["o s-orders"]);
    }

    /// The answers of Aiven's connector.
    #[test]
    fn modes_with_numbers_deliver_exactly_once() {
        use ExactlyOnceSupport::{Supported, Unsupported};
        for (mode, support) in [
            ("bulk", Unsupported),
            ("timestamp", Unsupported),
            ("incrementing", Supported),
            ("timestamp+incrementing", Supported),
        ] {
            let (url, times) = (("connection.url", "jdbc:sqlite:a"), ("timestamp.column.name", "changed"));
            let settings = props([url, times, ("topic.prefix", "a"), ("mode", mode)]);
            assert_eq!(JdbcSourceConnector::default().exactly_once_support(&settings), support, "{mode}");
        }
    }

    #[test]
    fn tables_that_share_a_topic_are_known() {
        let tables = [("public", "orders"), ("public", "users"), ("sales", "orders")];
        let tables = tables.map(|(schema, name)| TableName::new(Some(schema), name));
        assert_eq!(shared_names(&tables), ["orders"].into());
        assert!(shared_names(&tables[..2]).is_empty());
    }
}
