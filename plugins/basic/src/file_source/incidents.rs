//! Shows in the health that lines were lost or sent twice.

use std::time::{Duration, Instant};

use connect_api::{Condition, HealthReporter};

/// How long an incident is shown. The worker shows records that retention has deleted for the same time.
const SHOWN_FOR: Duration = Duration::from_secs(10 * 60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IncidentKind {
    Loss,
    /// A file was replaced while it was not being followed, and nothing shows that it had unread lines.
    PossibleLoss,
    /// A rotated file matches the pattern of a directory source.
    Repeat,
}

#[derive(Debug, Clone)]
pub struct Incident {
    pub kind: IncidentKind,
    pub message: String,
    pub at: Instant,
}

impl IncidentKind {
    fn condition_key(self) -> &'static str {
        match self {
            IncidentKind::Loss => "lost-lines",
            IncidentKind::PossibleLoss => "possibly-lost-lines",
            IncidentKind::Repeat => "repeated-lines",
        }
    }
}

/// The latest incident of each kind.
#[derive(Default)]
pub struct ShownIncidents(Vec<Incident>);

impl ShownIncidents {
    /// Shows the new incidents, and stops showing the expired ones.
    pub fn update(&mut self, new: Vec<Incident>, health: &HealthReporter, now: Instant) {
        for incident in new {
            let message = incident.message.as_str();
            let condition = match incident.kind {
                IncidentKind::Loss => Condition::warning(message),
                IncidentKind::PossibleLoss => Condition::info(message),
                IncidentKind::Repeat => Condition::warning(message).with_setting("file.pattern"),
            };
            health.set(incident.kind.condition_key(), condition);

            self.0.retain(|shown| shown.kind != incident.kind);
            self.0.push(incident);
        }

        for expired in self.0.extract_if(.., |shown| now.saturating_duration_since(shown.at) >= SHOWN_FOR) {
            health.clear(expired.kind.condition_key());
        }
    }

    pub fn into_vec(self) -> Vec<Incident> {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incident_is_shown_until_it_expires() {
        let health = HealthReporter::default();
        let at = Instant::now();
        let mut shown = ShownIncidents::default();

        shown.update(vec![Incident { kind: IncidentKind::Loss, message: "lost".into(), at }], &health, at);
        shown.update(Vec::new(), &health, at + SHOWN_FOR / 2);
        assert_eq!(health.report().conditions.len(), 1);

        shown.update(Vec::new(), &health, at + SHOWN_FOR);
        assert!(health.report().conditions.is_empty());
    }
}
