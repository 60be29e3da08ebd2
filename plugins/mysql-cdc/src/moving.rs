//! Moves an application from MySQL or MariaDB to the target of its copy.
//!
//! * `database` reads either side, and `objects` compares their schemas.
//! * `postgres` has the little that applies to a PostgreSQL target.

mod database;
mod objects;
mod postgres;

use connect_api::{ConnectError, Props, Result, async_trait};
use connect_copy::moving::{Activity, Comparison, Finding, Mover, SCHEMA_CHECK};
use connect_copy::{CheckOutcome, ConnectionCheck, check};
use connect_sql::{JdbcUrl, MoveTarget};
use tokio::try_join;

use self::database::{Database, Relation};
use crate::catalog;
use crate::session::Session;
use crate::settings::{Settings, is_shadow_table};
use crate::table::TableName;

/// The server does not tell where a transaction has written, so its session's database decides.
const WRITING_TRANSACTIONS: &str = "\
    SELECT IF(p.ID IS NULL, CONCAT('the transaction ', t.trx_id, ' is neither committed nor rolled back'), \
    CONCAT('connection ', p.ID, ' of the user ', p.USER, ' has uncommitted writes')) \
    FROM information_schema.INNODB_TRX t LEFT JOIN information_schema.PROCESSLIST p ON p.ID = t.trx_mysql_thread_id \
    WHERE t.trx_rows_modified > 0 AND (p.DB IS NULL OR p.DB = DATABASE())";

const UNSEEN_TRANSACTIONS: &str = "Uncommitted writes were not checked, because the source's user lacks PROCESS.";
const OTHER_SESSIONS: &str = "Uncommitted writes were not checked in sessions with another default database.";
const ZERO_DATES: &str = "Statements that involve zero dates need an empty sql_mode.";

struct MySqlMover {
    settings: Settings,
    sink: MoveTarget,
}

/// See [`connect_copy::moving::OpenMover`]. The mover connects on demand.
pub(crate) fn open_mover(source: &Props, sink: &Props) -> Result<Option<Box<dyn Mover>>> {
    match MoveTarget::new(source, sink)? {
        Some(sink) if !matches!(sink.url(), JdbcUrl::Sqlite(_)) => {
            Ok(Some(Box::new(MySqlMover { settings: Settings::parse(source)?, sink })))
        }
        _ => Err(ConnectError::config("the target must be MySQL, MariaDB or PostgreSQL")),
    }
}

impl MySqlMover {
    async fn open_source(&self) -> Result<Database> {
        let mut session = Session::open(&self.settings.server).await?;

        let mut names = database::rows(&mut session, "SHOW DATABASES").await?.concat();
        names.retain(|name| self.settings.tables.includes_database(name));

        let [name] = &names[..] else {
            let message = format!("the source selects {} databases; name one in database.include.list", names.len());
            return Err(ConnectError::config(message));
        };
        Ok(Database::select(session, name).await?)
    }

    /// Returns `None` for PostgreSQL.
    async fn open_target(&self) -> Result<Option<Database>> {
        let JdbcUrl::MySql(server) = self.sink.url() else { return Ok(None) };
        let session = Session::open(server).await?;

        Ok(Some(Database::select(session, server.database.as_deref().unwrap_or_default()).await?))
    }
}

#[async_trait]
impl Mover for MySqlMover {
    async fn prepare_schema(&self, _is_dry_run: bool) -> Result<Vec<ConnectionCheck>> {
        let message = "the worker cannot prepare the schema of a copy from MySQL or MariaDB";
        let remedy = match self.sink.url() {
            JdbcUrl::MySql(_) => {
                "Load the output of `mysqldump --no-data --skip-triggers --routines DATABASE` into the target, with \
                 --set-gtid-purged=OFF for MySQL. Then copy without preparing it. `promote` lists the triggers and \
                 events, which must not run during the copy."
            }
            _ => {
                "Create the tables with the application's migrations, or let the copy create them without this option."
            }
        };

        Ok(vec![check(CheckOutcome::Failure, SCHEMA_CHECK, message, remedy)])
    }

    async fn compare(&self) -> Result<Comparison> {
        let (mut source, mut target) = try_join!(self.open_source(), self.open_target())?;
        let captured = catalog::catalog_check(&mut source.session, &self.settings.tables, &[]).await?;
        let relations = source.relations().await?;

        let mut comparison = match &mut target {
            Some(target) => compare_schemas(&mut source, &relations, target).await?,
            None => postgres::compare(&self.sink, &relations).await?,
        };
        comparison.findings.splice(..0, self.sink.deviations.clone());

        for table in relations.iter().filter(|relation| !relation.is_sequence) {
            let name = TableName::new(&*source.name, &*table.name);

            match !is_shadow_table(&name) && captured.get(&name).is_some_and(|table| table.definition.is_ok()) {
                true => comparison.copied_tables.push(name.to_string()),
                false => comparison.findings.extend(compare_rows(&mut source, target.as_mut(), table).await?),
            }
        }

        if source.is_known_replica().await? {
            let problem = "it is a replica, so the writes to its primary are unknown; copy from the primary";
            comparison.findings.push(Finding::new("source", &source.name, problem));
        }

        let sees_transactions = source.rows_if_allowed(WRITING_TRANSACTIONS).await?.is_some();
        comparison.notes.push(if sees_transactions { OTHER_SESSIONS } else { UNSEEN_TRANSACTIONS }.to_owned());
        Ok(comparison)
    }

    async fn activity(&self) -> Result<Activity> {
        let mut source = self.open_source().await?;
        let transactions = source.rows_if_allowed(WRITING_TRANSACTIONS).await?.unwrap_or_default().concat();

        let describe = |it: Relation| Some((format!("the counter of {}", it.name), it.counter?.next.to_string()));
        let counters = source.relations().await?.into_iter().filter_map(describe).collect();

        Ok(Activity { transactions, counters })
    }

    fn is_heartbeat_table(&self, _table: &str) -> bool {
        false
    }

    async fn copy_counters(&self) -> Result<usize> {
        let (mut source, target) = try_join!(self.open_source(), self.open_target())?;
        let relations = source.relations().await?;

        match target {
            Some(mut target) => Ok(target.advance_counters(&relations).await?),
            None => postgres::advance_sequences(&self.sink, &relations).await,
        }
    }

    async fn release_target(&self, sink: &str) -> Result<()> {
        self.sink.release(sink).await
    }
}

async fn compare_schemas(source: &mut Database, relations: &[Relation], target: &mut Database) -> Result<Comparison> {
    let target_relations = target.relations().await?;
    let (wanted, present) = try_join!(source.objects(relations), target.objects(&target_relations))?;

    let unproven = source.unproven_privileges().await?;
    let is_same_product = source.session.server().flavor == target.session.server().flavor;
    let mut comparison = objects::compare(&wanted, &present, is_same_product, !unproven.contains(&"TRIGGER"));
    comparison.notes.extend(["Users and grants are not compared.", ZERO_DATES].map(str::to_owned));

    if !unproven.is_empty() {
        let unproven = unproven.join(", ");
        comparison.notes.push(format!(
            "The target may lack triggers or events, or have other views, unless the source's user has {unproven}."
        ));
    }
    Ok(comparison)
}

/// Compares a table that the connectors do not copy. The user may have copied it in another way.
async fn compare_rows(
    source: &mut Database,
    target: Option<&mut Database>,
    table: &Relation,
) -> Result<Option<Finding>> {
    let problem = match target {
        Some(target) => match source.has_same_rows(target, table).await {
            Ok(true) => return Ok(None),
            Ok(false) => {
                "and the target differs; once writes have stopped, use `mysqldump --no-create-info`".to_owned()
            }
            Err(error) => format!("and cannot be compared: {error}"),
        },
        None if source.has_rows(table).await? => {
            "and cannot be compared with PostgreSQL; add it to the copy".to_owned()
        }
        None => return Ok(None),
    };

    Ok(Some(Finding::new("rows", &table.name, format!("not copied, {problem}"))))
}
