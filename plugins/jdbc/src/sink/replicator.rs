//! Runs a task in replicate mode, with positions in the target if it can.

use connect_api::sink::Offsets;
use connect_api::{Condition, ConnectError, HealthReporter, Result, SinkRecord, SinkTaskContext, TopicPartition};
use connect_positions::Replica;
use connect_sql::Database;
use connect_sql::position_table::PositionTable;

use super::claims::{Claims, share_destination};
use super::moving::{PROMOTED_TARGET, promotion_remedy};
use super::positions::SqlStore;
use super::settings::{POSITIONS_ENABLE, SCHEMA_FOLLOW, SinkSettings};
use super::unpositioned::{Replication, forget_recopies};
use super::writer::BatchWriter;

pub(super) enum Replicator {
    Positioned(Box<Replica<SqlStore>>),
    Unpositioned(Box<Replication>),
}

impl Replicator {
    pub async fn start(context: SinkTaskContext, settings: SinkSettings, mut writer: BatchWriter) -> Result<Self> {
        if settings.stores_positions
            && let Some(remedy) = promotion_remedy(&writer.database, |sink| sink == settings.name).await?
        {
            return Err(ConnectError::fatal(format!("{PROMOTED_TARGET}. {remedy}")));
        }

        let mut claims = Claims::new(context.clone(), settings.database.dialect().product);
        claims.load().await?;
        writer.reports.generated.load().await?;
        share_destination(&settings.database).await?;

        if !settings.stores_positions || Box::pin(lacks_privilege(&writer.database, &settings.name)).await? {
            connect_positions::turn_off(&context.health().tables()).await?;

            if settings.follows_shapes {
                report_unfollowed(context.health(), "a table for the sink's positions");
            }

            return Ok(Replicator::Unpositioned(Box::new(Replication::new(context, &settings, writer, claims))));
        }

        Box::pin(forget_recopies(&writer.database)).await?;

        let store = SqlStore::new(&settings, writer, claims);
        let settings = connect_positions::Settings {
            deletes_stale_rows: settings.deletes_stale_rows,
            follows_shapes: settings.follows_shapes,
            repairs_automatically: settings.repairs_automatically,
            allows_rewinds: !settings.follows_shapes,
            may_miss_records: settings.may_miss_records,
            checks_while_idle: settings.checks_health,
            defers_keys: settings.defers_keys,
            placeholder: settings.placeholder,
            backoff: settings.retry_backoff,
            ..connect_positions::Settings::new(settings.name)
        };
        Ok(Replicator::Positioned(Box::new(Replica::new(context, settings, store))))
    }

    pub async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        match self {
            Replicator::Positioned(replica) => Box::pin(replica.open(partitions)).await?,
            Replicator::Unpositioned(replication) => replication.open(partitions),
        }
        Ok(())
    }

    pub async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        match self {
            Replicator::Positioned(replica) => Box::pin(replica.put(records)).await,
            Replicator::Unpositioned(replication) => replication.put(records).await,
        }
    }

    pub async fn pre_commit(&mut self, offsets: &Offsets) -> Result<Offsets> {
        match self {
            Replicator::Positioned(replica) => replica.pre_commit(offsets).await,
            Replicator::Unpositioned(replication) => {
                let mut offsets = offsets.clone();

                replication.limit_offsets(&mut offsets);
                Ok(offsets)
            }
        }
    }

    pub fn close(&mut self, partitions: &[TopicPartition]) {
        match self {
            Replicator::Positioned(replica) => replica.close(partitions),
            Replicator::Unpositioned(replication) => replication.close(partitions),
        }
    }
}

pub(super) fn report_unfollowed(health: &HealthReporter, requirement: &str) {
    let message = format!("the tables do not follow the source's schema, because {SCHEMA_FOLLOW} needs {requirement}");

    health.set(SCHEMA_FOLLOW, Condition::warning(message).with_setting(SCHEMA_FOLLOW));
}

/// Returns whether the sink has to do without positions, and reports that. A sink that has had them waits instead.
async fn lacks_privilege(database: &Database, connector: &str) -> Result<bool> {
    let health = &database.settings().health;

    let error = match PositionTable::open(database, connector).await {
        Err(error) if error.is_denied() && !connect_positions::are_stored(&health.tables()).await? => error,
        _ => return Ok(false),
    };

    let message = format!(
        "the target stores no position, so changes can be applied twice or lost in its failover: {} Then restart the \
         sink",
        error.message_with_statement()
    );

    tracing::warn!("{message}");
    health.set("positions", Condition::info(message).with_setting(POSITIONS_ENABLE));
    Ok(true)
}
