//! Checks at startup that this worker's advertised address routes back to it.
//!
//! A worker with a wrong address still joins and runs normally. However, other workers cannot probe it (check over REST
//! that it is alive), so they must ask it through the config topic instead, and detect its failure late.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::peers::identity::LocalIdentity;
use crate::peers::probe;
use connect_tls::TlsClient;

/// How long the address may stay unresponsive before a warning is logged. A busy machine can take seconds, and the DNS
/// name of a new pod may take longer to appear.
pub const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a different process may respond before a warning is logged. This is shorter than [`CHECK_TIMEOUT`], because
/// a busy machine cannot explain a response from the wrong process.
const WRONG_PROCESS_TIMEOUT: Duration = Duration::from_secs(3);

/// Delay between attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Probes the advertised address until this process responds, and warns if that does not happen within
/// [`CHECK_TIMEOUT`].
pub async fn check(client: &TlsClient, identity: &LocalIdentity) {
    let url = &identity.rest_url;
    match unreachable_reason(client, identity, CHECK_TIMEOUT).await {
        None => tracing::debug!(url, "this worker is reachable at its advertised address"),
        Some(reason) => tracing::warn!(
            "this worker is not reachable at its advertised address: GET {}{}: {reason}. Other workers probe this \
             address, and will detect a failure of this worker about ten seconds late. Set \
             rest.advertised.host.name and rest.advertised.port to an address that other workers can reach, or \
             leave both unset{}",
            url.trim_end_matches('/'),
            probe::IDENTITY_PATH,
            certificate_hint(url),
        ),
    }
}

/// Returns additional advice for HTTPS, where workers may need client certificates.
fn certificate_hint(url: &str) -> &'static str {
    match url.starts_with("https:") {
        true => "; with ssl.client.auth, the trust store must also accept the worker's own certificate",
        false => "",
    }
}

/// Returns the reason why this process did not respond, or `None` if it did.
async fn unreachable_reason(client: &TlsClient, identity: &LocalIdentity, timeout: Duration) -> Option<String> {
    let started_at = Instant::now();
    let mut deadline = started_at + timeout;
    let mut reason = format!("no response within {} s", timeout.as_secs_f32());
    loop {
        match timeout_at(deadline, probe::fetch_identity(client, &identity.rest_url)).await {
            Ok(Ok(response)) if response.process == identity.process => return None,
            Ok(Ok(response)) => {
                reason = format!("a different process responded, worker {}", response.worker_id);
                deadline = deadline.min(started_at + WRONG_PROCESS_TIMEOUT);
            }
            Ok(Err(error)) => reason = format!("{error:#}"),
            // The error of an earlier attempt is more informative than the timeout.
            Err(_) => return Some(reason),
        }
        if Instant::now() + RETRY_INTERVAL >= deadline {
            return Some(reason);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::probe::test_worker::{self, ALWAYS_RESPOND, AfterResponses, Script, TestWorker};

    fn identity_at(url: &str) -> LocalIdentity {
        LocalIdentity {
            worker_id: "w:1".into(),
            rest_url: url.into(),
            process: "own".into(),
            ..LocalIdentity::default()
        }
    }

    const SHORT_TIMEOUT: Duration = Duration::from_secs(3);

    async fn reason(process: &str, script: Script) -> Option<String> {
        let worker = TestWorker::start(test_worker::identity(7, process), script).await;
        unreachable_reason(&TlsClient::default(), &identity_at(&worker.url), SHORT_TIMEOUT).await
    }

    #[tokio::test]
    #[ignore = "slow: runs in .ci/full"]
    async fn check_passes_only_if_own_process_responds() {
        let (client, refused) = (TlsClient::default(), identity_at("http://127.0.0.1:1/"));
        let (own, second_attempt, other, silent, refused) = tokio::join!(
            reason("own", ALWAYS_RESPOND),
            reason("own", |number| (number, AfterResponses::CloseOnRequest)),
            reason("other", ALWAYS_RESPOND),
            reason("own", |_| (0, AfterResponses::StaySilent)),
            unreachable_reason(&client, &refused, SHORT_TIMEOUT),
        );
        assert_eq!((own, second_attempt), (None, None));
        assert_eq!(other.as_deref(), Some("a different process responded, worker x:1"));
        assert_eq!(silent.as_deref(), Some("no response within 3 s"));
        assert!(refused.as_deref().is_some_and(|reason| reason.starts_with("connection failed: ")), "{refused:?}");
    }
}
