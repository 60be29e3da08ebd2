//! Gives the target of a new copy its source's schema.

use std::time::Duration;

use connect_api::Props;
use connect_config::providers::hide;
use connect_copy::moving::{Mover, SCHEMA_CHECK};
use connect_copy::{CopySource, check};
use connect_rest_model::{CheckOutcome, ConnectionCheck, ReplicationPlan};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::service::copies::CopyContext;
use crate::service::errors::redact_secrets;
use crate::service::{HerderError, HerderResult};

/// Leaves a part of the request's time for the connection tests and for creating the connectors.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(70);

impl CopyContext {
    /// Adds its results to the sink's checks. The connection tests have checked the caller's right to these settings.
    pub(super) async fn prepare_schema(
        &self,
        plugin: &dyn CopySource,
        plan: &mut ReplicationPlan,
        is_dry_run: bool,
        slots: &Semaphore,
    ) -> HerderResult<()> {
        if plan.has_failure() {
            return Ok(());
        }
        if plan.source.exists {
            let message = "the copy exists already, so the target's schema stays as it is";
            plan.sink.checks.push(check(CheckOutcome::Skipped, SCHEMA_CHECK, message, ""));
            return Ok(());
        }

        self.check_history_for_dry_run()?;
        let sides = [&plan.source, &plan.sink].map(|it| (&it.name, it.config.clone()));
        let mover = self.open_mover(plugin, sides, "the schema cannot be prepared").await?;

        let preparing = async {
            let _slot = slots.acquire().await;
            mover.prepare_schema(is_dry_run).await
        };

        let remedy = "Try again, or create the schema with the database's own tools and copy without preparing it.";
        let failure = |message: &str| vec![check(CheckOutcome::Failure, SCHEMA_CHECK, message, remedy)];
        let checks = match timeout(PREPARE_TIMEOUT, preparing).await {
            Ok(Ok(checks)) => checks,
            Ok(Err(error)) => failure(error.message()),
            Err(_) => failure(&format!("preparing it took more than {} s", PREPARE_TIMEOUT.as_secs())),
        };

        for check in checks {
            let [message, remedy] = [&check.message, &check.remedy].map(|text| hide(text).into_owned());
            plan.sink.checks.push(ConnectionCheck { message, remedy, ..check });
        }
        Ok(())
    }

    /// Takes the name and the unresolved settings of the source and the sink, and applies the limits of their teams.
    pub(super) async fn open_mover(
        &self,
        plugin: &dyn CopySource,
        [(source, source_config), (sink, sink_config)]: [(&String, Props); 2],
        rejection: &str,
    ) -> HerderResult<Box<dyn Mover>> {
        let reject = |reason: &str| redact_secrets(HerderError::BadRequest(format!("{rejection}: {reason}")));

        let source_config = self.resolve_references(source, source_config).await?;
        let sink_config = self.resolve_references(sink, sink_config).await?;

        let opened = plugin.mover().map_or(Ok(None), |open| open(&source_config, &sink_config));
        opened.map_err(|error| reject(error.message()))?.ok_or_else(|| {
            let registry = self.deps.registry();
            let forms = registry.copy_sources.iter().filter(|it| it.mover().is_some()).flat_map(|it| it.url_forms());
            let products: Vec<&str> = forms.map(|form| form.product).collect();

            reject(&format!("the source and the target must both be {}", products.join(", or both ")))
        })
    }
}
