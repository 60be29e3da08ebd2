//! Serves a connector's recent log lines from all workers.

use std::time::Duration;

use connect_access::Caller;
use connect_health::logs::{LEVELS, LogPage, LogQuery, StoredLine, merge_pages};
use connect_rest_model::{ConnectorLogs, LogLine};
use tokio::time::{Instant, sleep};

use super::WITHHELD;
use crate::logging::read_recent_lines;
use crate::service::errors::connector_not_found;
use crate::service::observe::Observation;
use crate::service::{HerderResult, RequestContext};

/// The pause between two rounds of a long poll.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The latest start of a long poll's last round. The poll then ends within 10 s even if a worker does not respond.
const WAIT_MAX: Duration = Duration::from_secs(8);

impl Observation for LogQuery {
    const KIND: &'static str = "logs";
    const CACHED: bool = false;
    type Answer = LogPage;

    async fn answer(self, _: RequestContext) -> HerderResult<LogPage> {
        Ok(read_recent_lines(&self))
    }
}

impl RequestContext {
    /// Returns the selected lines. If there are none, waits up to `wait` for some.
    pub(in crate::service) async fn logs(
        &self,
        caller: &Caller,
        query: LogQuery,
        wait: Duration,
    ) -> HerderResult<ConnectorLogs> {
        self.state.connector(&query.connector).ok_or_else(|| connector_not_found(&query.connector))?;
        let deadline = Instant::now() + wait.min(WAIT_MAX);
        loop {
            let logs = self.gather_logs(caller, &query).await;
            let remaining = deadline.saturating_duration_since(Instant::now());
            if !logs.lines.is_empty() || logs.truncated || remaining.is_zero() {
                return Ok(logs);
            }
            sleep(remaining.min(POLL_INTERVAL)).await;
        }
    }

    async fn gather_logs(&self, caller: &Caller, query: &LogQuery) -> ConnectorLogs {
        let gathered = self.gather(query.clone()).await;
        let pages: Vec<_> = gathered.answers.iter().map(|(worker_id, page)| (&**worker_id, &**page)).collect();
        let merged = merge_pages(query, &pages, gathered.missing.is_empty());
        let (secrets, may_see_records) = (self.secrets_of(&query.connector), caller.can_see_records(&query.connector));
        let line = |(worker_id, line): (&str, &StoredLine)| {
            let withheld = line.has_records && !may_see_records;
            LogLine {
                time_ms: line.time_ms,
                level: LEVELS[line.level.min(LEVELS.len() - 1)].to_owned(),
                worker_id: worker_id.to_owned(),
                task: line.task,
                logger: line.logger.clone(),
                message: if withheld { WITHHELD.to_owned() } else { secrets.mask(&line.message).into_owned() },
                withheld,
            }
        };
        ConnectorLogs {
            lines: merged.lines.into_iter().map(line).collect(),
            cursor: merged.cursor.to_string(),
            truncated: merged.truncated,
            missing: gathered.missing,
        }
    }
}
