//! Forwards what a plugin has put into its context: its health, and the requests and errant records of a sink.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use connect_api::{Backlog, Condition, HealthReport, SinkTaskContext};
use parking_lot::Mutex;

use crate::link::Link;
use crate::protocol::{BacklogReport, ConditionReport, FromProgram, Health, SinkRequests, to_millis};

/// How often reports are sent while no response is.
const INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Reports {
    link: Arc<Link>,
    /// Sources and connectors use only its health reporter.
    pub context: SinkTaskContext,
    started_at: Instant,
    sent: Mutex<Sent>,
}

#[derive(Default)]
struct Sent {
    health: Health,
    caught_up: Option<(Instant, Duration)>,
}

impl Reports {
    pub fn start(link: Arc<Link>) -> Arc<Reports> {
        let context = SinkTaskContext::default();
        let reports = Arc::new(Reports { link, context, started_at: Instant::now(), sent: Mutex::default() });

        tokio::spawn(send_periodically(Arc::downgrade(&reports)));
        reports
    }

    /// Sends what has changed. The lock is held throughout, so a response never overtakes an errant record.
    pub fn send(&self) {
        let mut sent = self.sent.lock();
        self.send_health(&mut sent);

        if let Some(requests) = SinkRequests::of(self.context.take_requests()) {
            self.link.notify(&FromProgram::SinkRequests(requests));
        }

        for record in self.context.take_errant_records() {
            let partition = (&record.partition).into();
            let error = (&record.error).into();
            self.link.notify(&FromProgram::ErrantRecord { partition, offset: record.offset, error });
        }
    }

    fn send_health(&self, sent: &mut Sent) {
        let report = self.context.health().report();
        let health = self.to_health(&report);

        if health != sent.health {
            self.link.notify(&FromProgram::Health(health.clone()));
        }

        if let Some((_, next_check)) = report.caught_up.filter(|_| report.caught_up != sent.caught_up) {
            self.link.notify(&FromProgram::CaughtUp { next_check_ms: to_millis(next_check) });
        }

        *sent = Sent { health, caught_up: report.caught_up };
    }

    fn to_health(&self, report: &HealthReport) -> Health {
        // A report has no keys, but conditions and waits keep their start times.
        let id = |since: &Instant| since.duration_since(self.started_at).as_nanos() as u64;
        let condition = |(condition, since): &(Condition, Instant)| {
            let Condition { severity, message, setting, remedy, progress, .. } = condition.clone();
            let remedy = remedy.map(|remedy| remedy.name().to_owned());
            let key = format!("{severity:?} {}", id(since));
            (key, ConditionReport { severity, message, setting, remedy, progress })
        };
        let backlog = |Backlog { records, bytes, oldest, retained_bytes, .. }| {
            let oldest_ms = oldest.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok()).map(to_millis);
            BacklogReport { records, bytes, oldest_ms, retained_bytes }
        };

        Health {
            conditions: report.conditions.iter().map(condition).collect(),
            waiting_for: report.waiting_for.as_ref().map(|(what, since)| (what.clone(), id(since))),
            backlog: report.backlog.map(backlog),
            input_setting: report.input_setting.clone(),
        }
    }
}

async fn send_periodically(reports: Weak<Reports>) {
    loop {
        tokio::time::sleep(INTERVAL).await;

        let Some(reports) = reports.upgrade() else { return };
        reports.send();
    }
}
