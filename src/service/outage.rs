//! Makes requests fail fast while Kafka is unreachable, instead of letting them wait for the Kafka clients' timeouts.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};

use crate::actors::queries::{GetOutage, OpenStores};
use crate::runtime::deps::Deps;
use crate::service::herder_query::query_herder;
use crate::service::{HerderError, HerderResult};

/// How long a request waits for the herder to report whether there is an outage. A busy herder must not delay requests
/// that do not need it.
const HERDER_TIMEOUT: Duration = Duration::from_millis(200);

/// How long brokers get to respond to a probe. A slow broker or a busy machine must not look like an outage.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// How old the view of the config topic must be before overdue requests count as an outage, and not as an overload.
const OUTAGE_MIN_AGE: Duration = Duration::from_secs(5);

/// The probe timeout from then on.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a read may take before the brokers are probed, and the time between further probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Rejects a request before it starts if the worker has no lease and cannot read the config topic either. A missing
/// lease is not enough: the lease also lapses when one status partition is offline, and connectors can still be changed
/// then.
pub(super) async fn require_kafka(stores: &OpenStores) -> HerderResult<()> {
    let Ok(Ok(Some(outage))) = timeout(HERDER_TIMEOUT, query_herder(&stores.herder, GetOutage)).await else {
        return Ok(());
    };

    let probe_timeout = match outage.has_failed_requests {
        true => confirmation_timeout(stores.view.config_age()),
        false => PROBE_TIMEOUT,
    };

    match stores.config.log().read_to_end(probe_timeout).await {
        Err(error) if error.is_retriable() => {
            Err(HerderError::Unavailable(format!("{}; nothing was changed, retry later", outage.reason)))
        }
        // Leave permanent errors to the request, which reports them more precisely.
        _ => Ok(()),
    }
}

fn confirmation_timeout(view_age: Duration) -> Duration {
    OUTAGE_MIN_AGE.saturating_sub(view_age).clamp(CONFIRMATION_TIMEOUT, PROBE_TIMEOUT)
}

/// Runs a read, and abandons it if the brokers stop responding. This also covers standalone workers, whose lease does
/// not depend on Kafka. Do not use this for writes, which must run to completion.
pub(super) async fn read_from_kafka<T>(deps: &Deps, read: BoxFuture<'_, HerderResult<T>>) -> HerderResult<T> {
    tokio::select! {
        biased;
        result = read => result,
        error = wait_for_outage(deps) => Err(error),
    }
}

async fn wait_for_outage(deps: &Deps) -> HerderError {
    loop {
        sleep(PROBE_INTERVAL).await;
        if let Some(outage) = probe_brokers(deps).await {
            return HerderError::Unavailable(format!("{outage}; retry later"));
        }
    }
}

/// Describes the outage that a standalone worker is in, if any. Its herder cannot tell, because its internal topics are
/// in memory.
pub(super) async fn standalone_outage(deps: &Deps) -> Option<String> {
    deps.offset_file.as_ref()?;
    probe_brokers(deps).await
}

async fn probe_brokers(deps: &Deps) -> Option<String> {
    let cause = match timeout(PROBE_TIMEOUT, deps.backend.admin().cluster_id()).await {
        Err(_) => format!("no response within {} s", PROBE_TIMEOUT.as_secs()),
        Ok(Err(error)) if error.is_retriable() => error.to_string(),
        Ok(_) => return None,
    };
    Some(format!("Kafka at {} is unreachable: {cause}", deps.config.bootstrap_servers))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::herder::tests::with_worker;

    #[test]
    #[ignore = "slow: runs in .ci/full"]
    fn hanging_read_fails_once_the_brokers_are_down() {
        with_worker(async |fixture| {
            fixture.wait_joined().await;
            let (context, faults) =
                (fixture.service.context().unwrap(), connect_backend::memory::faults(&fixture.cluster));
            faults.set_down(true);
            let read = read_from_kafka::<()>(&context.deps, Box::pin(std::future::pending()));
            let result = timeout(PROBE_TIMEOUT * 10, read).await;
            faults.set_down(false);
            assert!(
                matches!(&result, Ok(Err(HerderError::Unavailable(message))) if message.contains("Kafka at")),
                "{result:?}"
            );
        });
    }

    #[test]
    fn only_a_lasting_outage_shortens_the_probe() {
        let timeout_ms = |age_seconds| confirmation_timeout(Duration::from_secs(age_seconds)).as_millis();

        assert_eq!([1, 3, 60].map(timeout_ms), [3_000, 2_000, 500]);
    }
}
