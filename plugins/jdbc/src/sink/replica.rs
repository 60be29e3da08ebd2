//! Starts a task in replicate mode.

use connect_api::{Condition, ConnectError, Result, SinkTaskContext};
use connect_positions::Replica;

use super::claims::{Claims, share_destination};
use super::moving::{PROMOTED_TARGET, promotion_remedy};
use super::positions::{LostBackfills, SqlStore};
use super::settings::{SCHEMA_FOLLOW, SinkSettings};
use super::writer::BatchWriter;

pub(super) async fn start(
    context: SinkTaskContext,
    settings: SinkSettings,
    mut writer: BatchWriter,
) -> Result<Replica<SqlStore>> {
    if let Some(remedy) = promotion_remedy(&writer.database, |sink| sink == settings.name).await? {
        return Err(ConnectError::fatal(format!("{PROMOTED_TARGET}. {remedy}")));
    }

    let mut claims = Claims::new(context.clone(), settings.database.dialect().product);
    claims.load().await?;
    writer.reports.generated.load().await?;
    share_destination(&settings.database).await?;

    let lost_backfills = Box::pin(LostBackfills::load(&writer.database)).await?;
    let store = SqlStore::new(&settings, writer, claims, lost_backfills);

    let settings = connect_positions::Settings {
        deletes_stale_rows: settings.deletes_stale_rows,
        follows_shapes: settings.follows_shapes,
        take_over: settings.take_over,
        allows_rewinds: !settings.follows_shapes,
        may_miss_records: settings.may_miss_records,
        checks_while_idle: settings.checks_health,
        defers_keys: settings.database.dialect().product == connect_sql::Product::Postgres,
        placeholder: settings.placeholder,
        backoff: settings.retry_backoff,
        ..connect_positions::Settings::new(settings.name)
    };
    Ok(Replica::new(context, settings, store))
}

pub(super) fn report_unfollowed(context: &SinkTaskContext, requirement: &str) {
    let message = format!("the tables do not follow the source's schema, because {SCHEMA_FOLLOW} needs {requirement}");

    context.health().set(SCHEMA_FOLLOW, Condition::warning(message).with_setting(SCHEMA_FOLLOW));
}
